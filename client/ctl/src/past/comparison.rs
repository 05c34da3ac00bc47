//! Compares a range of keys with its past, for diff and revert.

use std::collections::HashSet;
use std::path::Path;

use bytes::Bytes;
use quoin_base::error_chain::error_chain;
use quoin_base::key_range::KeyRange;
use quoin_client::proto::etcdserverpb::{LeaseLeasesRequest, RangeRequest};
use quoin_client::proto::quoinapipb::{Change, DiffRequest};
use quoin_client::{Client, Get, KeyValue, ServerErrorKind};

use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::past::archive::{ArchivedPast, Pairs, State};
use crate::past::moment::Moment;
use crate::past::namespace::Namespace;
use crate::progress::Progress;

/// Pairs of the cluster that are read at once for a comparison with a backup.
const PAGE_PAIRS: i64 = 500;

/// What differs in a range between the past and a later revision.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// In key order.
    pub(crate) changes: Vec<Change>,
    /// 0 for a backup.
    pub(crate) from_revision: i64,
    pub(crate) to_revision: i64,
    /// The past is from a backup or an archive, so `from_revision` means nothing to the cluster.
    pub(crate) is_saved: bool,
}

/// Compares `past` with `later` or else the present, in the range of `request` and `--namespace`.
pub(crate) async fn compare(
    flags: Flags<'_>,
    client: &Client,
    past: &Moment,
    later: Option<&Moment>,
    request: DiffRequest,
) -> Result<Comparison, Failure> {
    let namespace = Namespace::of(flags)?;
    let is_wanted = |change: &Change| namespace.iter().all(|it| it.contains(&key_of(change)));
    let archive = ArchivedPast::open(flags, client, request.key.clone()).await?;
    let state = async |moment: &Moment, is_later_end: bool| match (moment, &archive) {
        (Moment::Archived(target), Some(archive)) => {
            let range = KeyRange::new(request.key.clone(), request.range_end.clone());
            archive.state(client, *target, range, is_later_end).await
        }
        (Moment::Backup(path), _) if !is_later_end => read_backup(flags, path, &request),
        _ => moment
            .revision(client)
            .await
            .map(State::Cluster)
            .map_err(advised),
    };
    let after = match later {
        Some(later) => state(later, true).await?,
        None => State::Cluster(0),
    };
    let before = state(past, false).await?;
    let _progress = Progress::start("comparing");
    let is_saved = matches!(before, State::Saved(..));
    let (mut changes, from_revision, to_revision) = match (before, after) {
        (State::Cluster(from_revision), State::Cluster(to_revision)) => {
            let request = DiffRequest {
                from_revision,
                to_revision,
                ..request
            };
            return compare_revisions(client, request, is_wanted)
                .await
                .map_err(advised);
        }
        (State::Saved(saved, from), State::Cluster(to)) => {
            let (changes, to) = compare_with_cluster(client, saved, to, request).await?;
            (changes, from, to)
        }
        (State::Cluster(from), State::Saved(saved, to)) => {
            let (changes, from) = compare_with_cluster(client, saved, from, request).await?;
            let reversed = changes.into_iter().map(|it| change(it.after, it.before));
            (reversed.collect(), from, to)
        }
        (State::Saved(mut saved, from), State::Saved(later, to)) => {
            let mut changes = Vec::from_iter(
                later
                    .into_values()
                    .filter_map(|it| take_change(&mut saved, it)),
            );
            changes.extend(deletions(saved));
            (changes, from, to)
        }
    };
    changes.retain(is_wanted);
    changes.sort_by_key(key_of);
    mark_lost_leases(client, &mut changes).await;
    Ok(Comparison {
        changes,
        from_revision,
        to_revision,
        is_saved,
    })
}

async fn compare_revisions(
    client: &Client,
    mut request: DiffRequest,
    is_wanted: impl Fn(&Change) -> bool,
) -> Result<Comparison, Failure> {
    let mut changes = Vec::new();
    loop {
        let page = client.diff(request.clone()).await?;
        changes.extend(page.changes.into_iter().filter(&is_wanted));
        (request.key, request.to_revision) = (page.next_key, page.to_revision);
        if request.key.is_empty() {
            return Ok(Comparison {
                changes,
                from_revision: request.from_revision,
                to_revision: request.to_revision,
                is_saved: false,
            });
        }
    }
}

fn read_backup(flags: Flags<'_>, path: &Path, request: &DiffRequest) -> Result<State, Failure> {
    let _progress = Progress::start("comparing");
    let key = crate::files::key(flags)?;
    let read = || {
        let file = crate::files::open_backup(path, key.as_ref())?;
        file.pairs(request.key.clone(), request.range_end.clone())
    };
    let saved = read().map_err(|error| Failure::new(STATUS_ERROR, error_chain(&error)))?;
    Ok(State::Saved(saved, 0))
}

/// The changes from `saved` to the cluster at `revision`, and the revision that was read.
async fn compare_with_cluster(
    client: &Client,
    mut saved: Pairs,
    revision: i64,
    request: DiffRequest,
) -> Result<(Vec<Change>, i64), Failure> {
    let mut next = RangeRequest {
        key: request.key,
        range_end: request.range_end,
        revision,
        limit: PAGE_PAIRS,
        ..RangeRequest::default()
    };
    let mut changes = Vec::new();
    loop {
        let page = client.get(Get::from(next.clone())).await?;
        if next.revision == 0 {
            next.revision = page.header.map_or(0, |header| header.revision);
        }
        if let Some(last) = page.kvs.last() {
            next.key = [&last.key[..], b"\0"].concat().into();
        }
        changes.extend(
            page.kvs
                .into_iter()
                .filter_map(|it| take_change(&mut saved, it)),
        );
        if !page.more {
            changes.extend(deletions(saved));
            return Ok((changes, next.revision));
        }
    }
}

/// Removes the key of `after` from `saved`, and returns its change if the two differ.
fn take_change(saved: &mut Pairs, after: KeyValue) -> Option<Change> {
    let before = saved.remove(&after.key);
    let is_same = |it: &KeyValue| it.value == after.value && it.lease == after.lease;
    (!before.as_ref().is_some_and(is_same)).then(|| change(before, Some(after)))
}

fn deletions(saved: Pairs) -> impl Iterator<Item = Change> {
    saved.into_values().map(|before| change(Some(before), None))
}

fn change(before: Option<KeyValue>, after: Option<KeyValue>) -> Change {
    Change {
        before,
        after,
        lease_gone: false,
    }
}

/// For the preview alone; the revert decides at its place in the log. A user who may not list all
/// leases learns of lost ones from its reply.
async fn mark_lost_leases(client: &Client, changes: &mut [Change]) {
    let lease = |change: &Change| change.before.as_ref().map_or(0, |pair| pair.lease);
    if changes.iter().any(|change| lease(change) != 0)
        && let Ok(listed) = client.leases(LeaseLeasesRequest {}).await
    {
        let alive: HashSet<i64> = listed.leases.iter().map(|it| it.id).chain([0]).collect();
        for change in changes {
            change.lease_gone = !alive.contains(&lease(change));
        }
    }
}

pub(crate) fn key_of(change: &Change) -> Bytes {
    let pair = change.before.as_ref().or(change.after.as_ref());
    pair.map(|pair| pair.key.clone()).unwrap_or_default()
}

fn advised(mut failure: Failure) -> Failure {
    if let Some(ServerErrorKind::Compacted | ServerErrorKind::NoTimeMark) = failure.kind {
        let next = "Next: give a backup file in place of the revision or time, or --archive=URL";
        next.clone_into(&mut failure.diagnosis);
    }
    failure
}
