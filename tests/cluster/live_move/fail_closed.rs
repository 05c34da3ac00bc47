//! A follower refuses what it cannot check, and says what is wrong.

use quoin_proto::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
};
use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{self, as_etcd};
use quoin_tests::{http, wait};

use super::support::{ctl, eventually, fill, force, pair, problem, refusal, restart};
use crate::client_tls::{command, finish};
use crate::support::{CALM, Watch, get, key, put, put_request};

#[tokio::test]
async fn calls_are_refused_while_etcds_users_cannot_be_copied() {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    quoin.terminate(0).await.unwrap();
    let stalls = [("QUOIN_FAILPOINTS", "move-before-snapshot=pause".to_owned())];
    quoin.start_member_with(0, &stalls).unwrap();
    quoin.wait_ready().await.unwrap();
    let mut watch = Watch::open(&quoin, 0, key("k")).await;
    ctl(&etcd, "user add root:secret").unwrap();
    ctl(&etcd, "auth enable").unwrap();
    problem(&quoin, "users is too old").await;
    let ended = watch.next().await.unwrap_err();
    assert!(ended.message().contains("users is too old"), "{ended}");
    assert!(refusal(&quoin).await.contains("too old"));
    eventually(&quoin, "status --command-timeout=2s", "users is too old").await;
    let read = RangeRequest {
        key: "kept".into(),
        serializable: true,
        ..Default::default()
    };
    quoin.kv(0).unwrap().range(read.clone()).await.unwrap_err();
    // A restart does not make the copy young again.
    quoin.kill_all().unwrap();
    quoin.start_member_with(0, &stalls).unwrap();
    let refused = wait::until("the refusal", moving::DEADLINE, async || {
        let status = quoin.kv(0).unwrap().range(read.clone()).await.unwrap_err();
        status
            .message()
            .contains("too old")
            .then_some(())
            .ok_or(status)
    });
    refused.await.unwrap();
    quoin.kill_all().unwrap();
    quoin.start_all().unwrap();
    eventually(&quoin, "--user=root:secret put k v", "OK").await;
}

#[tokio::test]
async fn a_leader_that_cannot_reach_the_source_hands_over() {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 3).await;
    let absent = Cluster::prepare(Options::new(1)).unwrap();
    quoin.terminate(0).await.unwrap();
    let astray = format!("--follow={}", absent.url(0));
    quoin.set_flags(0, &[&astray]).unwrap();
    quoin.start_all().unwrap();
    let (id, urls) = (quoin.member_id(1, 0).await.unwrap(), quoin.urls().join(","));
    let transfer = format!("--endpoints={urls} move-leader {id:x}");
    eventually(&quoin, &transfer, "Leadership transferred").await;
    put(&etcd, 0, "k", "later").await;
    assert_eq!(get(&quoin, 1, "k").await.unwrap(), "later");
    assert!(
        quoin.logs()[0]
            .1
            .contains("cannot reach the source, and hands")
    );
}

#[tokio::test]
async fn a_member_of_etcd_that_stands_still_is_left_before_any_timeout() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(3).flags(CALM)), 1).await;
    // In this order, the watched member is paused at least once.
    let leader = etcd.wait_leader().await.unwrap();
    for member in [1, 2, 0].map(|after| (leader + after) % 3) {
        etcd.process(member).unwrap().pause().unwrap();
        put(&quoin, 0, "k", "v").await;
        etcd.process(member).unwrap().resume().unwrap();
        if quoin.logs()[0].1.contains("stands still") {
            return;
        }
    }
    panic!("the follower waited for a timeout");
}

#[tokio::test]
async fn the_leaders_own_watch_is_no_client_when_it_moves_during_the_census() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(3).flags(CALM)), 1).await;
    let count = |text: &str| quoin.logs()[0].1.matches(text).count();
    // On a busy machine, the census may end before the pause begins.
    for _ in 0..5 {
        let mut watched = 0;
        for member in etcd.running() {
            let port = etcd.member(member).unwrap().client_port;
            let streams = http::metric(port, "etcd_debugging_mvcc_watch_stream_total").await;
            if streams.unwrap() > 0.0 {
                watched = member;
            }
        }
        let line = format!("--endpoints={} move rehearse --max-pause=20s", quoin.url(0));
        let (looks_count, stalls_count) = (count("looking for clients"), count("stands still"));
        let rehearsal = std::thread::spawn(move || finish(&mut command(&line), ""));
        let looks = || count("looking for clients") > looks_count;
        wait::until_true("the census", moving::DEADLINE, looks)
            .await
            .unwrap();
        etcd.process(watched).unwrap().pause().unwrap();
        let has_left = || count("stands still") > stalls_count;
        let _ = wait::until_true("a new session", wait::DEADLINE, has_left).await;
        etcd.process(watched).unwrap().resume().unwrap();
        let (status, output, _) = rehearsal.join().unwrap();
        assert!(!output.contains("still has clients"), "{output}");
        if status == 0 && count("repeating the checks") > 0 {
            return;
        }
    }
    panic!("no rehearsal has started over");
}

#[tokio::test]
async fn an_open_follower_of_a_closed_source_says_so() {
    let closed = || Options::new(1).tls();
    tokio::join!(
        open_follower_of(as_etcd(closed())),
        open_follower_of(closed())
    );
}

async fn open_follower_of(source: Options) {
    let etcd = Cluster::start(source).await.unwrap();
    let flags = etcd.tls().unwrap().client_flags();
    let flags = flags.iter().map(|it| it.replacen("--", "--follow-", 1));
    let options = Options::new(1).flags(flags);
    let mut quoin = moving::start_follower(options, &etcd.urls()).await.unwrap();
    let rehearse = async || ctl(&quoin, "move rehearse --max-pause=20s");
    wait::until("a rehearsal", moving::DEADLINE, rehearse)
        .await
        .unwrap();
    let open = quoin.url(0).replace("127.0.0.1", "0.0.0.0");
    restart(&mut quoin, &[&format!("--listen-client-urls={open}")]).await;
    problem(&quoin, "serves anybody").await;
    let stopped = ctl(&quoin, "move rehearse").unwrap_err();
    assert!(
        stopped.contains("Obstacle: this cluster shows"),
        "{stopped}"
    );
}

#[tokio::test]
async fn a_write_whose_reply_would_not_fit_is_not_forwarded() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    fill(&quoin, "large/", 30).await;
    let read = Request::RequestRange(RangeRequest {
        key: "large/".into(),
        range_end: "large0".into(),
        ..Default::default()
    });
    let mut requests = vec![read; 100];
    requests.push(Request::RequestPut(put_request("k", "v")));
    let success = requests
        .into_iter()
        .map(|it| RequestOp { request: Some(it) });
    let txn = TxnRequest {
        success: success.collect(),
        ..Default::default()
    };
    let refused = quoin.kv(0).unwrap().txn(txn).await.unwrap_err();
    assert!(refused.message().contains("256 MiB"), "{refused}");
    assert_eq!(get(&etcd, 0, "k").await, None);
}

#[tokio::test]
async fn writes_are_forwarded_to_another_member_while_etcds_leader_hashes() {
    let (etcd, quoin) = pair(as_etcd(Options::new(3).flags(CALM)), 3).await;
    let forwarder = (quoin.wait_leader().await.unwrap() + 1) % 3;
    let puts_counts = async || {
        let mut counts = Vec::new();
        for member in etcd.running() {
            let (_, text) = http::get(etcd.member(member).unwrap().client_port, "/metrics")
                .await
                .unwrap();
            let line = text
                .lines()
                .find(|it| it.starts_with("grpc_server_started_total") && it.contains("\"Put\""));
            counts.push(line.map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap()));
        }
        counts
    };
    // The forwarder keeps this connection, so only a detour takes a put to a second member.
    put(&quoin, forwarder, "k", "v").await;
    let before: Vec<u64> = puts_counts().await;
    let detour = wait::until("puts at two members", moving::DEADLINE, async || {
        tokio::select! {
            _ = moving::act(&quoin, 0, moving::request(Verb::Rehearse)) => {}
            () = async { loop { put(&quoin, forwarder, "k", "v").await; } } => {}
        }
        let after = puts_counts().await;
        let grown = before.iter().zip(&after).filter(|(old, new)| new > old);
        (grown.count() > 1)
            .then_some(())
            .ok_or(format!("{before:?}, then {after:?}"))
    });
    detour.await.unwrap();
}

#[tokio::test]
async fn a_rehearsal_beside_eager_compactions_causes_no_second_seed() {
    let (etcd, quoin) = pair(as_etcd(Options::new(3).flags(CALM)), 1).await;
    let mut watch = Watch::open(&quoin, 0, key("end")).await;
    let compactions = async {
        loop {
            let revision = put(&etcd, 0, "k", "v").await;
            let request = CompactionRequest {
                revision,
                physical: false,
            };
            etcd.kv(0).unwrap().compact(request).await.unwrap();
        }
    };
    tokio::select! {
        () = force(&quoin, Verb::Rehearse) => {}
        () = compactions => {}
    }
    put(&etcd, 0, "end", "seen").await;
    assert_eq!(watch.values(1).await, ["seen"]);
}

#[tokio::test]
async fn a_hash_that_could_outlast_a_lease_is_not_asked_of_a_single_etcd() {
    let (etcd, quoin) = pair(
        as_etcd(Options::new(1).flags(["--election-timeout=600"])),
        1,
    )
    .await;
    fill(&quoin, "large/", 350).await;
    let grants = async {
        loop {
            let request = LeaseGrantRequest { id: 0, ttl: 1 };
            etcd.lease(0).unwrap().lease_grant(request).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    let named = wait::until("the obstacle", moving::DEADLINE, async || {
        let reply = moving::act(&quoin, 0, moving::request(Verb::Rehearse)).await;
        let text = moving::findings(&reply.unwrap());
        text.contains("one has a TTL of 1 s")
            .then_some(())
            .ok_or(text)
    });
    tokio::select! {
        named = named => named.unwrap(),
        () = grants => {}
    }
}
