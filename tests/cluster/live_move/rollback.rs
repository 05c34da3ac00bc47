//! The rollback window: etcd stays fenced, and gets the changes when the operator asks.

use quoin_client::{Client, Config};
use quoin_proto::etcdserverpb::lease_client::LeaseClient;
use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use quoin_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, RequestOp, TxnRequest, request_op::Request,
};
use quoin_proto::etcdserverpb::{MoveLeaderRequest, StatusRequest};
use quoin_proto::quoinapipb::{MoveStatusResponse, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{self, as_etcd};
use quoin_tests::{http, wait};

use super::support::{
    assert_same, ctl, eventually, fill, force, grant, pair, problem, refusal, restart,
};
use crate::client_tls::{command, finish, succeed};
use crate::support::{CALM, Watch, get, key, put, put_request, revision};

const REPLICATING_CUT: &str = "move cut --yes --force --max-pause=20s --reverse-replication";

async fn cut(etcd_flags: &[&str]) -> (Cluster, Cluster) {
    let (etcd, quoin) = pair(as_etcd(Options::new(1).flags(etcd_flags)), 1).await;
    force(&quoin, Verb::Cut).await;
    (etcd, quoin)
}

#[tokio::test]
async fn the_backlog_outlasts_compactions_and_restarts_behind_one_fence() {
    let (mut etcd, mut quoin) = cut(&[]).await;
    let fence = ctl(&etcd, "alarm list").unwrap();
    for value in 0..70 {
        put(&quoin, 0, "k", &value.to_string()).await;
    }
    ctl(&quoin, "compaction 70 --physical").unwrap();
    ctl(&quoin, "defrag").unwrap();
    restart(&mut quoin, &[]).await;
    restart(&mut etcd, &[]).await;
    eventually(&quoin, "move status", "at the present rate of writes").await;
    eventually(&quoin, "move rehearse", "etcd lacks 70 revisions").await;
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
    assert_eq!(ctl(&etcd, "alarm list").unwrap(), fence);
    assert_eq!(revision(&etcd, 0).await, 6);
    force(&quoin, Verb::Back).await;
    assert_same(&etcd, &quoin).await;
}

#[tokio::test]
async fn an_etcd_that_allows_few_streams_takes_the_backlog_and_its_leases() {
    for limit in [2, 4] {
        let (etcd, quoin) = cut(&[&format!("--max-concurrent-streams={limit}")]).await;
        for index in 0..40 {
            put(&quoin, 0, &format!("k{index}"), "v").await;
        }
        for index in 0..5 {
            let leased = format!("put leased{index} v --lease={}", grant(&quoin, 600));
            ctl(&quoin, &leased).unwrap();
        }
        force(&quoin, Verb::Back).await;
        assert_same(&etcd, &quoin).await;
        let leases = ctl(&etcd, "lease list").unwrap();
        assert!(leases.starts_with("found 5 leases"), "{leases}");
    }
}

#[tokio::test]
async fn a_reader_that_was_left_on_etcd_is_reported() {
    let (etcd, quoin) = cut(&[]).await;
    force(&quoin, Verb::Finish).await;
    let reported = wait::until("the reader", moving::DEADLINE, async || {
        get(&etcd, 0, "kept").await;
        let status = ctl(&quoin, "move status")?;
        let is_named = status.contains(&format!("{}: new calls", etcd.url(0)));
        is_named.then_some(()).ok_or(status)
    });
    reported.await.unwrap();
}

#[tokio::test]
async fn a_large_revert_warns_and_leaves_the_window_open() {
    let (mut etcd, quoin) = cut(&["--max-txn-ops=40"]).await;
    let filled = fill(&quoin, "app/", 24).await;
    ctl(&quoin, "del --prefix app/").unwrap();
    let revert = format!("revert --prefix app/ --to={filled}");
    let asked = ctl(&quoin, &revert).unwrap_err();
    assert!(asked.contains("the way back to etcd is open"), "{asked}");
    ctl(&quoin, &format!("{revert} --yes")).unwrap();
    // These need smaller batches than etcd's defaults allow.
    for value in 0..40 {
        put(&quoin, 0, "k", &value.to_string()).await;
    }
    problem(&quoin, &format!("revision {} needs", filled + 2)).await;
    let stopped = ctl(&quoin, "move back --yes --force").unwrap_err();
    assert!(stopped.contains("etcd cannot take revision"), "{stopped}");
    eventually(&etcd, "alarm list", "CORRUPT").await;
    restart(&mut etcd, &["--max-request-bytes=5000000"]).await;
    eventually(&quoin, "move rehearse", "etcd lacks 41 revisions").await;
    force(&quoin, Verb::Back).await;
    assert_same(&etcd, &quoin).await;
}

#[tokio::test]
async fn a_revision_that_etcd_has_refused_stays_in_the_status_until_it_takes_it() {
    let (mut etcd, quoin) = cut(&["--max-request-bytes=100000"]).await;
    let large = "v".repeat(200_000);
    put(&quoin, 0, "large", &large).await;
    let stopped = ctl(&quoin, "move back --yes --force").unwrap_err();
    assert!(stopped.contains("etcd cannot take revision"), "{stopped}");
    problem(&quoin, "at the last replay").await;
    restart(&mut etcd, &["--max-request-bytes=5000000"]).await;
    force(&quoin, Verb::Back).await;
    assert_same(&etcd, &quoin).await;
}

#[tokio::test]
async fn a_large_deletion_warns_only_if_it_leaves_a_key_in_its_range() {
    let (_etcd, mut quoin) = cut(&[]).await;
    let mut kv = quoin.kv(0).unwrap();
    let mut deletions = Vec::new();
    for (lease, prefix) in [(1, "alone/"), (2, "mixed/")] {
        let request = LeaseGrantRequest {
            id: lease,
            ttl: 600,
        };
        let mut leases = LeaseClient::new(quoin.channel(0).unwrap());
        leases.lease_grant(request).await.unwrap();
        for number in 0..40 {
            let mut request = put_request(&format!("{prefix}{number:050000}"), "");
            request.lease = lease;
            kv.put(request).await.unwrap();
        }
        put(&quoin, 0, &format!("mixed/{:050000}-", 1), "").await;
        ctl(&quoin, &format!("lease revoke {lease}")).unwrap();
        deletions.push(put(&quoin, 0, "k", "").await - 1);
    }
    // A new leader surveys the backlog again, and clients can no longer read those revisions.
    ctl(&quoin, &format!("compaction {}", deletions[1] + 1)).unwrap();
    restart(&mut quoin, &[]).await;
    problem(&quoin, &format!("revision {} needs", deletions[1])).await;
    // The advice must cover the largest one.
    let filled = fill(&quoin, "app/", 48).await;
    ctl(&quoin, "del --prefix app/").unwrap();
    ctl(&quoin, &format!("revert --prefix app/ --to={filled} --yes")).unwrap();
    problem(&quoin, &format!("revision {} needs", filled + 2)).await;
}

#[tokio::test]
async fn the_fence_stays_beside_nospace_and_the_replay_does_not_fill_etcd() {
    let options = Options::new(1).flags(["--quota-backend-bytes=8000000"]);
    let (etcd, quoin) = pair(as_etcd(options), 1).await;
    ctl(&quoin, REPLICATING_CUT).unwrap();
    let alarm = async |action: AlarmAction| {
        let request = AlarmRequest {
            action: action.into(),
            member_id: 1,
            alarm: AlarmType::Nospace.into(),
        };
        let mut client = MaintenanceClient::new(etcd.channel(0).unwrap());
        client.alarm(request).await.unwrap();
    };
    alarm(AlarmAction::Activate).await;
    fill(&quoin, "large/", 100).await;
    problem(&quoin, "may have no room").await;
    let held = |log: &str| {
        let is_refusal = |it: &str| it.contains("does not advance") && it.contains("NOSPACE");
        log.lines().any(is_refusal)
    };
    let refused = wait::until_true("the refusal", moving::DEADLINE, || held(&quoin.logs()[0].1));
    refused.await.unwrap();
    assert!(ctl(&etcd, "alarm list").unwrap().contains("CORRUPT"));
    alarm(AlarmAction::Deactivate).await;
    problem(&quoin, "would fill etcd").await;
    assert_eq!(ctl(&etcd, "alarm list").unwrap(), "");
}

#[tokio::test]
async fn held_history_is_reported_and_then_given_up_before_the_quota() {
    let (_etcd, mut quoin) = cut(&[]).await;
    restart(&mut quoin, &["--quota-backend-bytes=10000000"]).await;
    fill(&quoin, "k", 40).await;
    let last = fill(&quoin, "k", 38).await;
    ctl(&quoin, &format!("compaction {last}")).unwrap();
    problem(&quoin, "of its quota or volume").await;
    assert_ne!(moving::status(&quoin, 0).await.unwrap().way_back_until, 0);
    fill(&quoin, "k", 15).await;
    problem(&quoin, "a compaction needed the space").await;
    ctl(&quoin, &format!("compaction {} --physical", last + 1)).unwrap();
    fill(&quoin, "k", 15).await;
}

#[tokio::test]
async fn a_full_cluster_is_told_what_stops_its_rollback_and_can_finish() {
    let (_etcd, quoin) = cut(&[]).await;
    let advice = "no alarm, `quoinctl move back`";
    assert!(!ctl(&quoin, "move status").unwrap().contains(advice));
    let request = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 1,
        alarm: AlarmType::Nospace.into(),
    };
    let mut client = MaintenanceClient::new(quoin.channel(0).unwrap());
    client.alarm(request).await.unwrap();
    eventually(&quoin, "move status", advice).await;
    ctl(&quoin, "move back --yes").unwrap_err();
    let line = format!("--endpoints={} move finish --yes", quoin.url(0));
    let (_, output, errors) = finish(&mut command(&line), "");
    assert!(output.contains("etcd is fenced"), "{output}");
    assert!(!errors.contains("Problem"), "{errors}");
}

#[tokio::test]
async fn only_other_clients_writes_are_listed_for_repeating() {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let lease = grant(&quoin, 600);
    ctl(&quoin, &format!("put lock held --lease={lease}")).unwrap();
    force(&quoin, Verb::Cut).await;
    put(&quoin, 0, "own", "1").await;
    quoin.kill_all().unwrap();
    let revoke = format!("lease revoke {lease}");
    for line in ["alarm disarm", &revoke, "put job 1", "put own 1", "del old"] {
        ctl(&etcd, line).unwrap();
    }
    quoin.start_all().unwrap();
    problem(&quoin, "at its revisions 9, 11;").await;
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
}

#[tokio::test]
async fn etcds_own_compaction_does_not_stop_a_rollback() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    ctl(&quoin, REPLICATING_CUT).unwrap();
    put(&quoin, 0, "kept", "3").await;
    let last = put(&quoin, 0, "kept", "4").await;
    let replicated = moving::wait_status(&quoin, "the replay", |it| it.lag_revisions == 0);
    replicated.await.unwrap();
    ctl(&etcd, &format!("compaction {last}")).unwrap();
    ctl(&quoin, "move back --yes --max-pause=20s").unwrap();
    assert_same(&etcd, &quoin).await;
}

#[tokio::test]
async fn a_comparison_covers_every_member_of_etcd() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(3)), 1).await;
    ctl(&quoin, "move rehearse --max-pause=20s").unwrap();
    etcd.kill(2).unwrap();
    eventually(&quoin, "move rehearse", "so its hash is unknown").await;
}

#[tokio::test]
async fn a_reused_lease_id_and_a_key_that_is_deleted_and_put_at_once_go_back() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let lock = async |ttl| {
        let request = LeaseGrantRequest { id: 7, ttl };
        quoin.lease(0).unwrap().lease_grant(request).await.unwrap();
        ctl(&quoin, "put a held --lease=7").unwrap();
    };
    lock(3600).await;
    force(&quoin, Verb::Cut).await;
    ctl(&quoin, "lease revoke 7").unwrap();
    lock(300).await;
    let from_key = Request::RequestDeleteRange(DeleteRangeRequest {
        key: "b".into(),
        range_end: "\0".into(),
        prev_kv: false,
    });
    let requests = [from_key, Request::RequestPut(put_request("kept", "again"))];
    let txn = TxnRequest {
        success: requests.map(|it| RequestOp { request: Some(it) }).into(),
        ..TxnRequest::default()
    };
    quoin.kv(0).unwrap().txn(txn).await.unwrap();
    force(&quoin, Verb::Back).await;
    assert_same(&etcd, &quoin).await;
    let lease = ctl(&etcd, "lease timetolive 7").unwrap();
    assert!(lease.contains("TTL(300s)"), "{lease}");
}

#[tokio::test]
async fn a_rollback_compares_hashes_although_clients_keep_compacting() {
    let (_etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    ctl(&quoin, REPLICATING_CUT).unwrap();
    let client = Client::new(Config::new(quoin.urls())).unwrap();
    let compact = async {
        loop {
            let revision = put(&quoin, 0, "k", "v").await;
            client.compact(revision, false).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(40)).await;
        }
    };
    tokio::select! {
        () = compact => {}
        reply = moving::act(&quoin, 0, moving::request(Verb::Rehearse)) => {
            let findings = moving::findings(&reply.unwrap());
            assert!(findings.contains("history are equal"), "{findings}");
        }
    }
}

#[tokio::test]
async fn reverse_replication_ends_on_time_after_a_refused_rollback() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    ctl(&quoin, &format!("{REPLICATING_CUT} --way-back=20s")).unwrap();
    let _client = Watch::open(&etcd, 0, key("k")).await;
    let refused = ctl(&quoin, "move back --yes").unwrap_err();
    assert!(refused.contains("no time limit"), "{refused}");
    assert!(
        refused.contains("until: `quoinctl move finish`"),
        "{refused}"
    );
    let fenced = moving::wait_status(&quoin, "the end", |it| !it.next.contains("no fence"));
    assert_ne!(fenced.await.unwrap().way_back_until, 0);
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_clock_that_jumps_ahead_does_not_close_the_window() {
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    let started = moving::start_follower(Options::new(1).interposed(), &etcd.urls()).await;
    let quoin = started.unwrap();
    ctl(&quoin, "move cut --yes --force --max-pause=20s").unwrap();
    eventually(&quoin, "move status", "at the present rate").await;
    quoin
        .control(0)
        .unwrap()
        .shift_clock(86_400_000_000_000)
        .unwrap();
    // The leader looks at the window each second, so several times before this lease ends.
    let lease = grant(&quoin, 4);
    eventually(&quoin, &format!("lease timetolive {lease}"), "expired").await;
    force(&quoin, Verb::Back).await;
}

/// An etcd, and three members that follow it and have run `command`.
async fn trio(command: &str) -> (Cluster, Cluster) {
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    let started = moving::start_follower(Options::new(3).interposed(), &etcd.urls()).await;
    let quoin = started.unwrap();
    ctl(&quoin, command).unwrap();
    (etcd, quoin)
}

/// Restarts two of the three members. The leader's clock is `days` ahead.
async fn restart_two(quoin: &mut Cluster, days: i64) {
    quoin.kill_all().unwrap();
    let control = quoin.control(0).unwrap();
    control.shift_clock(days * 86_400_000_000_000).unwrap();
    (0..2).for_each(|position| quoin.start_member(position).unwrap());
    let leads = wait::until("the wrong clock's term", wait::DEADLINE, async || {
        let client = |position| MaintenanceClient::new(quoin.channel(position).unwrap());
        let status = client(0).status(StatusRequest {}).await;
        let status = status.map_err(|it| it.to_string())?.into_inner();
        let target_id = status.header.unwrap().member_id;
        if status.leader == target_id {
            return Ok(());
        }
        let moved = client(1).move_leader(MoveLeaderRequest { target_id }).await;
        Err(format!("{moved:?}"))
    });
    leads.await.unwrap();
}

/// The same, and the third member follows late.
async fn restart_under_wrong_clock(quoin: &mut Cluster, days: i64) {
    restart_two(quoin, days).await;
    // The leader waits ten seconds for the third clock, and looks at the window each second.
    let lease = grant(quoin, 13);
    eventually(quoin, &format!("lease timetolive {lease}"), "expired").await;
    eventually(quoin, "move status", "beyond --way-back").await;
    quoin.start_member(2).unwrap();
}

#[tokio::test]
async fn a_wrong_clock_that_no_majority_outvotes_does_not_close_the_window() {
    let (_etcd, mut quoin) = trio("move cut --yes --force --max-pause=20s").await;
    eventually(&quoin, "move status", "at the present rate").await;
    restart_under_wrong_clock(&mut quoin, 1).await;
    eventually(&quoin, "move status", "at the present rate").await;
    force(&quoin, Verb::Back).await;
}

#[tokio::test]
async fn such_a_clock_does_not_end_reverse_replication_after_a_refused_rollback() {
    let (etcd, mut quoin) = trio(REPLICATING_CUT).await;
    let client = Watch::open(&etcd, 0, key("k")).await;
    ctl(&quoin, "move back --yes").unwrap_err();
    drop(client);
    restart_under_wrong_clock(&mut quoin, 1).await;
    ctl(&quoin, "put k replicated").unwrap();
    eventually(&etcd, "get k", "replicated").await;
}

#[tokio::test]
async fn a_cut_waits_until_a_majority_tells_which_clock_is_right() {
    let (_etcd, mut quoin) = trio("move status --wait").await;
    restart_two(&mut quoin, -1).await;
    for is_expected in [true, false] {
        let rehearsed = wait::until("the clocks' check", wait::DEADLINE, async || {
            let rehearsal = ctl(&quoin, "move rehearse");
            let is_met = match &rehearsal {
                Ok(_) => !is_expected,
                Err(said) => is_expected && said.contains("have no majority"),
            };
            is_met.then_some(()).ok_or(format!("{rehearsal:?}"))
        });
        rehearsed.await.unwrap();
        if is_expected {
            quoin.start_member(2).unwrap();
        }
    }
}

#[tokio::test]
async fn a_clock_that_was_behind_does_not_prolong_the_window() {
    let (_etcd, mut quoin) = trio(&format!("{REPLICATING_CUT} --way-back=25s")).await;
    restart_under_wrong_clock(&mut quoin, -1).await;
    quoin.control(0).unwrap().shift_clock(0).unwrap();
    let closed = moving::wait_status(&quoin, "the end", |it| it.way_back_until == 0);
    closed.await.unwrap();
}

#[tokio::test]
async fn two_clocks_that_differ_end_the_window_for_a_leader_that_is_behind() {
    let (_etcd, mut quoin) = trio(&format!("{REPLICATING_CUT} --way-back=15s")).await;
    restart_two(&mut quoin, -1).await;
    let control = quoin.control(2).unwrap();
    control.shift_clock(60_000_000_000).unwrap();
    quoin.start_member(2).unwrap();
    let closed = moving::wait_status(&quoin, "the end", |it| it.way_back_until == 0);
    closed.await.unwrap();
}

#[tokio::test]
async fn a_window_that_closes_without_a_fence_is_reported_until_etcd_has_one() {
    let (mut etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    ctl(&quoin, REPLICATING_CUT).unwrap();
    put(&quoin, 0, "k", "v").await;
    assert_same(&etcd, &quoin).await;
    etcd.kill_all().unwrap();
    put(&quoin, 0, "k", "later").await;
    restart(&mut quoin, &[]).await;
    problem(&quoin, "has not caught up").await;
    ctl(&quoin, "move finish --yes").unwrap();
    problem(&quoin, "has not confirmed its fence").await;
    restart(&mut quoin, &["--follow=", "--follow-user="]).await;
    problem(&quoin, "has not confirmed its fence").await;
    let standby = super::split_brain::standby_of(&quoin).await;
    eventually(&standby, "move rehearse", "Obstacle: the source reports").await;
    drop(standby);
    restart(&mut quoin, &[]).await;
    etcd.start_all().unwrap();
    let confirmed = moving::wait_status(&quoin, "the fence", |it| {
        !it.problem.contains("confirmed its fence")
    });
    confirmed.await.unwrap();
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
}

#[tokio::test]
async fn the_status_counts_the_bytes_for_which_etcd_has_no_room() {
    let (_etcd, quoin) = cut(&["--quota-backend-bytes=4000000"]).await;
    fill(&quoin, "large", 40).await;
    // 4,000,000 bytes of values, and less than 10,000 of keys and framing.
    problem(&quoin, "etcd may have no room for the 400").await;
}

#[tokio::test]
async fn a_gap_in_the_leaders_history_is_reported_and_leaves_the_window_open() {
    let (_etcd, quoin) = cut(&[]).await;
    let port = quoin.member(0).unwrap().client_port;
    let plant = "/debug/failpoints/mvcc-revision-counted-twice";
    http::send(port, "PUT", plant, "1*on").await.unwrap();
    for value in ["skips a revision", "follows"] {
        put(&quoin, 0, "key", value).await;
    }
    let is_reported = |it: &MoveStatusResponse| it.problem.contains("lacks a change");
    let status = moving::wait_status(&quoin, "the gap", is_reported).await;
    assert_ne!(status.unwrap().way_back_until, 0);
}

#[tokio::test]
async fn a_bump_of_the_revision_closes_the_window() {
    let (_etcd, mut quoin) = cut(&[]).await;
    let bump = "--force-new-cluster-bump-amount=1000000000";
    restart(&mut quoin, &["--force-new-cluster", bump]).await;
    let closed = moving::wait_status(&quoin, "the close", |it| it.way_back_until == 0);
    assert!(closed.await.unwrap().problem.contains("has closed"));
}

#[tokio::test]
async fn a_leader_with_other_keys_than_most_members_does_not_roll_back() {
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    let options = Options::new(3).flags([CALM[0], "--state-digest-interval=0"]);
    let mut quoin = moving::start_follower(options, &etcd.urls()).await.unwrap();
    force(&quoin, Verb::Cut).await;
    put(&quoin, 2, "key", "before").await;
    quoin.terminate(2).await.unwrap();
    crate::digest::plant(&quoin, 2, "wrong").await;
    quoin.start_member(2).unwrap();
    quoin.wait_ready().await.unwrap();
    put(&quoin, 0, "key", "after").await;
    let (leader, wrong_id) = (quoin.wait_leader().await, quoin.member_id(0, 2).await);
    let (url, wrong_id) = (quoin.url(leader.unwrap()), wrong_id.unwrap());
    succeed(&mut command(&format!(
        "--endpoints={url} move-leader {wrong_id:x}"
    )));
    let refused = ctl(&quoin, "move back --yes").unwrap_err();
    assert!(refused.contains("not that of most members"), "{refused}");
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
    crate::digest::wait_quarantined(&quoin, 2).await;
}

#[tokio::test]
async fn a_leader_that_has_not_yet_seen_the_fence_reports_that() {
    for has_window in [true, false] {
        let (mut etcd, mut quoin) = cut(&[]).await;
        if !has_window {
            force(&quoin, Verb::Finish).await;
        }
        quoin.kill_all().unwrap();
        etcd.process(0).unwrap().pause().unwrap();
        quoin.start_all().unwrap();
        quoin.wait_ready().await.unwrap();
        let port = quoin.member(0).unwrap().client_port;
        let has_problem = http::metric(port, "quoin_move_has_problem").await;
        assert_eq!(has_problem.unwrap(), 1.0);
        assert_ne!(moving::status(&quoin, 0).await.unwrap().problem, "");
        match has_window {
            true => etcd.process(0).unwrap().resume().unwrap(),
            false => etcd.kill_all().unwrap(),
        }
        let checked = moving::wait_status(&quoin, "the check", |it| it.problem.is_empty());
        checked.await.unwrap();
    }
}

#[tokio::test]
async fn an_etcd_that_refuses_the_handshake_does_not_count_as_stopped() {
    let (etcd, mut quoin) = cut(&[]).await;
    force(&quoin, Verb::Finish).await;
    let follow = format!("--follow={}", etcd.url(0).replace("http:", "https:"));
    restart(&mut quoin, &[&follow]).await;
    let reported = moving::wait_status(&quoin, "the refusal", |it| {
        assert_ne!(it.problem, "");
        it.problem.contains("cannot make a new connection")
    });
    reported.await.unwrap();
}
