//! The applier over stores in memory: what an entry does and what it announces.

#[path = "archive_tests.rs"]
mod archive;
#[path = "epochs_tests.rs"]
mod epochs;
#[path = "followed_tests.rs"]
mod followed;
#[path = "foreign_tests.rs"]
mod foreign;
#[path = "moving_tests.rs"]
mod moving;

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use quoin_base::{key_range::KeyRange, telemetry::metrics::Metrics};
use quoin_proto::{
    etcdserverpb::{
        AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, LeaseCheckpoint,
        LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        alarm_request::AlarmAction, request_op,
    },
    quoinpb::{
        DigestBegin, LeaseCheckpoints, LeaseExpiry, Quarantine, StateHashBegin, command::Request,
    },
};
use quoin_raft::{Committed, EntryPool, LogId, Payload, StateMachine};
use quoin_store::{
    backend::{Backend, Config, EngineKind, Identity, Unlogged},
    mvcc::{ChangesQuery, Store},
};
use tempfile::TempDir;

use super::*;
use crate::{
    agreement::{self, Agreement, Finding, Subject, Vote},
    auth::{self, AuthStore},
    lease::{self, Lessor},
    proposal::{
        Envelope,
        frame::{BatchId, FrameBuilder},
    },
};

/// A member that applies what the test says.
struct Bed {
    applier: Applier,
    store: Store,
    agreement: Agreement,
    lessor: Lessor,
    compaction: CompactionWatch,
    limit: PinLimit,
    index: u64,
    _directory: TempDir,
}

impl Bed {
    fn new() -> Self {
        Self::on(TempDir::new().unwrap(), EngineKind::Memory)
    }

    fn on(directory: TempDir, engine: EngineKind) -> Self {
        let identity = Identity {
            cluster_id: 1,
            member_id: 2,
        };
        let config = Config::new(directory.path(), engine, identity);
        let backend = Backend::open(config, Arc::new(Unlogged)).unwrap();
        let store = Store::open(backend.clone()).unwrap();
        let leases = lease::Config::new(Duration::from_secs(1));
        let state = State::open(backend, store, leases, AuthStore::default()).unwrap();
        let parts = Parts::new(&state, identity, Arc::new(Metrics::new(false).unwrap()));
        Self {
            store: state.store.clone(),
            agreement: state.agreement.clone(),
            lessor: state.lessor.clone(),
            compaction: parts.compaction.clone(),
            limit: PinLimit {
                backend: state.backend.clone(),
                alarms: state.alarms.clone(),
                quota_bytes: None,
                memory_bytes: u64::MAX,
            },
            applier: Applier::new(state, parts),
            index: 0,
            _directory: directory,
        }
    }

    fn apply_frame(
        &mut self,
        frame: Bytes,
        term: u64,
    ) -> Result<(), quoin_raft::StateMachineError> {
        self.index += 1;
        let log_id = LogId {
            index: self.index,
            term,
        };
        let payload = Payload::Normal(frame);
        let stages = quoin_raft::Stages::default();
        let mut entries = [Committed {
            log_id,
            payload,
            stages,
        }]
        .into_iter();
        self.applier.apply(&mut entries)
    }

    fn apply(&mut self, requests: Vec<Request>, term: u64) {
        self.apply_frame(frame(requests), term).unwrap();
    }
}

/// A batch of another member.
fn frame(requests: Vec<Request>) -> Bytes {
    frame_of(requests.into_iter().map(Envelope::internal))
}

fn frame_of(commands: impl IntoIterator<Item = Envelope>) -> Bytes {
    let pool = EntryPool::new(quoin_raft::Metrics::shared());
    let id = BatchId {
        origin: 1,
        number: 1,
    };
    let mut frame = FrameBuilder::new(&pool, id, 64);
    for command in commands {
        frame.push(&command, command.encoded_len());
    }
    frame.finish()
}

fn put(key: &'static str, lease: i64) -> Request {
    Request::Put(PutRequest {
        key: Bytes::from_static(key.as_bytes()),
        lease,
        ..Default::default()
    })
}

fn compact(revision: i64) -> Request {
    Request::Compaction(CompactionRequest {
        revision,
        physical: false,
    })
}

#[test]
fn a_compaction_is_announced_once_it_is_visible() {
    let mut bed = Bed::new();
    bed.apply(vec![put("a", 0), put("a", 0)], 1);
    bed.apply(vec![compact(2)], 1);
    assert_eq!(bed.store.compact_revision(), 2);
    assert_eq!(bed.compaction.scheduled(), 2);
    // The entry breaks off behind the compaction: nothing of it happened.
    let mut broken = frame(vec![compact(3), put("a", 0)]).to_vec();
    broken.truncate(broken.len() - 1);
    bed.apply_frame(broken.into(), 1).unwrap_err();
    assert_eq!(bed.store.compact_revision(), 2);
    assert_eq!(bed.compaction.scheduled(), 2);
}

#[tokio::test]
async fn a_compaction_step_that_takes_long_holds_up_no_task() {
    let mut bed = Bed::new();
    bed.apply(vec![put("a", 0), put("a", 0)], 1);
    bed.apply(vec![compact(3)], 1);
    let (reads, reading) = mpsc::channel();
    let (release, released) = mpsc::channel();
    let store = bed.store.clone();
    // The step waits for whoever reads the index.
    let reader = std::thread::spawn(move || {
        let range = KeyRange::all();
        let query = ChangesQuery {
            from: 3,
            to: 3,
            range: &range,
            wanted: &|_| {
                reads.send(()).unwrap();
                released.recv_timeout(Duration::from_secs(10)).is_ok()
            },
            revisions_max: 1,
            bytes_max: 1,
        };
        store.read().changes(&query).unwrap().revisions.len()
    });
    reading.recv().unwrap();
    let pace = Pace {
        keys_max: 10,
        pause: Duration::ZERO,
    };
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let (store, watch) = (bed.store.clone(), bed.compaction.clone());
    tokio::spawn(run_compactions(
        store,
        watch,
        pace,
        bed.limit.clone(),
        metrics,
    ));
    tokio::time::sleep(Duration::from_millis(50)).await;
    release.send(()).unwrap();
    assert_eq!(reader.join().unwrap(), 1);
    bed.compaction.finished(3).await;
}

/// etcd issue 15247: a leader that had been replaced went on revoking leases.
#[test]
fn a_lease_runs_out_by_the_word_of_the_leader_of_the_term_alone() {
    let mut bed = Bed::new();
    let grant = LeaseGrantRequest { id: 9, ttl: 100 };
    bed.apply(vec![Request::LeaseGrant(grant), put("a", 9)], 1);
    let expiry = Request::LeaseExpiry(LeaseExpiry { id: 9, term: 1 });
    let checkpoint = Request::LeaseCheckpoint(LeaseCheckpoints {
        checkpoints: vec![LeaseCheckpoint {
            id: 9,
            remaining_ttl: 40,
        }],
        term: 1,
    });
    // Proposed by the leader of term 1, forwarded to that of term 2.
    bed.apply(vec![expiry.clone(), checkpoint.clone()], 2);
    assert_eq!(bed.lessor.info(9).map(|lease| lease.remaining_ttl), Some(0));
    assert_eq!((bed.store.keys_count(), bed.store.revision()), (1, 2));
    bed.apply(vec![checkpoint], 1);
    assert_eq!(
        bed.lessor.info(9).map(|lease| lease.remaining_ttl),
        Some(40)
    );
    bed.apply(vec![expiry], 1);
    assert!(!bed.lessor.contains(9));
    assert_eq!((bed.store.keys_count(), bed.store.revision()), (0, 3));
}

#[tokio::test]
async fn the_end_of_a_lease_reads_no_records_from_the_disk() {
    let mut bed = Bed::new();
    let grant = LeaseGrantRequest { id: 9, ttl: 100 };
    bed.apply(vec![Request::LeaseGrant(grant), put("a", 9)], 1);
    // So much that the next checkpoint takes "a" out of memory.
    let large = PutRequest {
        key: Bytes::from_static(b"large"),
        value: vec![0; 1 << 20].into(),
        ..Default::default()
    };
    bed.apply(vec![Request::Put(large)], 1);
    bed.apply(vec![put("b", 0)], 1);
    bed.applier.checkpoint().await.unwrap();
    let store = bed.store.clone();
    let is_on_disk_alone = || {
        let read = store.read().in_memory().key_value(b"a", 2);
        read.is_err_and(|error| error.is_not_in_memory())
    };
    assert!(is_on_disk_alone());
    bed.apply(vec![Request::LeaseRevoke(LeaseRevokeRequest { id: 9 })], 1);
    assert_eq!(bed.store.keys_count(), 2);
    assert!(is_on_disk_alone());
}

#[test]
fn what_walks_over_very_many_keys_is_long() {
    let mut bed = Bed::new();
    let grants = [1, 2].map(|id| Request::LeaseGrant(LeaseGrantRequest { id, ttl: 100 }));
    bed.apply(grants.to_vec(), 1);
    let key = |number: i32| Bytes::from(format!("many/{number:05}"));
    let puts = (0..10_000).map(|number| {
        Request::Put(PutRequest {
            key: key(number),
            lease: 1,
            ..Default::default()
        })
    });
    bed.apply(puts.collect(), 1);
    let delete = |start: Bytes, end: &'static str| DeleteRangeRequest {
        key: start,
        range_end: Bytes::from_static(end.as_bytes()),
        ..Default::default()
    };
    let in_txn = |delete: DeleteRangeRequest| TxnRequest {
        failure: vec![RequestOp {
            request: Some(request_op::Request::RequestDeleteRange(delete)),
        }],
        ..Default::default()
    };
    let revoke = |id| Request::LeaseRevoke(LeaseRevokeRequest { id });
    let all = delete(key(0), "many0");
    let some = delete(key(9900), "many0");
    let is_long = |request: Request| {
        let log_id = LogId { index: 9, term: 1 };
        let payload = Payload::Normal(frame(vec![put("a", 0), request]));
        let stages = quoin_raft::Stages::default();
        bed.applier.is_long(&Committed {
            log_id,
            payload,
            stages,
        })
    };
    assert!(is_long(Request::DeleteRange(all.clone())));
    assert!(is_long(Request::Txn(in_txn(all))));
    assert!(is_long(revoke(1)));
    assert!(is_long(Request::LeaseExpiry(LeaseExpiry {
        id: 1,
        term: 1
    })));
    assert!(!is_long(Request::DeleteRange(some.clone())));
    assert!(!is_long(Request::Txn(in_txn(some))));
    assert!(!is_long(revoke(2)));
    assert!(!is_long(put("b", 0)));
}

#[test]
fn reads_that_walk_over_very_many_keys_are_long() {
    let mut bed = Bed::new();
    let key = |number: i32| Bytes::from(format!("many/{number:05}"));
    let puts = (0..16 * 1024).map(|number| {
        Request::Put(PutRequest {
            key: key(number),
            ..Default::default()
        })
    });
    bed.apply(puts.collect(), 1);
    let range = |start: Bytes, limit| RangeRequest {
        key: start,
        range_end: Bytes::from_static(b"many0"),
        limit,
        ..Default::default()
    };
    let operation = |range: RangeRequest| RequestOp {
        request: Some(request_op::Request::RequestRange(range)),
    };
    let in_txn = |ranges: &[RangeRequest]| TxnRequest {
        success: ranges.iter().cloned().map(operation).collect(),
        ..Default::default()
    };
    let (store, lessor) = (&bed.store, &bed.lessor);
    // A page costs its own size: the index counts the rest.
    assert!(!is_long_range(&range(key(0), 5), store));
    assert!(is_long_range(&range(key(0), 0), store));
    assert!(!is_long_range(&range(key(1), 0), store));
    let is_long = |ranges: &[RangeRequest]| is_long_txn(&in_txn(ranges), store, lessor);
    assert!(is_long(&[range(key(0), 0)]));
    assert!(!is_long(&[range(key(1), 0)]));
    // What counts is the sum.
    let half = range(key(8 * 1024), 0);
    assert!(!is_long(std::slice::from_ref(&half)));
    assert!(is_long(&[half.clone(), half]));
}

/// What the member says its digest is.
fn own(bed: &Bed) -> Option<(u64, Option<u64>, u128)> {
    let own = bed.agreement.own(2)?;
    Some((own.index, Some(own.base), own.value))
}

#[test]
fn members_that_apply_the_same_have_equal_digests_and_others_have_not() {
    let grant = Request::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 });
    let mut beds = [Bed::new(), Bed::new(), Bed::new()];
    for bed in &mut beds {
        bed.apply(vec![put("a", 0), grant.clone()], 1);
        bed.apply(vec![put("b", 0)], 1);
    }
    assert_eq!(own(&beds[0]), own(&beds[1]));
    assert_eq!(own(&beds[0]).map(|own| (own.0, own.1)), Some((2, Some(0))));
    beds[1].apply(vec![put("c", 0)], 1);
    beds[2].apply(vec![put("d", 0)], 1);
    assert_ne!(own(&beds[1]), own(&beds[2]));
    // All begin anew at the same entry: what was before is not in it.
    for bed in &mut beds[1..] {
        bed.apply(vec![put("e", 0), Request::DigestBegin(DigestBegin {})], 1);
        assert_eq!(own(bed), Some((4, Some(4), 0)));
        bed.apply(vec![], 1);
    }
    assert_eq!(own(&beds[1]), own(&beds[2]));
}

#[test]
fn digests_in_the_log_are_compared_and_change_nothing_but_the_place_in_it() {
    let mut bed = Bed::new();
    bed.apply(vec![put("a", 0)], 1);
    let vote = bed.agreement.own(9).unwrap();
    let other = Vote {
        value: 5,
        member_id: 8,
        ..vote
    };
    bed.apply_frame(frame_of([Envelope::vote(vote, Subject::Digest)]), 1)
        .unwrap();
    assert_eq!(bed.agreement.tally().equal_index, 1);
    bed.apply_frame(frame_of([Envelope::vote(other, Subject::Digest)]), 1)
        .unwrap();
    assert_eq!(bed.agreement.tally().differences_count, 1);
    assert_eq!(bed.store.revision(), 2);
    assert_eq!(own(&bed).map(|own| own.0), Some(3));
    // This member's digest is what the first one said: it has nothing to reproach
    // itself with, and says so.
    let voters = [2, 8, 9].into();
    let found = bed.agreement.review(2, &voters);
    let said = Vote {
        member_id: 2,
        ..vote
    };
    assert_eq!(found, vec![(Subject::Digest, Finding::Say(said))]);
}

#[test]
fn a_put_that_keeps_what_its_transaction_deletes_changes_nothing() {
    let mut bed = Bed::new();
    bed.apply(vec![put("k", 0)], 1);
    let delete = request_op::Request::RequestDeleteRange(DeleteRangeRequest {
        key: Bytes::from_static(b"a"),
        range_end: Bytes::from_static(b"\0"),
        ..Default::default()
    });
    let keep = request_op::Request::RequestPut(PutRequest {
        key: Bytes::from_static(b"k"),
        ignore_value: true,
        ..Default::default()
    });
    let txn = |operations: [&request_op::Request; 2]| {
        let operations = operations.map(|operation| RequestOp {
            request: Some(operation.clone()),
        });
        Request::Txn(TxnRequest {
            success: operations.into(),
            ..Default::default()
        })
    };
    bed.apply(vec![txn([&delete, &keep])], 1);
    assert_eq!(bed.store.revision(), 2, "refused as a whole");
    bed.apply(vec![txn([&keep, &delete])], 1);
    assert_eq!(bed.store.revision(), 3, "kept, then deleted");
}

#[test]
fn a_quarantine_of_another_member_stops_no_writes_and_an_alarm_does() {
    let mut bed = Bed::new();
    let quarantine = Quarantine {
        member_id: 9,
        index: 3,
    };
    bed.apply(vec![Request::Quarantine(quarantine), put("a", 0)], 1);
    assert_eq!(bed.store.revision(), 2);
    let corrupt = AlarmRequest {
        action: AlarmAction::Activate as i32,
        member_id: 9,
        alarm: AlarmType::Corrupt as i32,
    };
    bed.apply(vec![Request::Alarm(corrupt), put("a", 0)], 1);
    assert_eq!(bed.store.revision(), 2);
    bed.apply(vec![Request::Quarantine(quarantine), put("a", 0)], 1);
    assert_eq!(bed.store.revision(), 2, "the operator's alarm stays");
    let clear = AlarmRequest {
        action: AlarmAction::Deactivate as i32,
        ..corrupt
    };
    bed.apply(vec![Request::Alarm(clear), put("a", 0)], 1);
    assert_eq!(bed.store.revision(), 3);
}

#[test]
fn a_hash_is_of_everything_up_to_the_end_of_its_entry() {
    let mut beds = [Bed::new(), Bed::new()];
    let begin = || Request::StateHashBegin(StateHashBegin {});
    let hashes = beds.each_mut().map(|bed| {
        bed.apply(vec![put("a", 0)], 1);
        bed.apply(vec![put("b", 0), begin(), put("c", 0)], 1);
        let pinned = bed.agreement.take_pinned().unwrap();
        assert_eq!((pinned.index, pinned.view.revision()), (2, 4));
        // However late it is hashed.
        bed.apply(vec![put("d", 0)], 1);
        agreement::value_of(&pinned.view.hash_kv(0).unwrap())
    });
    assert_eq!(hashes[0], hashes[1]);
    let other = Vote {
        member_id: 9,
        index: 2,
        base: 0,
        value: 1,
        is_copy: false,
    };
    beds[0]
        .apply_frame(frame_of([Envelope::vote(other, Subject::Hash)]), 1)
        .unwrap();
    let voters = [2, 8, 9].into();
    assert_eq!(beds[0].agreement.review(2, &voters), vec![]);
    assert!(beds[0].agreement.hashed(2, 0, hashes[0]));
    let said = Vote {
        member_id: 2,
        value: hashes[0],
        ..other
    };
    let found = beds[0].agreement.review(2, &voters);
    assert_eq!(found, vec![(Subject::Hash, Finding::Say(said))]);
}

#[tokio::test]
async fn a_compaction_is_finished_when_it_is_done_and_not_when_later_ones_are() {
    let mut bed = Bed::new();
    bed.apply(vec![put("a", 0), put("a", 0), compact(3)], 1);
    // Under way when the next one is asked for, which waits for a view.
    bed.store.compaction_step(1);
    let view = bed.store.read();
    bed.apply(vec![put("c", 0), compact(4)], 1);
    let pace = Pace {
        keys_max: 100,
        pause: Duration::ZERO,
    };
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let (store, watch) = (bed.store.clone(), bed.compaction.clone());
    let running = run_compactions(store, watch, pace, bed.limit.clone(), metrics);
    let running = tokio::spawn(running);
    let first = bed.compaction.finished(3);
    tokio::time::timeout(Duration::from_secs(30), first)
        .await
        .unwrap();
    drop(view);
    running.abort();
}

#[test]
fn commands_behind_the_switch_in_one_entry_are_checked() {
    let mut bed = Bed::new();
    let grant = LeaseGrantRequest { id: 9, ttl: 100 };
    bed.apply(
        vec![Request::LeaseGrant(grant), put("a", 0), put("a", 0)],
        1,
    );
    let actions = auth::tests::set_up([auth::tests::write("a", "")]);
    // The revision begins at 1, and every action but the last increases it.
    let revision = actions.len() as u64;
    let [root, alice] = ["root", "alice"].map(|user| auth::Identity {
        user: user.into(),
        revision,
    });
    let enable = actions.into_iter().map(|it| Envelope::auth(None, it));
    let revoke = Request::LeaseRevoke(LeaseRevokeRequest { id: 9 });
    let entry = frame_of(enable.chain([
        Envelope::client(None, put("a", 0)),
        Envelope::internal(compact(2)),
        Envelope::client(None, compact(3)),
        Envelope::client(Some(&alice), compact(3)),
        Envelope::client(Some(&alice), put("a", 0)),
        // From here on, the lease has a key that alice may not write.
        Envelope::client(Some(&root), put("z", 9)),
        Envelope::client(Some(&alice), put("a", 9)),
        Envelope::client(Some(&alice), revoke),
    ]));
    assert_eq!(entry[0], 2, "older releases must refuse the frame");
    bed.apply_frame(entry, 1).unwrap();
    assert_eq!((bed.store.revision(), bed.store.compact_revision()), (5, 2));
    assert_eq!(bed.lessor.keys(9), ["z"]);
}

#[test]
fn an_entry_is_long_by_the_sum_of_its_walks_and_of_the_records_that_it_may_read() {
    let mut bed = Bed::new();
    let put = |number: usize| PutRequest {
        key: format!("k{number:03}").into(),
        ..PutRequest::default()
    };
    let puts = |count: usize, change: fn(&mut PutRequest)| -> Vec<Request> {
        let mut puts: Vec<_> = (0..count).map(put).collect();
        puts.iter_mut().for_each(change);
        puts.into_iter().map(Request::Put).collect()
    };
    let deletes = |count: usize| {
        let delete = DeleteRangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv: false,
        };
        vec![Request::DeleteRange(delete); count]
    };
    let judge = |bed: &Bed, requests| long::is_long(&frame(requests), &bed.store, &bed.lessor);
    // Keys that the same entry writes, and then keys of a small store.
    assert!(judge(&bed, [puts(500, |_| {}), deletes(20)].concat()));
    bed.apply(puts(500, |_| {}), 1);
    assert!(judge(&bed, deletes(20)));
    assert!(!judge(&bed, deletes(19)));

    assert!(!judge(&bed, puts(1000, |_| {})));
    assert!(judge(&bed, puts(10_000, |_| {})));
    assert!(judge(&bed, puts(200, |put| put.ignore_lease = true)));
    assert!(judge(&bed, puts(20, |put| put.ignore_value = true)));
    bed.lessor.grant(1, 100).unwrap();
    assert!(judge(&bed, puts(200, |_| {})));
    assert!(judge(&bed, deletes(1)));
    assert!(!judge(&bed, puts(100, |_| {})));
}
