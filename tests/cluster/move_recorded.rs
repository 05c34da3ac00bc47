//! Moves on recorded data: the promise on stored data, and members of a release without moves.
//!
//! `v6-standby` is one member that followed a Quoin, and was killed. Its backend is a copy from
//! the end of the seed, so that a start replays the later steps:
//!
//! | revisions | where | steps |
//! |---|---|---|
//! | 1 to 6 | checkpoint | a seed behind a compaction at 5, with a lease and a user |
//! | 7, 8 | log | changes with a second lease |
//! | 9 | log | a cut, and a client's put |
//! | 10 | log | the old source's cut, and its put |
//!
//! `v11-standby` was made alike. Its log has revision 43 in parts, which rewrites 41 values of
//! 1 MiB with `ignore_value`. Then it has a put of `k`, and the notes and first records of a
//! second seed, which change `k`.
//!
//! `v12-archive` is that of a managed primary with the key `k` and a standby. `v12-standby` is that
//! standby after it has seen the primary restored, and `v12-promoted` after its promotion. The
//! primary had stopped before the promotion. `v12-diverged` is a standby whose primary has returned
//! on an old volume. It has that primary's `archive`, which the new timeline has taken over,
//! without `standby.json`. `v12-unequal` follows an etcd that has returned on an old volume, and
//! has failed `move rehearse`. `v12-left` was promoted away from `v12-left-etcd`, which has got a
//! role since. `v12-forced` is a standby at revision 2 that was forced. `v12-unseeded` has never
//! reached its source. `v12-heir` was promoted, and has deposed `v12-deposed`. `v12-reopened` was
//! deposed, and then reopened.

use quoin_offline::archive::History;
use quoin_proto::etcdserverpb::MemberRemoveRequest;
use quoin_proto::etcdserverpb::{
    HashKvRequest, LeaseLeasesRequest, maintenance_client::MaintenanceClient,
};
use quoin_proto::quoinapipb::{AnnounceRequest, move_client::MoveClient};
use quoin_proto::quoinapipb::{MovePhase, MoveRequest, MoveStatusResponse, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{golden::testdata, moving, upgrade::unpack, wait};

use crate::client_tls::{command, finish};
use crate::support::{get, put, put_request};

/// A voter without keys, whose learner last ran 0.5.0.
const OUTDATED: &str = "v5-empty-with-learner";
const LEARNER_ID: u64 = 0x8dfd_7ad9_edd7_994c;
/// The source's HashKV at the end of `v6-standby`.
const STANDBY_HASH: u32 = 3_698_966_397;

fn start(options: Options, recording: Option<&str>) -> Cluster {
    let mut cluster = Cluster::prepare(options).unwrap();
    if let Some(name) = recording {
        let path = testdata().join(format!("upgrade/{name}.tar.gz"));
        unpack(&path, &cluster.member(0).unwrap().data).unwrap();
    }
    cluster.start_all().unwrap();
    cluster
}

#[tokio::test]
async fn no_step_is_proposed_while_a_member_of_source_or_follower_lacks_the_feature() {
    for is_source in [true, false] {
        let mut source = start(Options::new(1), is_source.then_some(OUTDATED));
        source.wait_ready().await.unwrap();
        let options = moving::following(Options::new(1), &source.urls());
        let follower = start(options, (!is_source).then_some(OUTDATED));
        let text = format!("member {LEARNER_ID:x} runs a release without moves");
        let named = moving::wait_status(&follower, &text, |it| it.problem.contains(&text));
        // Begin would have stored the source, and Announce the phase open.
        assert_eq!(named.await.unwrap().source_cluster_id, 0);
        // Before its first seed a follower refuses changes of members.
        if !is_source {
            continue;
        }
        let phase = moving::status(&source, 0).await.unwrap().phase();
        assert_eq!(phase, MovePhase::None);
        let removal = MemberRemoveRequest { id: LEARNER_ID };
        source
            .cluster(0)
            .unwrap()
            .member_remove(removal)
            .await
            .unwrap();
        moving::wait_phase(&follower, MovePhase::Following)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_recorded_standby_keeps_its_phase_and_data_and_can_be_promoted() {
    let standby = start(Options::new(1), Some("v6-standby"));
    let replayed = moving::wait_status(&standby, "the log's end", |it| it.revision == 10);
    let status = replayed.await.unwrap();
    assert_eq!(
        (status.phase(), status.cut_revision),
        (MovePhase::Following, 8)
    );
    standby.wait_leader().await.unwrap();
    let mut maintenance = MaintenanceClient::new(standby.channel(0).unwrap());
    let found = maintenance
        .hash_kv(HashKvRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((found.hash, found.compact_revision), (STANDBY_HASH, 5));
    standby
        .kv(0)
        .unwrap()
        .put(put_request("a", ""))
        .await
        .unwrap_err();

    let promote = MoveRequest {
        force: true,
        bump_revision: 100,
        ..moving::request(Verb::Promote)
    };
    moving::complete(&standby, 0, promote).await.unwrap();
    assert_eq!(put(&standby, 0, "a", "").await, 111);
    let leases = standby
        .lease(0)
        .unwrap()
        .lease_leases(LeaseLeasesRequest {})
        .await;
    assert_eq!(leases.unwrap().into_inner().leases.len(), 2);
}

#[tokio::test]
async fn a_recorded_standby_replays_a_revision_in_parts_and_returns_to_its_old_copy() {
    let standby = start(Options::new(1), Some("v11-standby"));
    let is_replayed = |it: &MoveStatusResponse| it.revision > 44 && it.next.contains("promote");
    let replayed = moving::wait_status(&standby, "the log's end", is_replayed);
    assert_eq!(replayed.await.unwrap().phase(), MovePhase::Seeding);
    let promote = MoveRequest {
        force: true,
        ..moving::request(Verb::Promote)
    };
    let promoted = moving::complete(&standby, 0, promote).await.unwrap();
    assert_eq!(promoted.status.unwrap().cut_revision, 44);
    assert_eq!(get(&standby, 0, "k").await.unwrap(), "old");
    assert_eq!(get(&standby, 0, "large/40").await.unwrap().len(), 1 << 20);
}

#[tokio::test]
async fn a_recorded_standby_remembers_its_restored_and_undeposed_primary() {
    let standby = start(Options::new(1), Some("v12-standby"));
    standby.wait_leader().await.unwrap();
    let promote = MoveRequest {
        force: true,
        ..moving::request(Verb::Promote)
    };
    moving::complete(&standby, 0, promote).await.unwrap();
    assert_eq!(put(&standby, 0, "k", "").await, 4_000_000_003);

    let promoted = start(Options::new(1), Some("v12-promoted"));
    let text = "never deposed";
    let named = moving::wait_status(&promoted, text, |it| it.problem.contains(text));
    named.await.unwrap();
    assert_eq!(get(&promoted, 0, "k").await.unwrap(), "v");
}

#[test]
fn a_recorded_archive_knows_that_its_cluster_had_a_standby() {
    let folder = tempfile::tempdir().unwrap();
    unpack(
        &testdata().join("upgrade/v12-archive.tar.gz"),
        folder.path(),
    )
    .unwrap();
    let url = format!("file://{}", folder.path().display());
    let storage = quoin_archive::storage::open(&url.parse().unwrap()).unwrap();
    let history = History::find(storage).unwrap().unwrap();
    assert!(history.newest.has_standby);
    assert_eq!(history.first_revision(), 3_000_000_002);
}

#[tokio::test]
async fn a_recorded_standby_knows_the_restore_of_its_diverged_primary() {
    let folder = tempfile::tempdir().unwrap();
    unpack(
        &testdata().join("upgrade/v12-diverged.tar.gz"),
        folder.path(),
    )
    .unwrap();
    let flag = format!("--archive=file://{}/archive", folder.path().display());
    let options = Options::new(1).flags(["--manage-membership", &flag]);
    let source = Cluster::start(options).await.unwrap();
    let options = moving::following(Options::new(1), &source.urls());
    let standby = start(options, Some("v12-diverged"));
    standby.wait_leader().await.unwrap();
    let promote = MoveRequest {
        force: true,
        ..moving::request(Verb::Promote)
    };
    moving::complete(&standby, 0, promote).await.unwrap();
    moving::wait_phase(&source, MovePhase::Deposed)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_recorded_follower_knows_that_its_hash_differed() {
    let follower = start(Options::new(1), Some("v12-unequal"));
    let differs = |it: &MoveStatusResponse| it.problem.contains("its source: HashKV at revision 2");
    moving::wait_status(&follower, "the difference", differs)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_recorded_promotion_knows_etcds_last_revision_and_users() {
    let etcd = start(moving::as_etcd(Options::new(1)), Some("v12-left-etcd"));
    let options = moving::following(Options::new(1), &etcd.urls());
    let promoted = start(options, Some("v12-left"));
    // Users are compared only if the revision is recognised.
    let differs = |it: &MoveStatusResponse| it.problem.contains("users or roles have changed");
    moving::wait_status(&promoted, "the difference", differs)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_recorded_survivor_owes_its_bump_to_the_promotion() {
    let standby = start(Options::new(1), Some("v12-forced"));
    let follows = moving::wait_phase(&standby, MovePhase::Following);
    follows.await.unwrap();
    let promote = MoveRequest {
        force: true,
        ..moving::request(Verb::Promote)
    };
    moving::complete(&standby, 0, promote).await.unwrap();
    assert_eq!(put(&standby, 0, "k", "new").await, 2_100_000_003);
}

#[tokio::test]
async fn a_recorded_heir_and_its_deposed_source_know_the_id_of_the_promotion() {
    let deposed = start(Options::new(1), Some("v12-deposed"));
    moving::wait_phase(&deposed, MovePhase::Deposed)
        .await
        .unwrap();
    let question = AnnounceRequest {
        instance: 1,
        source_instance: 1,
        ..AnnounceRequest::default()
    };
    let mut client = MoveClient::new(deposed.channel(0).unwrap());
    let answer = client.announce(question).await.unwrap().into_inner();
    assert_eq!(answer.fenced_by, 15_438_845_442_879_367_612);

    let options = moving::following(Options::new(1), &deposed.urls());
    let heir = start(options, Some("v12-heir"));
    // That is refused for as long as the source does not accept this cluster as its heir.
    let finish = async || {
        let done = moving::complete(&heir, 0, moving::request(Verb::Finish)).await;
        done.map_err(|error| error.to_string())
    };
    wait::until("the failover", wait::DEADLINE, finish)
        .await
        .unwrap();
}

/// The promotion that `v12-reopened` has heard.
const SPENT: u64 = 11_203_897_692_402_192_585;

/// Calls as the standby of `v12-reopened`, and returns the primary's phase.
async fn announce(primary: &Cluster, phase: MovePhase, promotion: Option<u64>) -> MovePhase {
    let mut request = tonic::Request::new(AnnounceRequest {
        instance: 15_682_549_744_598_900_016,
        source_instance: 8_401_311_173_440_934_055,
        phase: phase.into(),
        is_promoted: phase == MovePhase::Open,
        ..AnnounceRequest::default()
    });
    if let Some(id) = promotion {
        request.metadata_mut().insert("quoin-promotion", id.into());
    }
    let mut client = MoveClient::new(primary.channel(0).unwrap());
    client.announce(request).await.unwrap().get_ref().phase()
}

#[tokio::test]
async fn a_recorded_primary_is_deposed_only_by_another_promotion_than_the_one_that_it_knows() {
    let cluster = start(Options::new(1), Some("v12-reopened"));
    moving::wait_phase(&cluster, MovePhase::Open).await.unwrap();
    for (id, phase) in [(SPENT, MovePhase::Open), (SPENT + 1, MovePhase::Deposed)] {
        assert_eq!(announce(&cluster, MovePhase::Open, Some(id)).await, phase);
    }
}

#[tokio::test]
async fn a_promotion_that_has_called_without_its_id_does_not_depose_again_after_an_upgrade() {
    use MovePhase::{Deposed, Following, Open};
    let cluster = start(Options::new(1), Some("v12-reopened"));
    moving::wait_phase(&cluster, Open).await.unwrap();
    assert_eq!(announce(&cluster, Following, None).await, Open);
    assert_eq!(announce(&cluster, Open, None).await, Deposed);
    let abort = MoveRequest {
        force: true,
        ..moving::request(Verb::Abort)
    };
    moving::complete(&cluster, 0, abort).await.unwrap();
    assert_eq!(announce(&cluster, Open, Some(SPENT + 1)).await, Open);
    assert_eq!(announce(&cluster, Open, Some(SPENT + 2)).await, Deposed);
}

#[tokio::test]
async fn a_standby_before_its_first_copy_is_no_empty_cluster() {
    let export = |cluster: &Cluster| {
        let (data, folder) = (
            &cluster.member(0).unwrap().data,
            tempfile::tempdir().unwrap(),
        );
        let line = format!("export --data-dir={} --to-etcd=back.db", data.display());
        let (status, _, errors) = finish(command(&line).current_dir(&folder), "");
        (status, errors.contains("partial copy"))
    };
    let mut source = start(Options::new(1), None);
    source.kill_all().unwrap();
    let mut unseeded = start(moving::following(Options::new(1), &source.urls()), None);
    let is_stuck = |it: &MoveStatusResponse| it.phase() == MovePhase::Seeding;
    let seeding = moving::wait_status(&unseeded, "its wait for the seed", is_stuck);
    seeding.await.unwrap();
    unseeded.kill_all().unwrap();
    assert_eq!(export(&unseeded), (1, true));

    let mut recorded = Cluster::prepare(Options::new(1)).unwrap();
    let path = testdata().join("upgrade/v12-unseeded.tar.gz");
    unpack(&path, &recorded.member(0).unwrap().data).unwrap();
    assert_eq!(export(&recorded), (1, true));
    recorded.start_all().unwrap();
    recorded.wait_ready().await.unwrap();
    recorded.kill_all().unwrap();
    assert_eq!(export(&recorded), (0, false), "started without --follow");
}
