//! Reading what lagging watchers missed, for many of them at once.
//!
//! A job serves all watchers that lack about the same revisions with one read
//! of the store (or of the ring, where previous pairs must be looked up or very many lag).
//! It runs on a blocking thread and touches neither queues nor modes: the
//! worker hands the portions out when it is done, so that only the worker
//! decides what counts as delivered.

use std::sync::Arc;

use bytes::Bytes;

use crate::base::key_range::KeyRangeUnion;

use super::event::RevisionEvents;
use super::fragment::encoded_bytes;
use super::history::{ChangesLimits, History, HistoryError};
use super::watcher::Watcher;

/// One read on behalf of several lagging watchers.
#[derive(Debug)]
pub(super) struct Job {
    /// First revision read; no watcher of the job lacks an earlier one.
    pub(super) from: i64,
    /// Last dispatched revision when the job was made.
    pub(super) to: i64,
    pub(super) watchers: Vec<Arc<Watcher>>,
    /// All revisions from the first one on, where the ring still holds them.
    pub(super) held: Option<Vec<Arc<RevisionEvents>>>,
    pub(super) limits: ChangesLimits,
}

/// What a [`Job`] found.
#[derive(Debug)]
pub(super) struct Findings {
    pub(super) from: i64,
    /// Revision of the store at the time of the read.
    pub(super) revision: i64,
    /// Each watcher with the events it wants; none for those the read did not
    /// reach.
    pub(super) portions: Vec<(Arc<Watcher>, Portion)>,
    pub(super) outcome: Result<(), HistoryError>,
}

/// One response of a watcher that catches up.
#[derive(Debug)]
pub(super) struct Portion {
    pub(super) events: Vec<Bytes>,
    /// The watcher has every event below this revision once it has `events`.
    pub(super) next: i64,
}

impl Job {
    /// Reads and sorts out. Blocks.
    pub(super) fn run(self, history: &dyn History) -> Findings {
        let revision = history.revision();
        let read = match self.held {
            Some(ref held) => Ok(self.cut(held)),
            None => self.read(history),
        };
        let (next, revisions, outcome) = match read {
            Ok((next, revisions)) => (next, revisions, Ok(())),
            Err(error) => (self.from, Vec::new(), Err(error)),
        };
        let bytes_max = self.limits.bytes_max;
        let portions = self
            .watchers
            .into_iter()
            .map(|watcher| {
                let portion = portion(&watcher, &revisions, next, bytes_max, history);
                (watcher, portion)
            })
            .collect();
        Findings {
            from: self.from,
            revision,
            portions,
            outcome,
        }
    }

    fn read(&self, history: &dyn History) -> Result<(i64, Vec<Arc<RevisionEvents>>), HistoryError> {
        let changes = history.changes(self.from, self.to, &self.keys(), self.limits)?;
        let shared = |(revision, events): (i64, Vec<_>)| {
            Arc::new(RevisionEvents::new(revision, events.into()))
        };
        Ok((
            changes.next,
            changes.revisions.into_iter().map(shared).collect(),
        ))
    }

    /// The revisions of `held` that matter to any watcher, within the limits: each watcher
    /// looks through all that is left.
    fn cut(&self, held: &[Arc<RevisionEvents>]) -> (i64, Vec<Arc<RevisionEvents>>) {
        let keys = self.keys();
        let (mut cut, mut bytes) = (Vec::new(), 0);
        for events in held {
            let mut changed = events.events().iter().map(|event| &event.key);
            if !changed.any(|key| keys.contains(key)) {
                continue;
            }
            if cut.len() >= self.limits.revisions_max || bytes >= self.limits.bytes_max {
                return (events.revision, cut);
            }
            bytes += events.bytes;
            cut.push(Arc::clone(events));
        }
        (self.to + 1, cut)
    }

    /// All keys that any of the watchers wants.
    fn keys(&self) -> KeyRangeUnion {
        KeyRangeUnion::new(self.watchers.iter().map(|watcher| &watcher.wish.range))
    }
}

/// What `watcher` wants of `revisions`, which end before `end`: as many whole revisions as fit
/// into `bytes_max` with their previous pairs, and at least one.
fn portion(
    watcher: &Watcher,
    revisions: &[Arc<RevisionEvents>],
    end: i64,
    bytes_max: usize,
    history: &dyn History,
) -> Portion {
    let next = watcher.next();
    let first = revisions.partition_point(|events| events.revision < next);
    let (mut events, mut bytes) = (Vec::new(), 0);
    for revision in &revisions[first..] {
        let whole = events.len();
        for (index, event) in revision.events().iter().enumerate() {
            if !watcher.wants(event) {
                continue;
            }
            let encoding = match watcher.wish.previous {
                true => revision.resolve_previous(index, history),
                false => revision.plain(index),
            };
            bytes += encoded_bytes(&encoding);
            if bytes > bytes_max && whole > 0 {
                events.truncate(whole);
                let next = revision.revision;
                return Portion { events, next };
            }
            events.push(encoding);
        }
    }
    Portion { events, next: end }
}
