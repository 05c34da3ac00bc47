//! Checks a whole timeline: every object by itself, and the segments against the bases.
//!
//! Checksums show that an object is as it was written. To show that the right thing was written,
//! the segments that a restore would take are applied to each base by the members' applier, which
//! checks every version, and the result is compared with the next base. The work directory holds
//! one unpacked base, two downloaded ones and a few segments at a time.

use std::{collections::BTreeMap, ops::ControlFlow};

use quoin_archive::{Object, chain};
use quoin_store::etcd_file::EtcdFile;
use quoin_store::mvcc::change_set::{Effect, Position};

use super::catalog::{Catalog, Span};
use super::error::{ArchiveError, Fault};
use super::reader::{DOWNLOADS_MAX, Reader};
use super::replica::{Replica, Summary};
use crate::progress::{Progress, Told};

/// The result of [`verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Empty if the timeline is whole. Those of [`Catalog::faults`] come first.
    pub faults: Vec<Fault>,
    /// Every point that the timeline should have restores, despite any `faults`.
    pub is_restorable: bool,
    /// The ranges that were found whole, oldest first.
    pub spans: Vec<Span>,
    /// The bases and segments that were read, damaged ones included.
    pub objects_count: usize,
    /// The changes in the readable segments, without time stamps.
    pub changes_count: u64,
    /// The bases that were compared with the replay of an earlier one.
    pub compared_bases_count: usize,
}

struct Verifier<'a> {
    reader: &'a Reader,
    told: Told<'a>,
    /// The segments that were not found damaged.
    usable: Vec<Object>,
    /// The segments that were read, and whether each has whole tables at its end.
    checked: BTreeMap<Object, bool>,
    /// Counts the bytes of `checked`.
    progress: Progress,
    verified: Verified,
}

/// A base that was read and found whole.
struct Base {
    object: Object,
    file: EtcdFile,
    compact_revision: Option<i64>,
}

/// The state in which a replay reached the next base.
struct Arrival {
    /// The base that it began with.
    start: Object,
    summary: Summary,
    /// False inside a segment that has whole tables at its end.
    has_exact_rows: bool,
}

/// Reads every object of `catalog`, and goes on after damage. Blocks.
///
/// # Errors
/// The storage or the work directory failed, or an object is sealed and there is no key.
pub fn verify(
    catalog: &Catalog,
    reader: &Reader,
    told: &mut dyn FnMut(&Progress),
) -> Result<Verified, ArchiveError> {
    let total_bytes = catalog.segments.iter().map(|segment| segment.bytes).sum();
    let mut verifier = Verifier {
        reader,
        told,
        usable: catalog.segments.clone(),
        checked: BTreeMap::new(),
        progress: Progress::new("checking the changes".to_owned(), total_bytes, "bytes"),
        verified: Verified {
            faults: catalog.faults(),
            objects_count: catalog.objects().count(),
            ..Verified::default()
        },
    };
    verifier.replay_bases(&catalog.bases)?;
    verifier.check_other_segments()?;
    // The leader may have expired objects since the listing.
    let start = catalog.timeline.head()?.and_then(|head| head.start);
    let mut verified = verifier.verified;
    verified.is_restorable = catalog.missing_head().is_none() && verified.covers(catalog, start);
    Ok(verified)
}

impl Verified {
    /// Whether the spans lead from `start` to the end, apart from gaps that a base has closed.
    fn covers(&self, catalog: &Catalog, start: Option<Position>) -> bool {
        let spans = self.spans.iter().map(|span| (span.first.to, span.last.to));
        let gaps = catalog.bases.iter().map(|base| (base.from, base.to));
        let mut ranges = Vec::from_iter(spans.chain(gaps));
        ranges.sort();
        let extend = |end: Position, (from, to)| if from <= end { end.max(to) } else { end };
        ranges.into_iter().fold(start.unwrap_or_default(), extend) >= catalog.end()
            && self
                .spans
                .last()
                .is_some_and(|span| span.last.to >= catalog.end())
            && !self
                .faults
                .iter()
                .any(|it| matches!(it, Fault::Mismatch { .. }))
    }
}

impl Verifier<'_> {
    fn replay_bases(&mut self, bases: &[Object]) -> Result<(), ArchiveError> {
        let mut bases = bases.iter();
        let (mut next, mut arrival) = (self.next_base(&mut bases)?, None);
        while let Some(Base { object, file, .. }) = next {
            let step = format!("unpacking the base at revision {}", object.to.revision);
            let mut progress = Progress::new(step, object.bytes, "bytes");
            (self.told)(&progress);
            let mut replica = Replica::open(self.reader, &object, file)?;
            progress.advance(object.bytes, self.told);
            self.reader.discard(&object);
            let continues = match arrival.take() {
                Some(arrival) => self.compare(&arrival, object, &replica.summary()?),
                None => false,
            };
            match self.verified.spans.last_mut().filter(|_| continues) {
                Some(span) if span.last.to == object.to => {}
                // The rest of the segment around this base is not replayed yet.
                Some(span) => span.last = object,
                None => self.verified.spans.push(Span {
                    first: object,
                    last: object,
                }),
            }
            next = self.next_base(&mut bases)?;
            let goal = next.as_ref().map_or(Position::MAX, |next| next.object.to);
            let last = self.replay(&mut replica, object, goal)?;
            if let Some(next) = next.as_ref().filter(|_| last.to >= goal) {
                let has_exact_rows = last.to == goal || self.checked.get(&last) != Some(&true);
                // Such a segment also has its compactions only at its end.
                if let Some(revision) = next.compact_revision.filter(|_| !has_exact_rows) {
                    replica.compact(revision)?;
                }
                arrival = Some(Arrival {
                    start: object,
                    summary: replica.summary()?,
                    has_exact_rows,
                });
            }
        }
        Ok(())
    }

    /// Takes bases until one is whole.
    fn next_base(
        &mut self,
        bases: &mut std::slice::Iter<'_, Object>,
    ) -> Result<Option<Base>, ArchiveError> {
        for &object in bases {
            let read = self
                .reader
                .base(&object, self.told)
                .and_then(|(file, image)| {
                    match file.for_each_record(&mut |_, _| ControlFlow::Continue(())) {
                        Ok(_) => Ok(Base {
                            object,
                            file,
                            compact_revision: image.compact_revision,
                        }),
                        Err(error) => Err(self.reader.damaged(&object, &error.to_string())),
                    }
                });
            if let Some(base) = self.unless_damaged(&object, read)? {
                return Ok(Some(base));
            }
        }
        Ok(None)
    }

    /// Takes `replica` from `base` towards `goal`, and the last span with it. Returns the last
    /// object that was applied.
    fn replay(
        &mut self,
        replica: &mut Replica,
        base: Object,
        goal: Position,
    ) -> Result<Object, ArchiveError> {
        let mut last = base;
        'route: loop {
            for some in chain(&self.usable, last.to, goal).chunks(DOWNLOADS_MAX) {
                self.reader.prefetch(some);
                for segment in some {
                    if !self.check(segment)? {
                        // Another leader's segments may cover the same positions.
                        continue 'route;
                    }
                    let followed = replica.follow(self.reader, segment, goal);
                    if self.unless_damaged(segment, followed)?.is_none() {
                        return Ok(last);
                    }
                    self.reader.discard(segment);
                    last = *segment;
                    self.end_span_at(last);
                }
            }
            return Ok(last);
        }
    }

    /// Whether `base`, whose state is `expected`, agrees with the replay that reached it.
    fn compare(&mut self, arrival: &Arrival, base: Object, expected: &Summary) -> bool {
        self.verified.compared_bases_count += 1;
        let part = if arrival.summary.hash != expected.hash {
            "keys or history"
        } else if arrival.has_exact_rows && arrival.summary.rows != expected.rows {
            "leases, users or roles"
        } else {
            return true;
        };
        let (from, to) = (arrival.start.to.revision, base.to.revision);
        self.verified
            .faults
            .push(Fault::Mismatch { from, to, part });
        // Any segment between the two may be the wrong one.
        self.end_span_at(arrival.start);
        false
    }

    fn end_span_at(&mut self, last: Object) {
        if let Some(span) = self.verified.spans.last_mut() {
            span.last = last;
        }
    }

    /// Reads the segments that overlap others, or that no base leads to.
    fn check_other_segments(&mut self) -> Result<(), ArchiveError> {
        let mut others = std::mem::take(&mut self.usable);
        others.retain(|segment| !self.checked.contains_key(segment));
        for some in others.chunks(DOWNLOADS_MAX) {
            self.reader.prefetch(some);
            for segment in some {
                self.check(segment)?;
                self.reader.discard(segment);
            }
        }
        Ok(())
    }

    /// Whether a segment is whole. Only its end shows that, so this pass comes before its replay.
    fn check(&mut self, segment: &Object) -> Result<bool, ArchiveError> {
        if self.checked.contains_key(segment) {
            return Ok(true);
        }
        let (mut changes_count, mut has_tables) = (0, false);
        let read = self.reader.segment(segment, &mut |_, effect| match effect {
            Effect::ClearRows(()) => has_tables = true,
            Effect::Time(_) => {}
            _ => changes_count += 1,
        });
        self.progress.advance(segment.bytes, self.told);
        let is_whole = self.unless_damaged(segment, read)?.is_some();
        if is_whole {
            self.checked.insert(*segment, has_tables);
            self.verified.changes_count += changes_count;
        }
        Ok(is_whole)
    }

    /// Notes a fault of `object`, which is then left out. Other errors end the work.
    fn unless_damaged<T>(
        &mut self,
        object: &Object,
        result: Result<T, ArchiveError>,
    ) -> Result<Option<T>, ArchiveError> {
        let Err(ArchiveError::Object(fault)) = result else {
            return result.map(Some);
        };
        self.verified.faults.push(fault);
        self.usable.retain(|segment| segment != object);
        self.reader.discard(object);
        Ok(None)
    }
}
