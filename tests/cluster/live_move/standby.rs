//! A cluster that follows a Quoin.

use quoin_client::{Client, Config};
use quoin_proto::etcdserverpb::MemberAddRequest;
use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};

use super::support::{assert_same, ctl, eventually, force, grant, pair, refusal};
use crate::client_tls::{command, finish};
use crate::support::{Watch, get, key, put, put_once, revision};

#[tokio::test]
async fn a_switch_and_its_reverse_lose_nothing() {
    let (mut first, second) = pair(Options::new(1), 3).await;
    first.terminate(0).await.unwrap();
    first
        .set_flags(0, &[&format!("--follow={}", second.urls().join(","))])
        .unwrap();
    first.start_all().unwrap();
    first.wait_ready().await.unwrap();
    let watches = [
        Watch::open(&first, 0, key("k")).await,
        Watch::open(&second, 1, key("k")).await,
    ];
    let client = Client::new(Config::new([first.url(0), second.url(0)])).unwrap();
    for (round, source, standby) in [("there", &first, &second), ("back", &second, &first)] {
        assert!(refusal(standby).await.contains("standby"));
        assert!(
            ctl(standby, "get k")
                .unwrap_err()
                .contains("--consistency=s")
        );
        assert!(
            ctl(standby, "history k")
                .unwrap_err()
                .contains("name the primary")
        );
        // The client finds the source, although the last list of members has displaced it.
        let write = async || client.put(("other", "")).await.map_err(|it| it.to_string());
        wait::until("a write", wait::DEADLINE, write).await.unwrap();
        client.sync_endpoints().await.unwrap();
        let lease = grant(source, 600);
        ctl(source, &format!("role add {round}")).unwrap();
        ctl(source, &format!("put k {round} --lease={lease}")).unwrap();
        assert_same(source, standby).await;
        // The hash that a member keeps of a compaction cannot be compared with a later one.
        ctl(
            source,
            &format!("compaction {} --physical", revision(source, 0).await),
        )
        .unwrap();
        moving::complete(standby, 0, moving::request(Verb::Cut))
            .await
            .unwrap();
        ctl(standby, &format!("role get {round}")).unwrap();
        assert!(
            ctl(source, &format!("lease keep-alive --once {lease}"))
                .unwrap_err()
                .contains("standby")
        );
        ctl(standby, &format!("lease revoke {lease}")).unwrap();
    }
    for mut watch in watches {
        assert_eq!(watch.values(4).await, ["there", "", "back", ""]);
    }
    assert_same(&first, &second).await;
}

#[tokio::test]
async fn a_promotion_cancels_watchers_and_deposes_the_source() {
    let (mut source, mut standby) = pair(Options::new(1), 1).await;
    let promote = async |standby: &Cluster| {
        moving::findings(
            &moving::act(standby, 0, moving::request(Verb::Promote))
                .await
                .unwrap(),
        )
    };
    assert!(promote(&standby).await.contains("the source answers"));
    standby.kill_all().unwrap();
    put_once(&source, 0, "lost", "1").await;
    source.kill_all().unwrap();
    standby.start_all().unwrap();
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
    let mut watch = Watch::open(&standby, 0, key("lost")).await;
    assert!(promote(&standby).await.contains("after revision 6"));
    assert!(refusal(&standby).await.contains("standby"));

    force(&standby, Verb::Promote).await;
    assert_eq!(watch.next().await.unwrap().compact_revision, 1_000_000_006);
    standby.terminate(0).await.unwrap();
    standby.start_all().unwrap();
    assert_eq!(put(&standby, 0, "new", "1").await, 1_000_000_007);
    assert_eq!(get(&standby, 0, "lost").await, None);

    source.start_all().unwrap();
    moving::wait_phase(&source, MovePhase::Deposed)
        .await
        .unwrap();
    assert!(refusal(&source).await.contains("taken over"));
    let client = Client::new(Config::new(source.urls())).unwrap();
    assert!(
        client
            .put(("k", ""))
            .await
            .unwrap_err()
            .certainly_not_executed()
    );
    assert_eq!(ctl(&source, "get --consistency=s lost").unwrap(), "lost\n1");
}

#[tokio::test]
async fn a_sealed_standby_archives_across_a_promotion() {
    let (mut source, archive) = (
        Cluster::start(Options::new(1)).await.unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let url = format!("file://{}", archive.path().display());
    put(&source, 0, "k", "seeded").await;
    let options = Options::new(1)
        .encrypted()
        .flags([&format!("--archive={url}"), "--archive-interval=200ms"]);
    let standby = moving::start_follower(options, &source.urls())
        .await
        .unwrap();
    let key_file = standby.key_file().unwrap().display();
    let verify = format!("archive verify {url} --encryption-key-file={key_file}");
    eventually(&standby, &format!("archive list {url}"), "Bases: 1").await;
    put(&source, 0, "k", "followed").await;
    assert_same(&source, &standby).await;
    source.kill_all().unwrap();
    force(&standby, Verb::Promote).await;
    let revision = put(&standby, 0, "k", "promoted").await;
    eventually(
        &standby,
        &format!("archive list {url}"),
        &revision.to_string(),
    )
    .await;
    let (Ok(verdict) | Err(verdict)) = ctl(&standby, &verify);
    assert!(
        verdict.contains(&revision.to_string())
            && verdict.contains("No object is missing or damaged"),
        "{verdict}"
    );
}

#[tokio::test]
async fn an_empty_follower_takes_no_write_and_no_member_before_its_seed() {
    let source = Cluster::prepare(Options::new(1)).unwrap();
    let mut follower =
        Cluster::prepare(moving::following(Options::new(1), &source.urls())).unwrap();
    follower.start_all().unwrap();
    moving::wait_status(&follower, "the problem", |it| {
        it.problem.contains(&source.url(0))
    })
    .await
    .unwrap();
    assert!(refusal(&follower).await.contains("copying its source"));
    force(&follower, Verb::Abort).await;
    let request = MemberAddRequest {
        peer_urls: vec![source.member(0).unwrap().peer_url()],
        is_learner: true,
    };
    let refused = follower
        .cluster(0)
        .unwrap()
        .member_add(request)
        .await
        .unwrap_err();
    assert!(
        refused.message().contains("copying its source"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_standby_of_a_stalled_standby_reports_the_problem() {
    let (source, first) = pair(Options::new(1), 1).await;
    let second = moving::start_follower(Options::new(1), &source.urls())
        .await
        .unwrap();
    force(&first, Verb::Cut).await;
    moving::wait_status(&second, "the lag", |it| {
        it.problem.contains("no --follow") && it.lag_millis.is_none_or(|lag| lag > 2000)
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_standby_that_catches_up_has_a_revocation_before_the_keys_after_it() {
    let (source, mut standby) = pair(Options::new(1), 1).await;
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add reader:word",
        "role add readers",
        "role grant-permission readers read later",
        "user grant-role reader readers",
        "auth enable",
        "--user=root:secret put later public",
    ] {
        ctl(&source, line).unwrap();
    }
    let read_as = |user| format!("--user={user} get --consistency=s later");
    eventually(&standby, &read_as("reader:word"), "public").await;
    standby.terminate(0).await.unwrap();

    ctl(&source, "--user=root:secret role delete readers").unwrap();
    ctl(&source, "--user=root:secret put later private").unwrap();
    let filler = format!("--user=root:secret put filler {}", "x".repeat(120_000));
    (0..16).for_each(|_| drop(ctl(&source, &filler).unwrap()));
    let stalls = "move-before-changes=2*off->pause".to_owned();
    standby
        .start_member_with(0, &[("QUOIN_FAILPOINTS", stalls)])
        .unwrap();
    eventually(&standby, &read_as("root:secret"), "private").await;
    let refusal = ctl(&standby, &read_as("reader:word")).unwrap_err();
    assert!(refusal.contains("permission denied"), "{refusal}");
}

#[tokio::test]
async fn a_switchover_starts_over_if_the_session_ends_before_the_fence() {
    let (mut source, mut standby) = pair(Options::new(1), 1).await;
    standby.terminate(0).await.unwrap();
    let armed = [(
        "QUOIN_FAILPOINTS",
        "move-before-intent=1*sleep(3000)".into(),
    )];
    standby.start_member_with(0, &armed).unwrap();
    eventually(&standby, "move status", "seen current").await;
    let line = format!("--endpoints={} move cut --yes", standby.url(0));
    let cut = std::thread::spawn(move || finish(&mut command(&line), ""));
    let process = standby.process(0).unwrap();
    let reached = process.wait_output("failpoint move-before-intent: ", moving::DEADLINE);
    reached.await.unwrap();
    source.kill_all().unwrap();
    source.start_all().unwrap();
    let (status, output, errors) = cut.join().unwrap();
    assert_eq!(status, 0, "{output}{errors}");
    assert!(standby.logs()[0].1.contains("repeating the checks"));
}
