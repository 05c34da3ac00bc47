//! Faults of one member's disk and clock, made between it and its libc: that each is
//! felt by a real process, and what the process makes of it.

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};
use quoin_tests::{
    cluster::{Cluster, Options},
    interpose::{Control, Felt, SyncFailure},
    wait,
};
use tokio::time::timeout;

use crate::support::{get, local, put, put_request, revision};

/// How long a call is given that is not to be answered.
const NO_ANSWER: Duration = Duration::from_millis(500);

/// One member that feels faults, on an engine.
async fn member(engine: &str) -> Cluster {
    let flags = [format!("--backend-engine={engine}")];
    let mut cluster = Cluster::start(Options::new(1).interposed().flags(flags))
        .await
        .unwrap();
    wait_attached(&mut cluster).await;
    cluster
}

async fn wait_attached(cluster: &mut Cluster) {
    let id = cluster.process(0).unwrap().id();
    let control = cluster.control(0).unwrap();
    control.wait_attached(id).await.unwrap();
}

fn felt(cluster: &Cluster) -> Felt {
    cluster.control(0).unwrap().felt().unwrap()
}

fn control(cluster: &Cluster) -> &Control {
    cluster.control(0).unwrap()
}

/// Waits until the member has ended by itself; returns its output.
async fn ended(cluster: &mut Cluster) -> String {
    let process = cluster.process(0).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    let output = process.output();
    assert!(
        status.code().is_some_and(|code| code != 0),
        "{status}: {output}"
    );
    assert!(!process.has_panicked(), "{output}");
    cluster.kill(0).unwrap();
    output
}

async fn restart(cluster: &mut Cluster) {
    control(cluster).heal().unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
}

#[tokio::test]
async fn a_sync_that_fails_once_stops_the_member_and_loses_nothing() {
    let mut cluster = member("sled").await;
    put(&cluster, 0, "a", "1").await;
    control(&cluster).fail_syncs(SyncFailure::Once).unwrap();
    let put = cluster.kv(0).unwrap().put(put_request("b", "1")).await;
    assert!(put.is_err(), "{put:?}");
    let output = ended(&mut cluster).await;
    assert_eq!(felt(&cluster).syncs_failed_count, 1, "{output}");
    assert!(output.contains("Input/output error"), "{output}");
    restart(&mut cluster).await;
    assert_eq!(get(&cluster, 0, "a").await, Some("1".to_owned()));
}

#[tokio::test]
async fn a_disk_that_cannot_sync_is_refused_at_every_start() {
    let mut cluster = member("redb").await;
    put(&cluster, 0, "a", "1").await;
    control(&cluster).fail_syncs(SyncFailure::Always).unwrap();
    let put = cluster.kv(0).unwrap().put(put_request("b", "1")).await;
    assert!(put.is_err(), "{put:?}");
    for _ in 0..2 {
        let output = ended(&mut cluster).await;
        assert!(output.contains("Input/output error"), "{output}");
        cluster.start_all().unwrap();
    }
    ended(&mut cluster).await;
    restart(&mut cluster).await;
    assert_eq!(get(&cluster, 0, "a").await, Some("1".to_owned()));
}

#[tokio::test]
async fn a_full_disk_ends_the_member_by_name_and_it_goes_on_when_there_is_room() {
    for engine in ["sled", "redb"] {
        let mut cluster = member(engine).await;
        // As much as there is room for in the log; the checkpoint needs room at once.
        let mut count = 0;
        control(&cluster).limit_space(Some(0)).unwrap();
        while count < PUTS_MAX {
            let key = format!("full/{count:04}");
            let put = cluster.kv(0).unwrap().put(put_request(&key, "1")).await;
            if put.is_err() {
                break;
            }
            count += 1;
            if cluster.process(0).unwrap().ended().is_some() {
                break;
            }
        }
        let output = ended(&mut cluster).await;
        assert!(output.contains("make room on this volume"), "{output}");
        assert!(felt(&cluster).writes_refused_count > 0, "{output}");
        restart(&mut cluster).await;
        let found = local(&cluster, 0, "full/").await;
        assert!(
            found.len() >= count,
            "{engine}: {count} acknowledged, {}",
            found.len()
        );
        put(&cluster, 0, "after", "1").await;
    }
}

#[tokio::test]
async fn a_slow_disk_makes_puts_slow() {
    let cluster = member("redb").await;
    let delay = Duration::from_millis(300);
    control(&cluster).delay_syncs(delay).unwrap();
    let started = Instant::now();
    put(&cluster, 0, "a", "1").await;
    assert!(started.elapsed() >= delay, "{:?}", started.elapsed());
    assert!(felt(&cluster).syncs_delayed_count > 0);
}

#[tokio::test]
async fn a_hung_disk_answers_nobody_until_it_goes_on() {
    let cluster = member("sled").await;
    control(&cluster).hang_syncs(true).unwrap();
    let mut client = cluster.kv(0).unwrap();
    let mut put = tokio::spawn(async move { client.put(put_request("a", "1")).await });
    wait::until_true("a sync to hang", wait::DEADLINE, || {
        felt(&cluster).syncs_hanging_count > 0
    })
    .await
    .unwrap();
    assert!(
        timeout(NO_ANSWER, &mut put).await.is_err(),
        "a put was answered"
    );
    control(&cluster).hang_syncs(false).unwrap();
    put.await.unwrap().unwrap();
    assert_eq!(felt(&cluster).syncs_hanging_count, 0);
}

#[tokio::test]
async fn a_wall_clock_that_is_off_moves_log_lines_and_nothing_else() {
    let mut cluster = member("sled").await;
    let year = |line: &str| {
        line.split_once(r#""ts":""#)?
            .1
            .get(..4)?
            .parse::<i32>()
            .ok()
    };
    let first = cluster.process(0).unwrap().output();
    let first = first.lines().find_map(year).unwrap();
    let term = cluster.status(0).await.unwrap().raft_term;
    control(&cluster).shift_clock(40 * YEAR_NS).unwrap();
    put(&cluster, 0, "a", "1").await;
    let request = quoin_proto::etcdserverpb::CompactionRequest {
        revision: revision(&cluster, 0).await,
        physical: true,
    };
    cluster.kv(0).unwrap().compact(request).await.unwrap();
    let process = cluster.process(0).unwrap();
    let line = process
        .wait_output("finished scheduled compaction", wait::DEADLINE)
        .await
        .unwrap();
    assert!(
        (39..=41).contains(&(year(&line).unwrap() - first)),
        "{line}"
    );
    assert!(felt(&cluster).times_shifted_count > 0);
    assert_eq!(cluster.status(0).await.unwrap().raft_term, term);
}

#[tokio::test]
async fn a_member_is_killed_behind_the_call_that_was_asked_for() {
    let mut cluster = member("redb").await;
    put(&cluster, 0, "a", "1").await;
    let before = felt(&cluster).calls_count;
    control(&cluster).kill_after(7).unwrap();
    for count in 0..PUTS_MAX {
        let key = format!("b/{count}");
        let put = cluster.kv(0).unwrap().put(put_request(&key, "1")).await;
        if put.is_err() {
            break;
        }
    }
    let process = cluster.process(0).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    assert_eq!(status.code(), None, "{status}");
    // Another thread may have been in a call of its own.
    let calls_count = felt(&cluster).calls_count - before;
    assert!((7..=9).contains(&calls_count), "{calls_count}");
    cluster.kill(0).unwrap();
    restart(&mut cluster).await;
    assert_eq!(get(&cluster, 0, "a").await, Some("1".to_owned()));
}

#[tokio::test]
async fn members_elect_and_renew_leases_while_every_sync_takes_most_of_an_election_timeout() {
    let mut cluster = Cluster::start(Options::new(3).interposed()).await.unwrap();
    let old = cluster.wait_leader().await.unwrap();
    let survivor = (old + 1) % 3;
    let mut lease = cluster.lease(survivor).unwrap();
    let grant = LeaseGrantRequest { id: 7, ttl: 600 };
    lease.lease_grant(grant).await.unwrap();
    for member in 0..3 {
        let control = cluster.control(member).unwrap();
        control.delay_syncs(Duration::from_millis(600)).unwrap();
    }
    cluster.kill(old).unwrap();
    assert_ne!(cluster.wait_leader().await.unwrap(), old);
    put(&cluster, survivor, "a", "1").await;
    let renewals = tokio_stream::iter([LeaseKeepAliveRequest { id: 7 }; 3]);
    let mut renewed = lease.lease_keep_alive(renewals).await.unwrap().into_inner();
    for _ in 0..3 {
        assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 600);
    }
}

/// More puts than it takes to need the disk for something else.
const PUTS_MAX: usize = 2000;
/// Nanoseconds of a year.
const YEAR_NS: i64 = 31_557_600_000_000_000;

#[tokio::test]
async fn whichever_sync_of_a_start_fails_stops_the_member() {
    let options = Options::new(1).interposed().encrypted();
    let mut cluster = Cluster::start(options).await.unwrap();
    put(&cluster, 0, "a", "1").await;
    for count in 0.. {
        cluster.kill_all().unwrap();
        let failure = SyncFailure::After(count);
        control(&cluster).fail_syncs(failure).unwrap();
        cluster.start_all().unwrap();
        let is_ready = cluster.wait_ready().await.is_ok();
        if felt(&cluster).syncs_failed_count == count {
            assert!(is_ready && count > 4, "{count}: {:?}", cluster.logs());
            break;
        }
        ended(&mut cluster).await;
    }
    cluster.kill_all().unwrap();
    restart(&mut cluster).await;
    assert_eq!(get(&cluster, 0, "a").await.unwrap(), "1");
}
