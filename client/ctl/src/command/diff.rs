//! diff, and the comparison with the past that revert shares.

use std::collections::HashSet;
use std::path::Path;

use bytes::Bytes;
use quoin_base::error_chain::error_chain;
use quoin_client::proto::etcdserverpb::{LeaseLeasesRequest, RangeRequest};
use quoin_client::proto::quoinapipb::{Change, DiffRequest};
use quoin_client::{Client, Get, KeyValue};
use quoin_offline::EtcdFile;
use serde_json::json;

use super::moment::Moment;
use super::{encryption, range};
use crate::connect::{self, Patience};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{self, pair_json, plain};
use crate::progress::Progress;

/// Pairs of the cluster that are read at once for a comparison with a backup.
const PAGE_PAIRS: i64 = 500;

/// What differs in a range between the past and a later revision.
#[derive(Debug)]
pub(super) struct Comparison {
    /// In key order.
    pub(super) changes: Vec<Change>,
    /// 0 for a backup.
    pub(super) from_revision: i64,
    pub(super) to_revision: i64,
}

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let ([prefix], Some(past)) = (&flags.arguments()[..], Moment::of_flag(flags, "from")?) else {
        return Err(Failure::arguments(
            "diff expects one prefix, and --from=<revision, time or backup file>",
        ));
    };
    let (is_json, keys_only) = (
        connect::printer(flags)?.is_json()?,
        flags.switch("keys-only")?,
    );
    let later = Moment::of_flag(flags, "to")?;
    let client = connect::client(flags, Patience::Short).await?;
    let (key, range_end) = range(prefix.clone(), None, true, false);
    let mut request = DiffRequest {
        key,
        range_end,
        keys_only,
        ..DiffRequest::default()
    };
    if let Some(later) = later {
        request.to_revision = later.revision(&client).await?;
    }
    let mut found = compare(flags, &client, &past, request).await?;
    if keys_only {
        let sides = found
            .changes
            .iter_mut()
            .flat_map(|it| [&mut it.before, &mut it.after]);
        sides.flatten().for_each(|pair| pair.value.clear());
    }
    if is_json {
        let changes = found.changes.iter().map(|it| {
            json!({
                "before": it.before.as_ref().map(pair_json),
                "after": it.after.as_ref().map(pair_json),
                "lease_gone": it.lease_gone,
            })
        });
        let changes: Vec<_> = changes.collect();
        return output::write_json(&json!({
            "from_revision": found.from_revision,
            "to_revision": found.to_revision,
            "changes": changes,
        }));
    }
    let text: String = found
        .changes
        .iter()
        .map(|it| lines(it, keys_only))
        .collect();
    output::write(text.as_bytes())
}

/// Compares `past` with the `to_revision` of `request`, in its range.
pub(super) async fn compare(
    flags: Flags<'_>,
    client: &Client,
    past: &Moment,
    mut request: DiffRequest,
) -> Result<Comparison, Failure> {
    let _progress = Progress::start("comparing");
    if let Moment::Backup(path) = past {
        return compare_backup(flags, client, path, request).await;
    }
    request.from_revision = past.revision(client).await?;
    let mut changes = Vec::new();
    loop {
        let page = client.diff(request.clone()).await.map_err(advised)?;
        changes.extend(page.changes);
        (request.key, request.to_revision) = (page.next_key, page.to_revision);
        if request.key.is_empty() {
            return Ok(Comparison {
                changes,
                from_revision: request.from_revision,
                to_revision: request.to_revision,
            });
        }
    }
}

async fn compare_backup(
    flags: Flags<'_>,
    client: &Client,
    path: &Path,
    request: DiffRequest,
) -> Result<Comparison, Failure> {
    let key = encryption::key(flags)?;
    let read = || {
        let file = EtcdFile::open_with(path, key.as_ref())?;
        if file.has_hash() {
            file.verify_hash()?;
        }
        file.pairs(request.key.clone(), request.range_end.clone())
    };
    let mut saved = read().map_err(|error| Failure::new(STATUS_ERROR, error_chain(&error)))?;
    let mut next = RangeRequest {
        key: request.key,
        range_end: request.range_end,
        revision: request.to_revision,
        limit: PAGE_PAIRS,
        ..RangeRequest::default()
    };
    let mut changes = Vec::new();
    let change = |before, after| Change {
        before,
        after,
        lease_gone: false,
    };
    loop {
        let page = client.get(Get::from(next.clone())).await?;
        if next.revision == 0 {
            next.revision = page.header.map_or(0, |header| header.revision);
        }
        if let Some(last) = page.kvs.last() {
            next.key = [&last.key[..], b"\0"].concat().into();
        }
        for after in page.kvs {
            let before = saved.remove(&after.key);
            let is_same = |it: &KeyValue| it.value == after.value && it.lease == after.lease;
            if !before.as_ref().is_some_and(is_same) {
                changes.push(change(before, Some(after)));
            }
        }
        if !page.more {
            break;
        }
    }
    changes.extend(saved.into_values().map(|before| change(Some(before), None)));
    changes.sort_by_key(key_of);
    mark_lost_leases(client, &mut changes).await;
    Ok(Comparison {
        changes,
        from_revision: 0,
        to_revision: next.revision,
    })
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

pub(super) fn key_of(change: &Change) -> Bytes {
    let pair = change.before.as_ref().or(change.after.as_ref());
    pair.map(|pair| pair.key.clone()).unwrap_or_default()
}

fn advised(error: quoin_client::Error) -> Failure {
    let mut failure = Failure::from(error);
    if failure.text.ends_with("has been compacted") {
        failure.diagnosis = "Next: give a backup file in place of the revision or time".to_owned();
    }
    failure
}

fn lines(change: &Change, keys_only: bool) -> String {
    let kind = match (&change.before, &change.after) {
        (None, _) => "created",
        (_, None) => "deleted",
        _ => "changed",
    };
    let mut text = format!("{kind} {}\n", plain(&key_of(change)));
    for (sign, pair) in [('-', &change.before), ('+', &change.after)] {
        match pair.as_ref().filter(|_| !keys_only) {
            Some(pair) if pair.lease == 0 => text += &format!("  {sign} {}\n", plain(&pair.value)),
            Some(pair) => {
                text += &format!("  {sign} {} (lease {:x})\n", plain(&pair.value), pair.lease)
            }
            None => {}
        }
    }
    text
}
