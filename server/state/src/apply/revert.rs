//! A revert: gives the keys of a range their earlier values in one revision, or changes nothing.
//!
//! The command names two revisions, and every member derives the changes from its own history;
//! values from a backup travel in the command. A first pass checks every change, a second makes
//! them.

use std::{collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_failpoint::planted;
use quoin_proto::{etcdserverpb::PutRequest, mvccpb::KeyValue, quoinapipb::RevertRequest};
use quoin_store::mvcc::{Previous, ReadTransaction};

use super::{State, applier::EntryContext, kv};
use crate::{
    auth::{Caller, Mode},
    proposal::{ApplyError, Outcome, REVERT_BYTES_MAX, REVERT_KEYS_MAX, ReadList, Reply},
};

/// A key and its earlier pair, if it had one.
type Change = (Bytes, Option<KeyValue>);

pub(super) fn apply(
    state: &State,
    context: &mut EntryContext<'_>,
    caller: Caller<'_>,
    request: &RevertRequest,
) -> Reply {
    if !state.moving.takes_writes() {
        return Err(ApplyError::Moved);
    }
    let changes = checked_changes(state, context, caller, request)?;
    let (mut put, mut deleted, mut lease_gone) = (0, 0, 0);
    for (key, pair) in changes {
        let Some(pair) = pair else {
            context.tally.deletes += 1;
            let gone = (context.tx).delete_range(&KeyRange::One(key), Previous::Skip);
            deleted += gone.map_err(kv::refused)?.count;
            continue;
        };
        let is_lost = pair.lease != 0 && !state.lessor.contains(pair.lease);
        lease_gone += i64::from(is_lost);
        if is_lost && !request.without_lost_leases {
            continue;
        }
        let write = PutRequest {
            key,
            value: pair.value,
            lease: if is_lost { 0 } else { pair.lease },
            ..PutRequest::default()
        };
        put += 1;
        kv::put_one(context, &write, &mut ReadList::default())?;
    }
    Ok(Outcome::Revert {
        revision: context.end(&state.lessor),
        put,
        deleted,
        lease_gone,
    })
}

fn checked_changes(
    state: &State,
    context: &EntryContext<'_>,
    caller: Caller<'_>,
    request: &RevertRequest,
) -> Result<Vec<Change>, ApplyError> {
    if state.alarms.corrupt() {
        return Err(ApplyError::Corrupt);
    }
    if state.alarms.no_space() {
        return Err(ApplyError::NoSpace);
    }
    let auth = state.auth.is_enforced().then(|| state.auth.state());
    let next_key = |lease, from: &[u8]| state.lessor.first_key_from(lease, from);
    if let Some(auth) = &auth {
        auth.check_request(caller, request, next_key)?;
    }
    // Below the compact revision, members differ in the deletions that they still know of.
    let (seen, to) = (request.seen_revision, request.to_revision);
    if (if to == 0 { seen } else { to }) < context.tx.compact_revision() {
        return Err(ApplyError::Compacted);
    }
    // Both revisions are from before this entry, or the view refuses them on every member.
    let view = state.store.read();
    if seen > view.revision() {
        return Err(ApplyError::FutureRevision);
    }
    let (changes, mut leases) = (changes(&view, request)?, BTreeSet::new());
    for (key, pair) in &changes {
        let revision = context.tx.last_change(key);
        if revision > seen && !planted!("apply-revert-over-change") {
            let key = Bytes::copy_from_slice(key);
            return Err(ApplyError::Changed { key, revision });
        }
        if let (Some(auth), Some(pair)) = (&auth, pair)
            && pair.lease != 0
            && leases.insert(pair.lease)
        {
            auth.check_lease(caller, pair.lease, Mode::Write, next_key)?;
        }
    }
    Ok(changes)
}

/// Keys that were rewritten with the same value count towards the limits: they are read too.
fn changes(view: &ReadTransaction, request: &RevertRequest) -> Result<Vec<Change>, ApplyError> {
    let (mut changes, mut keys_count, mut bytes) = (Vec::new(), 0, 0);
    let mut is_within = true;
    let mut take = |(key, pair): Change, is_same: bool| {
        keys_count += 1;
        bytes += key.len() + pair.as_ref().map_or(0, |pair| pair.value.len());
        is_within = keys_count <= REVERT_KEYS_MAX && bytes <= REVERT_BYTES_MAX;
        if !is_same {
            changes.push((key, pair));
        }
        match is_within {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    if request.to_revision == 0 {
        let deletions = request.deletions.iter().map(|key| (key.clone(), None));
        let puts = (request.pairs.iter()).map(|pair| (pair.key.clone(), Some(pair.clone())));
        let _ = deletions.chain(puts).try_for_each(|it| take(it, false));
    } else {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let revisions = (request.to_revision, request.seen_revision);
        let walked = view.diff(&range, revisions, &mut |found| {
            let is_same = found.is_same();
            // A copy, so that a small pair does not keep its whole block in memory.
            let pair = found.before.map(|record| KeyValue {
                value: Bytes::copy_from_slice(record.value_bytes()),
                lease: record.lease(),
                ..KeyValue::default()
            });
            take((found.key, pair), is_same)
        });
        walked.map_err(kv::refused)?;
    }
    (is_within.then_some(changes)).ok_or(ApplyError::RevertTooLarge)
}
