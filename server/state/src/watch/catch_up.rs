//! Reading what lagging watchers missed, for many of them at once.
//!
//! A job serves all watchers that lack about the same revisions with one read
//! of the store (or of the ring, where previous pairs must be looked up or very many lag).
//! It runs on a blocking thread and touches neither queues nor modes: the
//! worker hands the portions out when it is done, so that only the worker
//! decides what counts as delivered.
//!
//! A job's memory and time are bounded. It stops in front of an oversized revision and only names
//! it, and it passes over the watchers that are left when [`JOB_BYTES_MAX`] is spent.

use std::sync::Arc;

use bytes::Bytes;
use quoin_base::{key_range::KeyRangeUnion, revision::Revision};

use super::{
    event::{PreviousLimit, RevisionEvents},
    fragment::encoded_bytes,
    history::{ChangesLimits, History, HistoryError},
    inbox::Published,
    watcher::Watcher,
};

/// Memory of portions and previous pairs after which a job serves no further watcher.
const JOB_BYTES_MAX: usize = 8 << 20;
/// What the lookup of a previous pair counts for at least, since each may wait for the disk.
const LOOKUP_BYTES_MIN: usize = 2 << 10;

/// One read on behalf of several lagging watchers.
#[derive(Debug)]
pub(super) struct Job {
    /// First revision read; no watcher of the job lacks an earlier one.
    pub(super) from: i64,
    /// Last dispatched revision when the job was made.
    pub(super) to: i64,
    /// Each with the first revision that it lacked when the job was made.
    pub(super) watchers: Vec<(Arc<Watcher>, i64)>,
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

/// One response of a watcher: what it wants of the revisions `from..next`.
#[derive(Debug)]
pub(super) struct Portion {
    pub(super) from: i64,
    pub(super) missed: Missed,
    /// The watcher has every event below this revision once it has the portion.
    pub(super) next: i64,
}

/// The events of a [`Portion`].
#[derive(Debug)]
pub(super) enum Missed {
    /// Encoded; may be none.
    Events(Vec<Bytes>),
    /// They are all in the last revision, and may be too many to hold at once.
    Oversized {
        /// Compaction has left the pairs before that revision.
        has_previous: bool,
    },
}

/// The revisions that a job has read.
#[derive(Debug, Default)]
struct Span {
    revisions: Vec<Arc<RevisionEvents>>,
    /// The revision after them; if that is the job's first, it is oversized.
    end: i64,
}

impl Portion {
    pub(super) fn of(from: i64, events: Vec<Bytes>, next: i64) -> Self {
        let missed = Missed::Events(events);
        Self { from, missed, next }
    }

    fn oversized(from: i64, revision: i64, history: &dyn History) -> Self {
        let has_previous = history.compact_revision() < revision;
        Self {
            from,
            missed: Missed::Oversized { has_previous },
            next: revision + 1,
        }
    }
}

impl Job {
    /// Reads and sorts out. Blocks.
    pub(super) fn run(self, history: &dyn History) -> Findings {
        let revision = history.revision();
        let held = self.held.as_ref().map(|held| self.cut(held));
        let read = match held.filter(|span| span.end > self.from) {
            Some(span) => Ok(span),
            None => self.read(history),
        };
        let (span, outcome) = match read {
            Ok(span) => (span, Ok(())),
            Err(error) => (Span::default(), Err(error)),
        };
        let mut spent_bytes = 0;
        let mut portion = |watcher: &Watcher, from: i64| {
            if from == self.from && span.end == from && from <= self.to {
                Portion::oversized(from, from, history)
            } else if spent_bytes < JOB_BYTES_MAX {
                span.portion(watcher, from, self.limits, history, &mut spent_bytes)
            } else {
                Portion::of(from, Vec::new(), from)
            }
        };
        let portions = self.watchers.iter();
        let portions =
            portions.map(|(watcher, from)| (Arc::clone(watcher), portion(watcher, *from)));
        Findings {
            from: self.from,
            revision,
            portions: portions.collect(),
            outcome,
        }
    }

    fn read(&self, history: &dyn History) -> Result<Span, HistoryError> {
        let from = Revision::new(self.from, 0);
        let changes = history.changes(from, self.to, &self.keys(), self.limits)?;
        let end = changes.next.main;
        let limit = PreviousLimit::new(JOB_BYTES_MAX);
        let whole = changes.revisions.into_iter();
        let whole = whole.filter(|(revision, _)| *revision < end);
        let share = |(revision, events): (i64, Vec<_>)| {
            let published = Published::whole(revision, events.into());
            Arc::new(RevisionEvents::new(published, &limit))
        };
        let revisions = whole.map(share).collect();
        Ok(Span { revisions, end })
    }

    /// The revisions of `held` that matter to any watcher, within the limits: each watcher
    /// looks through all that is left. Ends in front of one whose events were omitted.
    fn cut(&self, held: &[Arc<RevisionEvents>]) -> Span {
        let keys = self.keys();
        let (mut revisions, mut bytes) = (Vec::new(), 0);
        for events in held {
            let is_omitted = events.omitted.is_some()
                && (self.watchers.iter()).any(|(watcher, _)| events.omits(&watcher.wish.range));
            let mut changed = events.events().iter().map(|event| &event.key);
            if !is_omitted && !changed.any(|key| keys.contains(key)) {
                continue;
            }
            let is_full =
                revisions.len() >= self.limits.revisions_max || bytes >= self.limits.bytes_max;
            if is_omitted || is_full {
                let end = events.revision;
                return Span { revisions, end };
            }
            let records = events.events().iter().map(|event| event.record.len());
            bytes += records.sum::<usize>();
            revisions.push(Arc::clone(events));
        }
        let end = self.to + 1;
        Span { revisions, end }
    }

    /// All keys that any of the watchers wants.
    fn keys(&self) -> KeyRangeUnion {
        let watchers = self.watchers.iter();
        KeyRangeUnion::new(watchers.map(|(watcher, _)| &watcher.wish.range))
    }
}

impl Span {
    /// What `watcher` wants from revision `from` on: as many whole revisions as fit into the
    /// limits with their previous pairs, and at least one.
    fn portion(
        &self,
        watcher: &Watcher,
        from: i64,
        limits: ChangesLimits,
        history: &dyn History,
        spent_bytes: &mut usize,
    ) -> Portion {
        let revisions = &self.revisions;
        let first = revisions.partition_point(|events| events.revision < from);
        let (mut events, mut bytes) = (Vec::new(), 0);
        for revision in &revisions[first..] {
            let whole = events.len();
            for (index, event) in revision.events().iter().enumerate() {
                if !watcher.wants(event) {
                    continue;
                }
                let encoding = watcher.encoding(revision, index).or_else(|| {
                    let resolved = revision.resolve_previous(index, history)?;
                    *spent_bytes += resolved.len().max(LOOKUP_BYTES_MIN);
                    Some(resolved)
                });
                let Some(encoding) = encoding else {
                    events.truncate(whole);
                    // A transfer reads the pair again, and its failure ends this stream alone.
                    return match whole {
                        0 => Portion::oversized(from, revision.revision, history),
                        _ => Portion::of(from, events, revision.revision),
                    };
                };
                *spent_bytes += size_of::<Bytes>();
                bytes += encoded_bytes(&encoding);
                if bytes > limits.bytes_max && whole > 0 {
                    events.truncate(whole);
                    return Portion::of(from, events, revision.revision);
                }
                if bytes > limits.revision_bytes_max && !events.is_empty() {
                    return Portion::oversized(from, revision.revision, history);
                }
                events.push(encoding);
            }
        }
        Portion::of(from, events, self.end)
    }
}
