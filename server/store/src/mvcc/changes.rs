//! Stored changes in revision order: how a watcher that is behind catches up.
//!
//! A query names one range around all keys that matter and a finer test. Where
//! the range holds few keys, their revisions come from the index and nothing
//! else is read; otherwise records are scanned by revision, and only the key of
//! each is looked at before the test. An answer is bounded by revisions, bytes
//! and what it looks at. It ends between two main revisions, unless the caller has set a limit for
//! one revision and can go on inside it.

use std::ops::ControlFlow;

use bytes::Bytes;
use quoin_base::{key_range::KeyRange, revision::Revision};

use super::{
    Error, Event, ReadTransaction, generation::Change, read_transaction::RECORDS_PER_READ, record,
    tree_index::for_each_key,
};

/// Which changes are wanted.
#[derive(Clone, Copy)]
pub struct ChangesQuery<'a> {
    /// First main revision.
    pub from: i64,
    /// Last main revision.
    pub to: i64,
    /// Keys outside of this are not even decoded.
    pub range: &'a KeyRange,
    /// Whether the changes of this key are wanted.
    pub wanted: &'a dyn Fn(&[u8]) -> bool,
    /// Main revisions to return at most.
    pub revisions_max: usize,
    /// Stop after the main revision with which the records returned reach this
    /// many bytes.
    pub bytes_max: usize,
}

impl std::fmt::Debug for ChangesQuery<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ChangesQuery")
            .field("from", &self.from)
            .field("to", &self.to)
            .field("range", &self.range)
            .field("revisions_max", &self.revisions_max)
            .field("bytes_max", &self.bytes_max)
            .finish_non_exhaustive()
    }
}

/// Answer to a [`ChangesQuery`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Changes {
    /// Main revisions with at least one wanted change, ascending, each with its
    /// changes in execution order.
    pub revisions: Vec<(i64, Vec<Event>)>,
    /// Everything wanted below this is in the answer: where to go on. `to + 1`
    /// when the query is exhausted.
    pub next: i64,
}

impl ReadTransaction {
    /// Like [`Self::changes`], but begins at change `from_sub` of the first revision, and ends
    /// inside a revision once that has taken `revision_bytes_max` or a long scan. Also returns the
    /// change of [`Changes::next`] at which to go on.
    ///
    /// # Errors
    /// As [`Self::changes`].
    pub fn changes_from(
        &self,
        query: &ChangesQuery<'_>,
        from_sub: i64,
        revision_bytes_max: usize,
    ) -> Result<(Changes, i64), Error> {
        // An empty query has the bounds checked.
        let range = &KeyRange::Until {
            start: Bytes::new(),
            end: Bytes::new(),
        };
        self.changes(&ChangesQuery { range, ..*query })?;
        Answer::new(query, from_sub, Some(revision_bytes_max)).collect(self)
    }
}

/// Runs a query whose bounds were checked.
pub(super) fn run(view: &ReadTransaction, query: &ChangesQuery<'_>) -> Result<Changes, Error> {
    Ok(Answer::new(query, 0, None).collect(view)?.0)
}

/// The earliest wanted revisions, if the range holds few enough keys.
fn earliest_from_index(view: &ReadTransaction, query: &ChangesQuery<'_>) -> Option<Earliest> {
    let mut keys_count = 0;
    let mut earliest = Earliest {
        revisions: Vec::new(),
        to: query.to,
    };
    for_each_key(view.index(), query.range, |key, entry, histories| {
        keys_count += 1;
        if keys_count > INDEXED_KEYS_MAX {
            return ControlFlow::Break(());
        }
        if (query.wanted)(key) {
            earliest.take(entry.changes_between(query.from, earliest.to, histories));
        }
        ControlFlow::Continue(())
    });
    earliest.cut();
    (keys_count <= INDEXED_KEYS_MAX).then_some(earliest)
}

/// The revisions that come first, about as many as an answer can use: a key may have
/// millions, and writers wait while the index is read.
struct Earliest {
    revisions: Vec<Revision>,
    /// All wanted ones up to this main revision are there, and none above it.
    to: i64,
}

impl Earliest {
    /// Takes the changes of one key, which ascend.
    fn take(&mut self, changes: impl Iterator<Item = Change>) {
        for change in changes {
            if change.main() > self.to {
                break;
            }
            self.revisions.push(change.revision());
            let count = self.revisions.len();
            if count > INDEXED_REVISIONS_MAX && count.is_power_of_two() {
                self.cut();
            }
        }
    }

    /// Sorts, and leaves out what is too much; a main revision stays whole.
    fn cut(&mut self) {
        self.revisions.sort_unstable();
        let Some(last) = self.revisions.get(INDEXED_REVISIONS_MAX - 1) else {
            return;
        };
        let to = last.main;
        let kept = self
            .revisions
            .partition_point(|revision| revision.main <= to);
        self.revisions.truncate(kept);
        self.to = to;
    }
}

/// An answer under construction.
struct Answer<'a> {
    query: &'a ChangesQuery<'a>,
    revisions: Vec<(i64, Vec<Event>)>,
    bytes: usize,
    scanned_count: usize,
    /// The first change that is wanted.
    from: Revision,
    /// `None` if revisions must stay whole.
    revision_bytes_max: Option<usize>,
    /// The part of `bytes` that belongs to the last revision.
    revision_bytes: usize,
    next: i64,
    next_sub: i64,
    failure: Option<Error>,
}

impl<'a> Answer<'a> {
    fn new(query: &'a ChangesQuery<'a>, from_sub: i64, revision_bytes_max: Option<usize>) -> Self {
        Self {
            query,
            revisions: Vec::new(),
            bytes: 0,
            scanned_count: 0,
            from: Revision::new(query.from, from_sub),
            revision_bytes_max,
            revision_bytes: 0,
            next: query.to.saturating_add(1),
            next_sub: 0,
            failure: None,
        }
    }

    fn collect(mut self, view: &ReadTransaction) -> Result<(Changes, i64), Error> {
        let query = self.query;
        if query.from <= query.to && !query.range.is_empty() {
            match earliest_from_index(view, query) {
                Some(earliest) => self.read(view, &earliest)?,
                None => self.scan(view)?,
            }
        }
        let next_sub = self.next_sub;
        Ok((self.finish()?, next_sub))
    }

    /// Takes the records that the index named. They are read in growing numbers, since
    /// a few large ones fill the answer.
    fn read(&mut self, view: &ReadTransaction, earliest: &Earliest) -> Result<(), Error> {
        self.next = earliest.to.saturating_add(1);
        let revisions = &earliest.revisions;
        let mut left = &revisions[revisions.partition_point(|revision| *revision < self.from)..];
        let mut count = 1;
        while !left.is_empty() {
            let (some, rest) = left.split_at(left.len().min(count));
            for (revision, record) in some.iter().zip(view.records(some)?) {
                if self.is_full_before(revision.main) || self.take(*revision, record).is_break() {
                    return Ok(());
                }
            }
            left = rest;
            count = RECORDS_PER_READ.min(2 * count);
        }
        Ok(())
    }

    /// Takes what matches of everything stored.
    fn scan(&mut self, view: &ReadTransaction) -> Result<(), Error> {
        let (mut scanned_main, mut scanned_before) = (0, 0);
        let query = self.query;
        let after = Revision::new(self.from.main, self.from.sub - 1);
        view.records
            .scan_after(after, query.to, &mut |revision, encoded| {
                self.scanned_count += 1;
                if revision.main != scanned_main {
                    let is_exhausted = self.scanned_count > RECORDS_SCANNED_MAX;
                    if is_exhausted {
                        self.next = revision.main;
                    }
                    if is_exhausted || self.is_full_before(revision.main) {
                        return ControlFlow::Break(());
                    }
                    (scanned_main, scanned_before) = (revision.main, self.scanned_count);
                } else if self.scanned_count - scanned_before > RECORDS_SCANNED_MAX
                    && self.revision_bytes_max.is_some()
                {
                    return self.end_before(revision);
                }
                let key = record::key_of(encoded);
                if !query.range.contains(key) || !(query.wanted)(key) {
                    return ControlFlow::Continue(());
                }
                self.take(revision, encoded.clone())
            })?;
        Ok(())
    }

    /// Whether a new main revision would break the limits; then the answer ends
    /// in front of it.
    fn is_full_before(&mut self, main: i64) -> bool {
        let is_new = self.revisions.last().is_some_and(|(last, _)| *last != main);
        let is_full = is_new
            && (self.revisions.len() >= self.query.revisions_max
                || self.bytes >= self.query.bytes_max);
        if is_full {
            self.next = main;
        }
        is_full
    }

    fn end_before(&mut self, revision: Revision) -> ControlFlow<()> {
        (self.next, self.next_sub) = (revision.main, revision.sub);
        ControlFlow::Break(())
    }

    fn take(&mut self, revision: Revision, mut encoded: Bytes) -> ControlFlow<()> {
        let mut bytes = encoded.len();
        if let Some(revision_bytes_max) = self.revision_bytes_max {
            let last = self.revisions.last();
            if last.is_none_or(|(main, _)| *main != revision.main) {
                self.revision_bytes = 0;
            } else if self.revision_bytes >= revision_bytes_max {
                return self.end_before(revision);
            }
            // The limits are then limits of memory: a slice would keep its whole block alive.
            encoded = Bytes::copy_from_slice(&encoded);
            bytes += size_of::<Event>();
            self.revision_bytes += bytes;
        }
        self.bytes += bytes;
        let event = match Event::from_record(revision, encoded) {
            Ok(event) => event,
            Err(failure) => {
                self.failure = Some(failure);
                return ControlFlow::Break(());
            }
        };
        match self.revisions.last_mut() {
            Some((main, events)) if *main == revision.main => events.push(event),
            _ => self.revisions.push((revision.main, vec![event])),
        }
        ControlFlow::Continue(())
    }

    fn finish(self) -> Result<Changes, Error> {
        match self.failure {
            Some(failure) => Err(failure),
            None => Ok(Changes {
                revisions: self.revisions,
                next: self.next,
            }),
        }
    }
}

/// Ranges with up to this many keys are answered from the index: about the cost
/// of scanning as many records.
const INDEXED_KEYS_MAX: usize = 1024;

/// Revisions that one answer takes from the index, but for the rest of the last main one.
const INDEXED_REVISIONS_MAX: usize = 4096;

/// Records one answer looks at, so that a query without matches also ends soon:
/// some 20 to 50 ms of scanning.
const RECORDS_SCANNED_MAX: usize = 100_000;
