//! What an API server of Kubernetes asks of its store: objects that are created,
//! updated and deleted on condition of their resource version, which is the
//! modification revision; and a compaction every few seconds by whoever leads, as a key
//! with a version as its clock decides.

use std::time::Duration;

use quoin_proto::etcdserverpb::{
    CompactionRequest, Compare, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};
use rand::RngExt;
use tokio::time::sleep;

use super::super::{
    client::{Caller, kv},
    recorder::{Asked, Condition},
};
use crate::checker::operation::{Key, Pair, Value};

/// Objects.
pub(super) const OBJECTS_COUNT: Key = 40;

/// Between two compactions. Five minutes in truth.
const COMPACTION: Duration = Duration::from_secs(2);

/// Tries of an update.
const TRIES: usize = 3;

/// Changes objects until the round ends.
pub(super) async fn run(mut caller: Caller) {
    while !caller.is_over() {
        let key = caller.random.random_range(0..OBJECTS_COUNT);
        match caller.random.random_range(0..100) {
            0..15 => {
                let read = Asked {
                    reads: vec![key],
                    ..Asked::default()
                };
                caller.transact(read).await;
            }
            15..25 => guaranteed_update(&mut caller, key, true).await,
            _ => guaranteed_update(&mut caller, key, false).await,
        }
        caller.pause().await;
    }
}

/// Changes an object as it was last seen; who is told that it has changed meanwhile
/// tries again with what is there.
async fn guaranteed_update(caller: &mut Caller, key: Key, is_deletion: bool) {
    for _ in 0..TRIES {
        let seen = caller.known.get(&key).copied().flatten();
        let asked = Asked {
            reads: vec![key],
            conditions: vec![unchanged(key, seen)],
            changes: vec![(key, (!is_deletion).then(|| object(caller)))],
            ..Asked::default()
        };
        match caller.transact(asked).await {
            Some(answer) if !answer.succeeded => {}
            _ => return,
        }
    }
}

fn unchanged(key: Key, seen: Option<Pair>) -> Condition {
    Condition {
        key,
        mod_revision: seen.map_or(0, |pair| pair.mod_revision),
        value: None,
    }
}

fn object(caller: &mut Caller) -> Value {
    let length = caller.random.random_range(100..900);
    let recorder = &caller.shared.recorder;
    recorder.new_value_with(|value| format!("{value:.>length$}"))
}

/// Compacts every few seconds, if no other compactor was there first.
pub(super) async fn compact(mut caller: Caller) {
    let clock = caller.shared.wire.other("compaction", "compact_rev_key");
    let (mut time, mut revision) = (0, 0);
    while !caller.is_over() {
        sleep(COMPACTION).await;
        let request = tick(&clock, time, revision);
        let ask = async move |channel| kv(channel).txn(request).await;
        let Ok(reply) = caller.call("tick", ask).await.reply else {
            continue;
        };
        let now = reply.header.as_ref().map_or(0, |header| header.revision);
        if !reply.succeeded {
            // Somebody else did it; its clock counts from now on.
            let found = reply
                .responses
                .first()
                .and_then(|one| one.response.as_ref());
            if let Some(Response::ResponseRange(range)) = found {
                time = range.kvs.first().map_or(0, |stored| stored.version);
            }
            revision = now;
            continue;
        }
        time += 1;
        // What was current one interval ago, and was told to all watches.
        let at = revision.min(caller.shared.told.by_all());
        revision = now;
        if at > 0 {
            let request = CompactionRequest {
                revision: at,
                physical: false,
            };
            let ask = async move |channel| kv(channel).compact(request).await;
            caller.call("compact", ask).await;
        }
    }
}

/// Moves the clock from `time` on, or says what it is.
fn tick(clock: &str, time: i64, revision: i64) -> TxnRequest {
    let wrap = |request| {
        vec![RequestOp {
            request: Some(request),
        }]
    };
    TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: clock.to_owned().into(),
            target_union: Some(TargetUnion::Version(time)),
            ..Compare::default()
        }],
        success: wrap(Request::RequestPut(PutRequest {
            key: clock.to_owned().into(),
            value: revision.to_string().into(),
            ..PutRequest::default()
        })),
        failure: wrap(Request::RequestRange(RangeRequest {
            key: clock.to_owned().into(),
            ..RangeRequest::default()
        })),
    }
}
