//! Tests of the calls to the leader.

use quoin_raft::EntryPool;

use super::*;
use quoin_state::{
    lease::Config,
    proposal::{
        Applied, Envelope, LeaderView, Limits, Outcome, Passage, Registry,
        frame::{FrameError, FrameReader},
    },
};
use quoin_store::backend::Digest;

const LED: Leadership = Leadership {
    leader: Some(1),
    term: 5,
    is_leader: true,
};

type Proposed = Arc<parking_lot::Mutex<Vec<Envelope>>>;

/// A leader with a lease of 100 s, which has applied entry 1 of `committed`.
/// Leadership is `after` once the quorum has answered. Gives what is proposed.
fn leader(after: Leadership, committed: u64) -> (LeaderCalls, Proposed) {
    let lessor = Lessor::new(Config::new(Duration::from_secs(1)));
    lessor.grant(1, 100).unwrap();
    lessor.promote(LED.term, Instant::now(), Duration::ZERO);
    let (leadership, now) = watch::channel(LED);
    let leadership = Arc::new(leadership);
    let read_index = Arc::new(
        move |_readers| -> std::pin::Pin<Box<dyn Future<Output = _> + Send>> {
            leadership.send_replace(after);
            Box::pin(std::future::ready(Ok(quoin_raft::LogId {
                term: 1,
                index: committed,
            })))
        },
    );
    let gate = ReadGate::new(read_index, Applied::new(1, 1));
    let registry = Registry::new(1, 1, Duration::MAX);
    let proposed = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let (log, completing) = (Arc::clone(&proposed), registry.clone());
    let propose = Arc::new(
        move |frame| -> std::pin::Pin<Box<dyn Future<Output = _> + Send>> {
            let reader = FrameReader::open(frame).unwrap();
            let id = reader.id();
            let commands: Result<Vec<_>, FrameError> = reader.collect();
            log.lock().extend(commands.unwrap());
            let passage = Passage::begin(quoin_raft::Stages::default());
            completing.complete(id, vec![Ok(Outcome::Done)], passage);
            Box::pin(std::future::ready(Ok(())))
        },
    );
    let limits = Limits {
        request_bytes_max: 1 << 20,
        timeout: Duration::from_secs(30),
        election_timeout: Duration::from_secs(1),
    };
    let pool = EntryPool::new(quoin_raft::Metrics::shared());
    let view = LeaderView {
        leader: LED.leader,
        ..LeaderView::default()
    };
    let view = watch::channel(view).1;
    let (proposer, task) = Proposer::new(registry.clone(), pool, propose, view, limits);
    tokio::spawn(task);
    tokio::spawn(registry.fan_out());
    let calls = LeaderCalls {
        lessor,
        reconfigurer: None,
        agreement: Agreement::new(0, Digest::default()),
        quarantine: Quarantine::open(std::path::Path::new("none")).unwrap(),
        metrics: Arc::new(Metrics::new(false).unwrap()),
        leadership_gate: gate.of_leadership(),
        gate,
        leadership: now,
        proposer,
        moving: Moving::default(),
    };
    (calls, proposed)
}

fn keep_alive() -> Bytes {
    LeaderCall::KeepAlive(LeaseKeepAliveRequest { id: 1 }).encode()
}

#[tokio::test]
async fn only_who_leads_all_along_renews() {
    let (calls, proposed) = leader(LED, 1);
    let reply = calls.answer(keep_alive()).await.unwrap();
    assert_eq!(LeaseKeepAliveResponse::decode(reply).unwrap().ttl, 100);
    assert!(proposed.lock().is_empty(), "renewal stays off the log");
    let deposed = Leadership {
        leader: Some(2),
        term: 6,
        is_leader: false,
    };
    let led_again = Leadership { term: 7, ..LED };
    for after in [deposed, led_again] {
        let (calls, _) = leader(after, 1);
        let refused = calls.answer(keep_alive()).await.unwrap_err();
        assert_eq!(refused, NOT_PRIMARY);
    }
}

#[tokio::test]
async fn renewing_a_lease_with_a_checkpoint_clears_it_through_the_log() {
    let (calls, proposed) = leader(LED, 1);
    calls.lessor.checkpoint(1, 40).unwrap();
    calls.answer(keep_alive()).await.unwrap();
    let cleared = LeaseCheckpoint {
        id: 1,
        remaining_ttl: 0,
    };
    let expected = LeaseCheckpoints {
        checkpoints: vec![cleared],
        term: 5,
    };
    let expected = Some(Request::LeaseCheckpoint(expected));
    let proposed: Vec<_> = proposed.lock().drain(..).map(|c| c.request).collect();
    assert_eq!(proposed, vec![expected]);
}

#[tokio::test]
async fn a_checkpoint_is_cleared_behind_those_on_their_way() {
    let (calls, proposed) = leader(LED, 1);
    calls.lessor.checkpoint(1, 40).unwrap();
    let turn = calls.lessor.checkpoint_turn().write().await;
    let mut renewal = pin!(calls.answer(keep_alive()));
    let early = timeout(Duration::from_millis(50), renewal.as_mut()).await;
    assert!(early.is_err() && proposed.lock().is_empty());
    drop(turn);
    renewal.await.unwrap();
    assert_eq!(proposed.lock().len(), 1);
}

/// A delete of a million keys, for one.
#[tokio::test(start_paused = true)]
async fn an_entry_that_takes_long_to_apply_keeps_no_renewal_waiting() {
    let (calls, _) = leader(LED, 2);
    let begun = tokio::time::Instant::now();
    // One after another, as a client with many leases sends them.
    for _ in 0..100 {
        let reply = calls.answer(keep_alive()).await.unwrap();
        assert_eq!(LeaseKeepAliveResponse::decode(reply).unwrap().ttl, 100);
    }
    assert!(begun.elapsed() < 3 * APPLY_PATIENCE);
    // Perhaps it is being granted.
    let unknown = LeaderCall::KeepAlive(LeaseKeepAliveRequest { id: 2 });
    let refused = calls.answer(unknown.encode()).await.unwrap_err();
    assert_eq!(refused, NOT_PRIMARY);
}

#[test]
fn calls_read_back_as_written() {
    let keep_alive = LeaderCall::KeepAlive(LeaseKeepAliveRequest { id: -7 });
    let time_to_live = LeaderCall::TimeToLive(LeaseTimeToLiveRequest { id: 9, keys: true });
    for call in [
        keep_alive,
        time_to_live,
        LeaderCall::Digests,
        LeaderCall::Hash(7),
    ] {
        assert_eq!(LeaderCall::decode(call.encode()), Ok(call));
    }
    assert!(LeaderCall::decode(Bytes::new()).is_err());
    assert!(LeaderCall::decode(Bytes::from_static(b"\x09abc")).is_err());
}
