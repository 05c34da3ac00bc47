//! Which clusters finalize by themselves, `quoinctl upgrade`, and the epochs that follow.

use quoin_server::offline::Restarted;
use quoin_store::mvcc::lineage::{Ancestry, Point};
use quoin_tests::{
    cluster::{Cluster, Options},
    upgrade::{recorded_cluster, recorded_member},
    wait,
};
use serde_json::{Value, json};

use crate::caller::Caller;
use crate::client_tls::{command, finish, succeed};
use crate::support::{assert_members_agree, put};
use crate::upgrade::{assert_as_recorded, recordings};

const REMINDER: &str = "the upgrade is not finalized";

pub(crate) fn ctl(cluster: &Cluster, line: &str) -> std::process::Command {
    command(&format!(
        "--endpoints={} --command-timeout=30s {line}",
        cluster.url(0)
    ))
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&succeed(ctl(cluster, line).arg("-wjson"))).unwrap()
}

pub(crate) fn is_finalized(cluster: &Cluster) -> bool {
    json_of(cluster, "upgrade status")["finalized"]
        .as_bool()
        .unwrap()
}

async fn start(cluster: &mut Cluster, members: &[usize]) {
    for member in members {
        cluster.start_member(*member).unwrap();
    }
    cluster.wait_ready().await.unwrap();
}

/// The member logs the reminder once it has decided against finalizing by itself.
async fn assert_waits_for_the_operator(cluster: &mut Cluster) {
    let process = cluster.process(0).unwrap();
    process.wait_output(REMINDER, wait::DEADLINE).await.unwrap();
    assert!(!is_finalized(cluster));
}

/// The state of the first member, which is stopped.
fn state(cluster: &Cluster) -> Restarted {
    Restarted::open(&cluster.member(0).unwrap().data, None)
        .unwrap()
        .unwrap()
}

fn killed_at(cluster: &mut Cluster) -> Option<Point> {
    cluster.kill_all().unwrap();
    state(cluster).read().point()
}

/// A running member whose directory the quoinctl command `line` has made.
async fn made_by(line: &str) -> Cluster {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    succeed(command(line).args(cluster.founding_flags(0).unwrap()));
    start(&mut cluster, &[0]).await;
    cluster
}

async fn recovered(lost: &Cluster) -> Cluster {
    made_by(&format!(
        "recover --apply {}",
        lost.member(0).unwrap().data.display()
    ))
    .await
}

#[tokio::test]
async fn a_new_cluster_is_finalized_before_its_last_founder_serves() {
    let mut cluster = Cluster::prepare(Options::new(3)).unwrap();
    start(&mut cluster, &[0, 1]).await;
    assert!(!is_finalized(&cluster));
    cluster.kill_all().unwrap();
    start(&mut cluster, &[0, 1, 2]).await;
    assert!(is_finalized(&cluster));
}

#[tokio::test]
async fn a_new_cluster_is_finalized_when_a_founder_that_never_started_is_removed() {
    let options = Options::new(3).flags(["--strict-reconfig-check=false"]);
    let mut cluster = Cluster::prepare(options).unwrap();
    start(&mut cluster, &[0, 1]).await;
    cluster.remove_member(0, 2).await.unwrap();
    let finalized = wait::until("the finalization", wait::DEADLINE, async || {
        is_finalized(&cluster).then_some(()).ok_or("not yet")
    });
    finalized.await.unwrap();
}

#[tokio::test]
async fn an_upgrade_waits_for_the_operator_and_for_every_member() {
    let mut recorded = recorded_cluster(&recordings(), "v6-cluster").unwrap();
    let cluster = &mut recorded.cluster;
    start(cluster, &[0, 1, 2]).await;
    assert_waits_for_the_operator(cluster).await;
    let (status, output, hint) = finish(&mut ctl(cluster, "endpoint status"), "");
    assert_eq!((status, output.lines().count()), (0, 1));
    assert!(hint.contains(REMINDER), "{hint}");

    // It has announced this release, but may come back with the older one.
    let named = format!(
        "m2 ({:x}) does not answer",
        cluster.member_id(0, 2).await.unwrap()
    );
    cluster.terminate(2).await.unwrap();
    let (status, _, errors) = finish(&mut ctl(cluster, "upgrade finalize --yes"), "");
    assert!(status == 1 && errors.contains(&named), "{errors}");
    let caller = Caller::new(cluster, 0);
    let refusal = caller
        .call("Upgrade.Finalize", json!({}))
        .await
        .unwrap_err();
    assert!(refusal.contains(&named), "{refusal}");

    start(cluster, &[2]).await;
    let ready = wait::until("all members", wait::DEADLINE, async || {
        let text = succeed(&mut ctl(cluster, "upgrade status"));
        text.contains("upgrade finalize").then_some(()).ok_or(text)
    });
    ready.await.unwrap();
    for (line, status) in [("upgrade finalize", 1), ("upgrade finalize --yes no", 128)] {
        assert_eq!(finish(&mut ctl(cluster, line), "").0, status);
    }
    for was_finalized in [false, true] {
        let expected = json!({"finalized": true, "was_finalized": was_finalized, "level": 2});
        assert_eq!(json_of(cluster, "upgrade finalize --yes"), expected);
    }
    assert_eq!(finish(&mut ctl(cluster, "endpoint status"), "").2, "");
    assert_members_agree(cluster).await;
    assert_as_recorded(&recorded, 2).await;

    recorded.cluster.terminate(2).await.unwrap();
    recorded.cluster.wait_ready().await.unwrap();
    assert_eq!(
        caller.ok("Upgrade.Finalize", json!({})).await["was_finalized"],
        true
    );
    assert!(killed_at(&mut recorded.cluster).is_some());
}

/// `v7-redb` has level 1, and its blocks in redb.
#[tokio::test]
async fn a_state_gets_its_block_file_only_once_the_upgrade_is_finalized() {
    let mut recorded = recorded_member(&recordings(), "v7-redb", &[]).unwrap();
    let cluster = &mut recorded.cluster;
    let has_block_file = |cluster: &Cluster| state(cluster).read().backend().has_block_file();
    start(cluster, &[0]).await;
    assert_waits_for_the_operator(cluster).await;
    succeed(&mut ctl(cluster, "defrag"));
    cluster.terminate(0).await.unwrap();
    assert!(!has_block_file(cluster));
    start(cluster, &[0]).await;
    succeed(&mut ctl(cluster, "upgrade finalize --yes"));
    let converted = cluster
        .process(0)
        .unwrap()
        .wait_output("converted the state", wait::DEADLINE);
    converted.await.unwrap();
    cluster.kill_all().unwrap();
    assert!(has_block_file(cluster));
    start(cluster, &[0]).await;
    assert_as_recorded(&recorded, 0).await;
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn a_conversion_that_is_killed_or_fails_at_any_step_loses_nothing_and_is_repeated() {
    for (point, deed) in [
        ("backend-blocks-before-write", "error(told to fail)"),
        ("backend-blocks-before-sync", "error(told to fail)"),
        ("backend-blocks-after-sync", "kill"),
        ("backend-current-before-rename", "kill"),
        ("backend-recycle-after-switch", "kill"),
    ] {
        let mut recorded = recorded_member(&recordings(), "v7-redb", &[]).unwrap();
        let cluster = &mut recorded.cluster;
        start(cluster, &[0]).await;
        crate::every_metric::arm(cluster, 0, point, deed).await;
        for line in ["upgrade finalize --yes", "defrag --command-timeout=1s"] {
            finish(&mut ctl(cluster, line), "");
        }
        let (process, struck) = (cluster.process(0).unwrap(), format!("failpoint {point}: "));
        process.wait_output(&struck, wait::DEADLINE).await.unwrap();
        process.wait_ended(wait::DEADLINE).await.unwrap();
        cluster.kill_all().unwrap();
        start(cluster, &[0]).await;
        succeed(&mut ctl(cluster, "defrag"));
        assert_as_recorded(&recorded, 0).await;
        recorded.cluster.kill_all().unwrap();
        assert!(
            state(&recorded.cluster).read().backend().has_block_file(),
            "{point}"
        );
    }
}

#[tokio::test]
async fn forcing_a_new_cluster_does_not_finalize_an_upgrade() {
    let mut recorded = recorded_cluster(&recordings(), "v6-cluster").unwrap();
    let cluster = &mut recorded.cluster;
    cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    start(cluster, &[0]).await;
    assert_waits_for_the_operator(cluster).await;
}

#[tokio::test]
async fn a_restore_finalizes_an_upgrade_and_a_restart_or_a_recovery_does_not() {
    let mut old = recorded_member(&recordings(), "v6-redb", &[])
        .unwrap()
        .cluster;
    start(&mut old, &[0]).await;
    old.terminate(0).await.unwrap();
    start(&mut old, &[0]).await;
    assert_waits_for_the_operator(&mut old).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.db");
    succeed(ctl(&old, "snapshot save").arg(&file));
    assert_eq!(killed_at(&mut old), None);

    assert_waits_for_the_operator(&mut recovered(&old).await).await;
    let mut restored = made_by(&format!("snapshot restore {}", file.display())).await;
    assert!(killed_at(&mut restored).is_some());
}

#[tokio::test]
async fn a_restart_continues_a_recorded_history_and_a_clone_or_a_recovery_forks_it() {
    let copy = || recorded_member(&recordings(), "v7-redb", &[]).unwrap();
    let (mut original, mut clone) = (copy(), copy());
    let recorded = state(&original.cluster).read().point().unwrap();
    let mut points = Vec::new();
    for one in [&mut original, &mut clone] {
        start(&mut one.cluster, &[0]).await;
        assert_as_recorded(one, 0).await;
        succeed(&mut ctl(&one.cluster, "alarm disarm"));
        put(&one.cluster, 0, "k", "v").await;
        points.push(killed_at(&mut one.cluster).unwrap());
    }
    let revision = Some(recorded.position.revision);
    let found = state(&original.cluster);
    assert_eq!(found.read().ancestry(recorded), Ancestry::Ancestor);
    assert_eq!(
        found.read().ancestry(points[1]),
        Ancestry::Forked { revision }
    );

    let mut recovered = recovered(&clone.cluster).await;
    assert!(killed_at(&mut recovered).is_some());
    let found = state(&recovered).read().ancestry(points[1]);
    assert_eq!(found, Ancestry::Forked { revision: None });
}
