//! Turns a comparison into the requests of a revert.

use std::collections::BTreeMap;

use quoin_client::KeyValue;
use quoin_client::proto::quoinapipb::{Change, RevertRequest};
use quoin_kubernetes::{Difference, Key, Scope, Verdict};

use crate::failure::{Failure, STATUS_ERROR};
use crate::output::plain;
use crate::past::comparison::{Comparison, key_of};

/// The server's limits. It enforces them; here they spare a question and an upload.
const KEYS_MAX: usize = 100_000;
pub(super) const BYTES_MAX: usize = 32 << 20;
/// A part has this fraction of the limits, because other writes wait while it is applied.
const PART_DIVISOR: usize = 4;

pub(super) struct Plan {
    /// In the order of the preview.
    pub(super) changes: Vec<Change>,
    /// The counts of the keys that stay as they are, by reason and resource.
    pub(super) left: BTreeMap<&'static str, BTreeMap<String, usize>>,
    /// The old values come from the cluster, and not from a backup or an archive.
    pub(super) is_from_history: bool,
    seen_revision: i64,
    /// Set if the members can derive exactly `changes` from this revision of their own history.
    to_revision: Option<i64>,
}

pub(super) fn difference(change: &Change) -> Difference<'_> {
    let (past, present) = (change.before.as_ref(), change.after.as_ref());
    Difference {
        key: past.or(present).map_or(&[], |pair| &pair.key),
        past: past.map(|pair| &*pair.value),
        present: present.map(|pair| &*pair.value),
    }
}

/// Whether the revert would delete or put the key of a lock.
pub(super) fn is_claim(change: &Change, without_lost_leases: bool) -> bool {
    let pair = change.before.as_ref().or(change.after.as_ref());
    (without_lost_leases || !change.lease_gone)
        && pair.is_some_and(|it| difference(change).is_claim(it.lease))
}

impl Plan {
    pub(super) fn new(mut found: Comparison, is_filtered: bool) -> Self {
        found.changes.sort_by_cached_key(|it| difference(it).rank());
        Self {
            changes: found.changes,
            left: BTreeMap::new(),
            is_from_history: !found.is_saved,
            seen_revision: found.to_revision,
            to_revision: (!found.is_saved && !is_filtered).then_some(found.from_revision),
        }
    }

    pub(super) fn spare_claims(&mut self, without_lost_leases: bool) {
        let is_claim = |it: &mut Change| is_claim(it, without_lost_leases);
        if let count @ 1.. = self.changes.extract_if(.., is_claim).count() {
            self.to_revision = None;
            let counts = [("of locks and elections".to_owned(), count)];
            self.left
                .insert("Keys left to their holders", counts.into());
        }
    }

    /// Applies the rules for Kubernetes' objects. `is_named`: the revert is of one key.
    pub(super) fn spare_controllers(&mut self, is_named: bool) {
        let lost = self
            .changes
            .iter()
            .filter_map(|it| difference(it).lost_uid());
        let scope = Scope {
            is_named,
            lost_uids: lost.collect(),
        };
        self.changes.retain_mut(|change| {
            let verdict = difference(change).verdict(&scope);
            self.to_revision.take_if(|_| verdict != Verdict::Revert);
            match (verdict, &mut change.before) {
                (Verdict::Leave(reason), _) => {
                    let resource =
                        Key::parse(&key_of(change)).map(|it| plain(it.resource().as_bytes()));
                    let counts = self.left.entry(reason).or_default();
                    *counts.entry(resource.unwrap_or_default()).or_default() += 1;
                    return false;
                }
                (Verdict::Rewrite(value), Some(pair)) => pair.value = value.into(),
                _ => {}
            }
            true
        });
    }

    /// The requests in their order, each with the range and the options of `base`.
    pub(super) fn requests(
        &self,
        mut base: RevertRequest,
        in_parts: bool,
    ) -> Result<Vec<RevertRequest>, Failure> {
        base.seen_revision = self.seen_revision;
        let mut changes = Vec::from_iter(&self.changes);
        let fits = count_within(&changes, 1) == changes.len();
        if !fits && !in_parts {
            let (count, mebibytes) = (changes.len(), BYTES_MAX >> 20);
            let text = format!(
                "{count} keys differ, and a revert changes at most {KEYS_MAX} keys and {mebibytes} \
                 MiB; --in-parts makes it in several revisions"
            );
            return Err(Failure::new(STATUS_ERROR, text));
        }
        // Given a revision, the members also count the keys that were rewritten unchanged.
        if let Some(to_revision) = self.to_revision.filter(|_| !in_parts) {
            return Ok(vec![RevertRequest {
                to_revision,
                ..base
            }]);
        }
        if fits {
            return Ok(vec![listing(base, changes)]);
        }
        changes.sort_by_cached_key(|it| difference(it).stage());
        let mut parts = Vec::new();
        while !changes.is_empty() {
            let count = count_within(&changes, PART_DIVISOR).max(1);
            parts.push(listing(base.clone(), changes.drain(..count).collect()));
        }
        Ok(parts)
    }
}

/// How many of the first `changes` fit into that fraction of the limits.
fn count_within(changes: &[&Change], divisor: usize) -> usize {
    let (first, mut bytes) = (changes.iter().take(KEYS_MAX / divisor), 0);
    let within = first.map(|it| difference(it)).take_while(|it| {
        bytes += it.key.len() + it.past.map_or(0, <[u8]>::len);
        bytes <= BYTES_MAX / divisor
    });
    within.count()
}

fn listing(mut request: RevertRequest, mut changes: Vec<&Change>) -> RevertRequest {
    changes.sort_by_key(|it| difference(it).key);
    for change in changes {
        match change.before.clone() {
            Some(KeyValue {
                key, value, lease, ..
            }) => request.pairs.push(KeyValue {
                key,
                value,
                lease,
                ..KeyValue::default()
            }),
            None => request.deletions.push(key_of(change)),
        }
    }
    request
}
