//! A revert: gives the keys of a range their earlier values in one revision, or changes nothing.
//!
//! The command names two revisions, and every member derives the changes from its own history;
//! values from a backup travel in the command. A first pass checks every change, a second makes
//! them.

use std::{collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use quoin_failpoint::planted;
use quoin_proto::{etcdserverpb::PutRequest, mvccpb::KeyValue, quoinapipb::RevertRequest};

use super::{State, applier::EntryContext, kv};
use crate::{
    auth::{Caller, Mode},
    base::key_range::KeyRange,
    mvcc::{Previous, ReadTransaction},
    proposal::{ApplyError, Outcome, REVERT_BYTES_MAX, REVERT_KEYS_MAX, ReadList, Reply},
};

/// Takes a key and its earlier pair, if it had one.
type Visit<'a> = &'a mut dyn FnMut(&Bytes, Option<&KeyValue>) -> Result<(), ApplyError>;

pub(super) fn apply(
    state: &State,
    context: &mut EntryContext<'_>,
    caller: Caller<'_>,
    request: &RevertRequest,
) -> Reply {
    // Both revisions are from before this entry, or the view refuses them on every member.
    let view = state.store.read();
    check(state, context, &view, caller, request)?;
    let (mut put, mut deleted, mut lease_gone) = (0, 0, 0);
    for_each_change(&view, request, &mut |key, pair| {
        let Some(pair) = pair else {
            context.tally.deletes += 1;
            let gone = (context.tx).delete_range(&KeyRange::One(key.clone()), Previous::Skip);
            deleted += gone.map_err(kv::refused)?.count;
            return Ok(());
        };
        let is_lost = pair.lease != 0 && !state.lessor.contains(pair.lease);
        lease_gone += i64::from(is_lost);
        if is_lost && !request.without_lost_leases {
            return Ok(());
        }
        let write = PutRequest {
            key: key.clone(),
            value: pair.value.clone(),
            lease: if is_lost { 0 } else { pair.lease },
            ..PutRequest::default()
        };
        put += 1;
        kv::put_one(context, &write, &mut ReadList::default()).map(drop)
    })?;
    Ok(Outcome::Revert {
        revision: context.end(&state.lessor),
        put,
        deleted,
        lease_gone,
    })
}

fn check(
    state: &State,
    context: &EntryContext<'_>,
    view: &ReadTransaction,
    caller: Caller<'_>,
    request: &RevertRequest,
) -> Result<(), ApplyError> {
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
    if seen > view.revision() {
        return Err(ApplyError::FutureRevision);
    }
    let (mut keys_count, mut bytes, mut leases) = (0, 0, BTreeSet::new());
    for_each_change(view, request, &mut |key, pair| {
        keys_count += 1;
        bytes += key.len() + pair.map_or(0, |pair| pair.value.len());
        if keys_count > REVERT_KEYS_MAX || bytes > REVERT_BYTES_MAX {
            return Err(ApplyError::RevertTooLarge);
        }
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
        Ok(())
    })
}

fn for_each_change(
    view: &ReadTransaction,
    request: &RevertRequest,
    visit: Visit<'_>,
) -> Result<(), ApplyError> {
    if request.to_revision == 0 {
        (request.deletions.iter()).try_for_each(|key| visit(key, None))?;
        return (request.pairs.iter()).try_for_each(|pair| visit(&pair.key, Some(pair)));
    }
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let mut result = Ok(());
    let revisions = (request.to_revision, request.seen_revision);
    let walked = view.diff(&range, revisions, &mut |difference| {
        let pair = difference.before.map(|record| record.to_pair());
        result = visit(&difference.key, pair.as_ref());
        match result {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    });
    walked.map_err(kv::refused).and(result)
}
