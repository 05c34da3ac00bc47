//! A member on a volume that is far smaller than the default quota.

use std::{fs, time::Duration};

use quoin_proto::etcdserverpb::{
    CompactionRequest, PutRequest, RequestOp, TxnRequest, request_op::Request,
};
use quoin_proto::quoinapipb::MovePhase;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, moving, wait};
use tonic::Code;

use crate::client_tls::{command, finish};
use crate::managed::{MANAGED, wait_archived};
use crate::space::{LIMIT, put_value};
use crate::support::{incompressible, put, revision, server_behind};

/// Gives a member a volume of 100 MiB; `None` if this system cannot make one.
fn shrink(cluster: &mut Cluster, position: usize) -> Option<()> {
    const UNSHARE: &str = "unshare --map-root-user --mount";
    let probe = format!("{UNSHARE} mount -t tmpfs none /tmp");
    let probed = std::process::Command::new("sh")
        .args(["-c", &probe])
        .output();
    if !probed.unwrap().status.success() {
        eprintln!("skipped: this system allows no mount namespace");
        return None;
    }
    let data = cluster.member(position).unwrap().data.clone();
    fs::create_dir_all(&data).unwrap();
    let mount = format!("mount -t tmpfs -o size=100m,mode=700 none {data:?}");
    let prefix = format!("exec {UNSHARE} sh -c '{mount} && exec \"$@\"' -");
    let server = server_behind(&prefix, data.with_extension("sh"));
    cluster.set_member_binary(position, Some(server)).unwrap();
    Some(())
}

/// Starts a cluster whose first member has such a volume.
fn launch(options: Options) -> Option<Cluster> {
    let mut cluster = Cluster::prepare(options).unwrap();
    shrink(&mut cluster, 0)?;
    cluster.start_all().unwrap();
    Some(cluster)
}

async fn small_standby(primary: &Cluster, options: Options) -> Option<Cluster> {
    let standby = launch(moving::following(options, &primary.urls()))?;
    let following = moving::wait_phase(&standby, MovePhase::Following);
    following.await.unwrap();
    Some(standby)
}

/// The exit status, and all output.
fn ctl(cluster: &Cluster, line: &str) -> (i32, String) {
    let line = format!("--endpoints={} {line}", cluster.url(0));
    let (status, output, errors) = finish(&mut command(&line), "");
    (status, output + &errors)
}

async fn on_a_small_volume(options: Options) -> Option<Cluster> {
    let mut cluster = launch(options)?;
    cluster.wait_ready().await.unwrap();
    Some(cluster)
}

#[tokio::test]
async fn a_small_volume_ends_in_the_alarm_and_a_compaction_frees_it() {
    let Some(cluster) = on_a_small_volume(Options::new(1)).await else {
        return;
    };
    let mut count = 0;
    let refusal = loop {
        match put_value(&cluster, "k", count).await {
            Ok(()) => count += 1,
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(count > 100, "{count}");
    let mut status = command(&format!("--endpoints={} status", cluster.url(0)));
    let told = || finish(&mut status, "").1.contains("data twice");
    wait::until_true("the warning", LIMIT, told).await.unwrap();
    let compaction = CompactionRequest {
        revision: revision(&cluster, 0).await,
        physical: true,
    };
    cluster.kv(0).unwrap().compact(compaction).await.unwrap();
    let disarm = format!("--endpoints={} alarm disarm", cluster.url(0));
    wait::until("a write is taken again", LIMIT, async || {
        crate::client_tls::succeed(&mut command(&disarm));
        put_value(&cluster, "k", 0)
            .await
            .map_err(|it| it.to_string())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_full_small_volume_has_room_to_delete_its_long_keys() {
    let Some(cluster) = on_a_small_volume(Options::new(1)).await else {
        return;
    };
    let mut kv = cluster.kv(0).unwrap();
    for count in 0_u64.. {
        let key = [&b"junk/"[..], &incompressible(count, 100_000)].concat();
        let request = PutRequest {
            key: key.into(),
            ..PutRequest::default()
        };
        if let Err(refusal) = kv.put(request).await {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            break;
        }
    }
    delete_junk_and_write_again(&cluster).await;
}

#[tokio::test]
async fn a_full_small_volume_without_the_log_has_room_to_delete_many_short_keys() {
    let log = tempfile::tempdir().unwrap();
    let flag = format!("--wal-dir={}", log.path().display());
    let Some(cluster) = on_a_small_volume(Options::new(1).flags([flag])).await else {
        return;
    };
    let (mut kv, value) = (cluster.kv(0).unwrap(), "v".repeat(100));
    let put = |number: u64| RequestOp {
        request: Some(Request::RequestPut(crate::support::put_request(
            &format!("junk/{number:09}/{}", "x".repeat(185)),
            &value,
        ))),
    };
    for first in (0..).step_by(128) {
        let request = TxnRequest {
            success: (first..first + 128).map(put).collect(),
            ..TxnRequest::default()
        };
        if let Err(refusal) = kv.txn(request).await {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            break;
        }
    }
    delete_junk_and_write_again(&cluster).await;
}

async fn delete_junk_and_write_again(cluster: &Cluster) {
    let mut kv = cluster.kv(0).unwrap();
    let run = |line: &str| {
        let line = format!(
            "--endpoints={} --command-timeout=60s {line}",
            cluster.url(0)
        );
        crate::client_tls::succeed(&mut command(&line))
    };
    run("del junk/ --prefix");
    // It makes a checkpoint first.
    run("defrag");
    run(&format!(
        "compaction --physical {}",
        revision(cluster, 0).await
    ));
    let taken = wait::until("a write is taken again", LIMIT, async || {
        run("alarm disarm");
        kv.put(crate::support::put_request("k", "")).await
    });
    taken.await.unwrap();
}

#[tokio::test]
async fn a_member_on_a_small_volume_raises_the_alarm_without_a_client_of_its_own() {
    let Some(cluster) = on_a_small_volume(Options::new(2)).await else {
        return;
    };
    let refused = wait::until("the alarm", LIMIT, async || {
        let request = PutRequest {
            key: "k".into(),
            value: incompressible(0, 500_000).into(),
            ..PutRequest::default()
        };
        let put = cluster.kv(1).unwrap().put(request).await;
        put.err().ok_or("a put was taken")
    });
    assert_eq!(refused.await.unwrap().code(), Code::ResourceExhausted);
    let small = cluster.status(0).await.unwrap().header.unwrap().member_id;
    let errors = cluster.status(1).await.unwrap().errors;
    assert!(errors[0].contains(&small.to_string()), "{errors:?}");
}

async fn wait_metric(cluster: &Cluster, name: &str, condition: impl Fn(f64) -> bool) {
    let port = cluster.member(0).unwrap().client_port;
    let met = wait::until(name, LIMIT, async || match http::metric(port, name).await {
        Ok(value) if condition(value) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    met.await.unwrap();
}

#[tokio::test]
async fn a_base_from_before_a_compaction_counts_towards_the_room_for_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let (archive, log) = (folder.path().join("archive"), folder.path().join("log"));
    let options = Options::new(1).flags([
        MANAGED,
        &format!("--archive=file://{}", archive.display()),
        "--archive-interval=100ms",
        &format!("--wal-dir={}", log.display()),
    ]);
    let Some(cluster) = on_a_small_volume(options).await else {
        return;
    };
    // 56 MB of history, of which 22 MB stay.
    for seed in 0..280 {
        let key = format!("k{}", seed % 110);
        put_value(&cluster, &key, seed).await.unwrap();
    }
    let revision = revision(&cluster, 0).await;
    let renew_base = async |count: f64| {
        fs::rename(&archive, archive.with_extension(count.to_string())).unwrap();
        wait_metric(&cluster, "quoin_archive_bases_total", |it| it >= count).await;
    };
    wait_archived(&cluster, revision).await;
    renew_base(2.0).await;
    let compaction = CompactionRequest {
        revision,
        physical: true,
    };
    cluster.kv(0).unwrap().compact(compaction).await.unwrap();
    // Two copies of the data fit; two of the history would lack over 30 MB.
    let is_for_base = |bytes| (1.0..20e6).contains(&bytes);
    wait_metric(&cluster, "quoin_volume_shortfall_bytes", is_for_base).await;
    renew_base(3.0).await;
    wait_metric(&cluster, "quoin_volume_shortfall_bytes", |it| it == 0.0).await;
}

#[tokio::test]
async fn a_standby_seeds_on_a_small_volume_which_stands_in_the_way_of_a_cutover() {
    let primary = Cluster::start(Options::new(1)).await.unwrap();
    put_value(&primary, "k", 0).await.unwrap();
    // The client port then has no /metrics.
    let port = quoin_tests::ports::free().unwrap();
    let flag = format!("--listen-client-http-urls=http://127.0.0.1:{port}");
    let Some(standby) = small_standby(&primary, Options::new(1).flags([flag])).await else {
        return;
    };
    assert_eq!(standby.status(0).await.unwrap().header.unwrap().revision, 2);
    let (status, output) = ctl(&standby, "move cut --yes");
    assert!(status == 1 && output.contains("under 128 MiB"), "{output}");
    assert!(!output.contains("unchecked"), "{output}");
}

fn is_paused(standby: &Cluster) -> bool {
    let (_, output) = ctl(standby, "move status");
    let is_paused = output.contains("replication is paused");
    assert_eq!(
        is_paused,
        output.contains("enlarge the full volumes"),
        "{output}"
    );
    is_paused
}

/// Writes more than the standby's volume holds, to the key that `key_of` names.
async fn fill(primary: &Cluster, standby: &Cluster, key_of: fn(u64) -> String) {
    for seed in 0..550 {
        put_value(primary, &key_of(seed), seed).await.unwrap();
    }
    let paused = wait::until_true("the pause", LIMIT, || is_paused(standby));
    paused.await.unwrap();
}

/// Compacts all of the primary's history, and waits until the standby has its next write.
async fn compact_and_catch_up(primary: &Cluster, standby: &Cluster) {
    // A compaction keeps the tombstones of its own revision.
    put(primary, 0, "last", "").await;
    let line = format!("compaction {}", revision(primary, 0).await);
    assert_eq!(ctl(primary, &line).0, 0);
    put(primary, 0, "last", &line).await;
    let has_it = || ctl(standby, "get last --consistency=s").1.contains(&line);
    wait::until_true("the write", LIMIT, has_it).await.unwrap();
    assert!(!is_paused(standby));
}

#[tokio::test]
async fn a_paused_standby_goes_on_when_its_primary_has_deleted_and_compacted() {
    let primary = Cluster::start(Options::new(1)).await.unwrap();
    let log = tempfile::tempdir().unwrap();
    let flag = format!("--wal-dir={}", log.path().display());
    let Some(standby) = small_standby(&primary, Options::new(1).flags([flag])).await else {
        return;
    };
    fill(&primary, &standby, |_| "k".to_owned()).await;
    compact_and_catch_up(&primary, &standby).await;
    // The deletion waits behind puts that have no room.
    fill(&primary, &standby, |seed| format!("k{seed}")).await;
    assert_eq!(ctl(&primary, "del k --prefix").0, 0);
    compact_and_catch_up(&primary, &standby).await;
}

#[tokio::test]
async fn a_standby_pauses_while_it_still_has_room_to_delete_its_long_keys() {
    let primary = Cluster::start(Options::new(1)).await.unwrap();
    let Some(standby) = small_standby(&primary, Options::new(1)).await else {
        return;
    };
    // The files hold each key twice, so 20 MB of them fit, but not with their tombstones.
    for number in 0..400 {
        put(&primary, 0, &format!("k{number:050000}"), "").await;
    }
    let paused = wait::until_true("the pause", LIMIT, || is_paused(&standby));
    paused.await.unwrap();
    assert_eq!(ctl(&primary, "del k --prefix").0, 0);
    compact_and_catch_up(&primary, &standby).await;
}

#[tokio::test]
async fn a_standby_pauses_before_it_fills_its_volume_and_can_be_promoted() {
    let mut primary = Cluster::start(Options::new(1)).await.unwrap();
    let Some(standby) = small_standby(&primary, Options::new(1)).await else {
        return;
    };
    fill(&primary, &standby, |_| "k".to_owned()).await;
    let kept = standby.status(0).await.unwrap().header.unwrap().revision;
    assert!((100..550).contains(&kept), "{kept}");
    primary.kill(0).unwrap();
    let (status, output) = ctl(&standby, "move promote --yes");
    assert_eq!(status, 0, "{output}");
    // The promotion has compacted the history.
    let takes_writes = || ctl(&standby, "alarm disarm").0 + ctl(&standby, "put a 1").0 == 0;
    wait::until_true("room", LIMIT, takes_writes).await.unwrap();
    assert!(!is_paused(&standby));
}

#[tokio::test]
async fn a_learner_on_a_small_volume_stops_no_writes() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    if shrink(&mut cluster, learner).is_none() {
        return;
    }
    cluster.start_member(learner).unwrap();
    let mut seeds = 0..;
    let is_over = wait::until("the learner's quota", LIMIT, async || {
        for seed in seeds.by_ref().take(10) {
            put_value(&cluster, "k", seed).await.unwrap();
        }
        let status = cluster.status(learner).await.map_err(|it| it.to_string())?;
        let is_over = status.db_size_in_use > status.db_size_quota;
        is_over.then_some(()).ok_or(format!("{status:?}"))
    });
    is_over.await.unwrap();
    // A voter looks twice a second, and only after a put.
    for _ in 0..10 {
        put(&cluster, 0, "k", "small").await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(cluster.status(0).await.unwrap().errors, [""; 0]);
}
