//! The leader's side of the continuous backup: disasters, outages of the storage, forks, expiry.

use std::{fs, path::PathBuf, process::Command, sync::Arc};

use quoin_archive::{Storage, storage};
use quoin_offline::archive::{Catalog, Fault, Role};
use quoin_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, MoveLeaderRequest, PutRequest,
    alarm_request::AlarmAction, maintenance_client::MaintenanceClient,
};
use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{archive::Disaster, http, wait};
use tempfile::TempDir;

use crate::archive_cli::clock::marked_time;
use crate::client_tls::{command, succeed};
use crate::recover::{plan, recovered};
use crate::support::{CALM, incompressible, put, put_request};

/// An archive behind a link, which a test can point at a file to make every operation fail.
struct Place(TempDir);

impl Place {
    fn new() -> Self {
        let place = Self(tempfile::tempdir().unwrap());
        fs::create_dir(place.path("works")).unwrap();
        fs::write(place.path("fails"), "").unwrap();
        place.switch_to("works");
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn switch_to(&self, name: &str) {
        std::os::unix::fs::symlink(name, self.path("next")).unwrap();
        fs::rename(self.path("next"), self.path("link")).unwrap();
    }

    fn url(&self) -> String {
        format!("file://{}", self.path("link").display())
    }

    async fn cluster(&self, members_count: usize, flags: &[&str]) -> Cluster {
        let archive = [
            format!("--archive={}", self.url()),
            "--archive-interval=200ms".into(),
        ];
        let cluster = Cluster::start(Options::new(members_count).flags(archive).flags(flags))
            .await
            .unwrap();
        wait_metric(&cluster, "quoin_archive_revision", 1).await;
        cluster
    }

    fn catalogs(&self) -> Vec<Catalog> {
        let storage: Arc<dyn Storage> = storage::open(&self.url().parse().unwrap()).unwrap();
        Catalog::read_all(&storage).unwrap()
    }

    /// The first and last revision of each span of each timeline.
    fn spans(&self) -> Vec<Vec<(i64, i64)>> {
        let revisions = |catalog: &Catalog| {
            catalog
                .spans()
                .iter()
                .map(|it| (it.first.to.revision, it.last.to.revision))
                .collect()
        };
        self.catalogs().iter().map(revisions).collect()
    }
}

/// Waits until every running member reports at least `least`.
async fn wait_metric(cluster: &Cluster, name: &str, least: i64) {
    for member in cluster.running() {
        let port = cluster.member(member).unwrap().client_port;
        let reached = wait::until(name, wait::DEADLINE, async || {
            match http::metric(port, name).await {
                Ok(value) if value >= least as f64 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        reached.await.unwrap();
    }
}

async fn put_archived(cluster: &Cluster) -> i64 {
    let revision = put(cluster, 0, "key", "archived").await;
    wait_metric(cluster, "quoin_archive_revision", revision).await;
    revision
}

/// Writes versions that the compaction then makes obsolete.
async fn overwrite_and_compact(cluster: &Cluster, physical: bool) -> i64 {
    put(cluster, 0, "key", "obsolete").await;
    let revision = put(cluster, 0, "key", "kept").await;
    cluster
        .kv(0)
        .unwrap()
        .compact(CompactionRequest { revision, physical })
        .await
        .unwrap();
    revision
}

async fn restart(cluster: &mut Cluster) {
    for member in cluster.running() {
        cluster.terminate(member).await.unwrap();
    }
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
}

#[tokio::test]
async fn a_destroyed_cluster_comes_back_from_its_archive() {
    let place = Place::new();
    // The default interval leaves 5 s of the allowed loss, too little beside other tests.
    let interval = std::env::var("QUOIN_DISASTER_INTERVAL").unwrap_or("1s".into());
    let flags = [
        format!("--archive-interval={interval}"),
        "--archive-base-interval=8s".into(),
    ];
    let disaster = Disaster {
        url: place.url(),
        options: Options::new(3).encrypted().flags(flags),
    };
    disaster.run(async { Ok(()) }).await.unwrap();
    for file in files_under(&place.path("works")) {
        let content = fs::read(&file).unwrap();
        assert_eq!(
            memchr::memmem::find(&content, b"overwritten"),
            None,
            "{file:?} is plain"
        );
    }
}

#[tokio::test]
async fn held_history_outlasts_an_outage_with_a_compaction_and_restarts() {
    let place = Place::new();
    let mut cluster = place.cluster(3, &CALM).await;
    place.switch_to("fails");
    overwrite_and_compact(&cluster, false).await;
    wait_metric(&cluster, "quoin_archive_lag_seconds", 1).await;
    restart(&mut cluster).await;
    place.switch_to("works");
    let revision = put_archived(&cluster).await;
    assert_eq!(place.spans(), [[(1, revision)]]);
    wait_metric(&cluster, "etcd_debugging_mvcc_db_compaction_keys_total", 1).await;
}

#[tokio::test]
async fn a_leader_that_joined_during_an_outage_knows_the_whole_lag() {
    const LAG: &str = "quoin_archive_lag_seconds";
    let place = Place::new();
    let mut cluster = place.cluster(1, &CALM).await;
    place.switch_to("fails");
    put(&cluster, 0, "key", "waits").await;
    marked_time(&cluster).await;
    let marked = std::time::Instant::now();
    let port = cluster.member(0).unwrap().client_port;
    wait_metric(
        &cluster,
        LAG,
        http::metric(port, LAG).await.unwrap() as i64 + 3,
    )
    .await;
    let new = cluster.grow(0).await.unwrap();
    let target_id = cluster.member_id(0, new).await.unwrap();
    let urls = cluster.urls().join(",");
    succeed(&mut command(&format!(
        "--endpoints={urls} --command-timeout=60s move-leader {target_id:x}"
    )));
    let port = cluster.member(new).unwrap().client_port;
    let is_whole = wait::until("the whole lag", wait::DEADLINE, async || {
        let missed = marked.elapsed().as_secs_f64() - http::metric(port, LAG).await.unwrap();
        (missed < 1.0).then_some(()).ok_or(missed.to_string())
    });
    is_whole.await.unwrap();
}

#[tokio::test]
async fn a_physical_compaction_ends_the_hold_and_a_base_closes_the_gap() {
    let place = Place::new();
    let mut cluster = place.cluster(1, &[]).await;
    let before = put_archived(&cluster).await;
    place.switch_to("fails");
    let after = overwrite_and_compact(&cluster, true).await;
    wait_metric(&cluster, "quoin_archive_gaps_total", 1).await;
    let member = cluster.process(0).unwrap();
    member
        .wait_output("the archive has a gap", wait::DEADLINE)
        .await
        .unwrap();
    place.switch_to("works");
    wait_metric(&cluster, "quoin_archive_revision", after).await;
    let last = put_archived(&cluster).await;
    assert_eq!(place.spans(), [[(1, before), (after, last)]]);
    assert_eq!(place.catalogs()[0].faults(), [Fault::Gap(before, after)]);
}

#[tokio::test]
async fn held_history_is_released_before_it_fills_the_quota() {
    let place = Place::new();
    let cluster = place.cluster(1, &["--quota-backend-bytes=8000000"]).await;
    place.switch_to("fails");
    overwrite_and_compact(&cluster, false).await;
    // The limit counts from the moment at which the compaction begins to wait.
    wait_metric(&cluster, "quoin_archive_lag_seconds", 1).await;
    for seed in 0..40 {
        let request = PutRequest {
            value: incompressible(seed, 100_000).into(),
            ..put_request("key", "")
        };
        cluster.kv(0).unwrap().put(request).await.unwrap();
    }
    wait_metric(&cluster, "quoin_archive_gaps_total", 1).await;
    wait_metric(&cluster, "etcd_debugging_mvcc_db_compaction_keys_total", 1).await;
}

#[tokio::test]
async fn a_compaction_makes_the_leader_upload_at_once() {
    let place = Place::new();
    let cluster = place.cluster(1, &["--archive-interval=1h"]).await;
    let revision = overwrite_and_compact(&cluster, false).await;
    wait_metric(&cluster, "etcd_debugging_mvcc_db_compaction_keys_total", 1).await;
    assert_eq!(place.spans(), [[(1, revision)]]);
}

#[tokio::test]
async fn a_rolled_back_or_forced_member_begins_a_new_timeline() {
    let place = Place::new();
    let mut cluster = place.cluster(1, &[]).await;
    let (data, copy) = (cluster.member(0).unwrap().data.clone(), place.path("copy"));
    cluster.terminate(0).await.unwrap();
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&data, &copy])
            .status()
            .unwrap()
            .success()
    );
    restart(&mut cluster).await;
    let lost = put_archived(&cluster).await;
    cluster.terminate(0).await.unwrap();

    // The other history overtakes the archived one before the leader can look.
    place.switch_to("fails");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    restart(&mut cluster).await;
    let forked = overwrite_and_compact(&cluster, false).await;
    place.switch_to("works");
    wait_metric(&cluster, "quoin_archive_revision", forked).await;
    assert_eq!(place.spans(), [[(1, lost)], [(forked, forked)]]);

    cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    restart(&mut cluster).await;
    put_archived(&cluster).await;
    assert_eq!(place.spans().len(), 3);
}

#[tokio::test]
async fn expiry_leaves_an_unbroken_span() {
    let place = Place::new();
    let mut cluster = place
        .cluster(
            1,
            &["--archive-base-interval=300ms", "--archive-retention=1s"],
        )
        .await;
    put_archived(&cluster).await;
    let mut first = files_under(&place.path("works"));
    first.retain(|file| file.extension().is_none_or(|it| it != "json"));
    // A clone's segment behind a base, where no survey meets it.
    let name = format!(
        "{:020}.{:020}_from_0.0_at_20260101T000000.000Z_in_99-{:016}.seg",
        1, 0, 1
    );
    let foreign = place.path(&format!(
        "works/{}/changes/{name}",
        place.catalogs()[0].timeline.id()
    ));
    fs::write(&foreign, "").unwrap();
    let expired = wait::until("expiry", wait::DEADLINE, async || {
        let revision = put_archived(&cluster).await;
        first
            .iter()
            .all(|file| !file.exists())
            .then_some(revision)
            .ok_or("old objects")
    });
    let revision = expired.await.unwrap();
    cluster.kill_all().unwrap();
    assert_eq!(place.catalogs()[0].faults(), []);
    assert!(matches!(place.spans()[0][..], [(2.., last)] if last == revision));
    assert!(foreign.exists());
}

#[tokio::test]
async fn compaction_goes_on_without_a_gap_while_the_first_base_is_uploaded() {
    let place = Place::new();
    let options = Options::new(1).flags([format!("--archive={}", place.url())]);
    let options = options.variable("QUOIN_FAILPOINTS", "archive-before-object=1*pause->off");
    let cluster = Cluster::start(options).await.unwrap();
    let port = cluster.member(0).unwrap().client_port;
    let paused = wait::until("the base to pause", wait::DEADLINE, async || {
        let (_, points) = http::get(port, "/debug/failpoints").await.unwrap();
        points.contains(r#""acted":1"#).then_some(()).ok_or(points)
    });
    paused.await.unwrap();
    let revision = overwrite_and_compact(&cluster, false).await;
    wait_metric(&cluster, "etcd_debugging_mvcc_db_compaction_keys_total", 1).await;
    assert!(place.catalogs().is_empty());
    http::send(
        port,
        "DELETE",
        "/debug/failpoints/archive-before-object",
        "",
    )
    .await
    .unwrap();
    wait_metric(&cluster, "quoin_archive_revision", revision).await;
    assert_eq!(place.spans(), [[(1, revision)]]);
}

#[tokio::test]
async fn a_stopping_follower_makes_the_leader_upload() {
    let place = Place::new();
    let mut cluster = place.cluster(3, &[CALM[0], "--archive-interval=1h"]).await;
    let follower = (cluster.wait_leader().await.unwrap() + 1) % 3;
    let revision = put(&cluster, follower, "key", "last").await;
    cluster.terminate(follower).await.unwrap();
    wait_metric(&cluster, "quoin_archive_revision", revision).await;
}

#[tokio::test]
async fn the_leader_uploads_a_deleted_segment_again() {
    let place = Place::new();
    let cluster = place.cluster(1, &["--archive-interval=100ms"]).await;
    put_archived(&cluster).await;
    let revision = put_archived(&cluster).await;
    let catalog = &place.catalogs()[0];
    fs::remove_file(
        place
            .path("works")
            .join(catalog.timeline.name_of(&catalog.segments[0])),
    )
    .unwrap();
    wait::until_true("the repair", wait::DEADLINE, || {
        place.spans() == [[(1, revision)]]
    })
    .await
    .unwrap();
}

/// Makes the leader count a revision twice, and returns it.
async fn corrupt_leader(cluster: &Cluster) -> usize {
    let leader = cluster.wait_leader().await.unwrap();
    let port = cluster.member(leader).unwrap().client_port;
    let plant = "/debug/failpoints/mvcc-revision-counted-twice";
    http::send(port, "PUT", plant, "1*on").await.unwrap();
    put(cluster, (leader + 1) % 3, "key", "diverges").await;
    leader
}

async fn wait_distrusted_and_left(place: &Place) {
    let is_left = wait::until("a new timeline", wait::DEADLINE, async || {
        let seen = Vec::from_iter(
            place
                .catalogs()
                .iter()
                .map(|it| (it.is_distrusted, it.role)),
        );
        match seen[..] {
            [(true, Role::Former(_)), (false, Role::Owner)] => Ok(()),
            _ => Err(format!("{seen:?}")),
        }
    });
    is_left.await.unwrap();
}

#[tokio::test]
async fn the_timeline_of_a_corrupt_leader_is_marked_and_left() {
    let place = Place::new();
    let cluster = place
        .cluster(3, &[CALM[0], "--state-digest-interval=200ms"])
        .await;
    corrupt_leader(&cluster).await;
    wait_distrusted_and_left(&place).await;
}

#[tokio::test]
async fn the_members_compare_what_a_leader_uploads_without_waiting_for_the_interval() {
    let place = Place::new();
    let cluster = place
        .cluster(3, &[CALM[0], "--state-digest-interval=1h"])
        .await;
    corrupt_leader(&cluster).await;
    wait_distrusted_and_left(&place).await;
}

#[tokio::test]
async fn a_timeline_is_left_after_a_tie_that_a_restart_has_ended() {
    let place = Place::new();
    let mut cluster = place.cluster(1, &[]).await;
    let set_tie = async |cluster: &Cluster, action: AlarmAction| {
        let request = AlarmRequest {
            action: action.into(),
            member_id: 0,
            alarm: AlarmType::Corrupt.into(),
        };
        let mut client = MaintenanceClient::new(cluster.channel(0).unwrap());
        let set = wait::until("the alarm", wait::DEADLINE, async || {
            client.alarm(request).await.map_err(|it| it.to_string())
        });
        set.await.unwrap();
    };
    set_tie(&cluster, AlarmAction::Activate).await;
    wait::until_true("the mark", wait::DEADLINE, || {
        place.catalogs()[0].is_distrusted
    })
    .await
    .unwrap();
    wait_metric(&cluster, "quoin_archive_check_failing", 1).await;
    cluster.kill(0).unwrap();
    cluster.start_all().unwrap();
    set_tie(&cluster, AlarmAction::Deactivate).await;
    wait_distrusted_and_left(&place).await;
}

#[tokio::test]
async fn the_upload_of_a_corrupt_leader_is_no_fork_for_a_successor_that_sees_it_first() {
    let place = Place::new();
    let cluster = place
        .cluster(3, &[CALM[0], "--state-digest-interval=0"])
        .await;
    let leader = corrupt_leader(&cluster).await;
    wait_metric(&cluster, "quoin_archive_revision", 3).await;
    let target_id = cluster
        .status((leader + 1) % 3)
        .await
        .unwrap()
        .header
        .unwrap()
        .member_id;
    MaintenanceClient::new(cluster.channel(leader).unwrap())
        .move_leader(MoveLeaderRequest { target_id })
        .await
        .unwrap();
    wait_distrusted_and_left(&place).await;
}

#[tokio::test]
async fn a_cluster_that_is_recovered_from_a_dispute_distrusts_the_lost_ones_timeline() {
    let place = Place::new();
    let mut cluster = place.cluster(3, &[CALM[0]]).await;
    let leader = cluster.wait_leader().await.unwrap();
    let (right, absent) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.terminate(absent).await.unwrap();
    corrupt_leader(&cluster).await;
    let data = [right, absent].map(|it| cluster.member(it).unwrap().data.clone());
    let is_disputed = || data[0].join("member/dispute.json").exists();
    wait::until_true("the dispute", wait::DEADLINE, is_disputed)
        .await
        .unwrap();
    cluster.kill_all().unwrap();

    let plan = plan(&[&data[0], &data[1]]).to_string();
    assert!(plan.contains("this one may be wrong"), "{plan}");
    let (mut new, _) = recovered(&[&data[0], &data[1]], &["--accept-missing-writes"]);
    let archive = format!("--archive={}", place.url());
    new.set_flags(0, &[&archive]).unwrap();
    new.start_all().unwrap();
    let is_marked = || place.catalogs()[0].is_distrusted;
    wait::until_true("the mark", wait::DEADLINE, is_marked)
        .await
        .unwrap();
}

#[tokio::test]
async fn objects_that_were_away_for_a_while_do_not_expire() {
    let place = Place::new();
    let cluster = place.cluster(1, &["--archive-interval=100ms"]).await;
    put_archived(&cluster).await;
    let catalog = &place.catalogs()[0];
    let name = catalog.timeline.name_of(&catalog.bases[0]);
    let base = place.path("works").join(name);
    fs::rename(&base, place.path("away")).unwrap();
    wait_metric(&cluster, "quoin_archive_bases_total", 2).await;
    put_archived(&cluster).await;
    fs::rename(place.path("away"), &base).unwrap();
    let is_listed = || place.spans()[0][0] == (1, 2);
    wait::until_true("the old base", wait::DEADLINE, is_listed)
        .await
        .unwrap();
    assert!(
        catalog
            .objects()
            .all(|it| catalog.timeline.has(it).unwrap())
    );
}
