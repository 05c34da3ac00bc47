//! The state at one point of an archive.
//!
//! A first pass checks every object and applies the rows. The records stay in the objects, which
//! later passes read again, so memory does not depend on the length of the history. Only a
//! compaction since the base needs more: one entry for each key that was alive at its revision.
//!
//! The segments can be far larger than the state, and than the volume that is to hold it. Those
//! that find no room are downloaded again in each pass.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::{cell::RefCell, io, ops::ControlFlow};

use bytes::Bytes;
use quoin_archive::Object;
use quoin_base::revision::Revision;
use quoin_store::etcd_file::{EtcdFile, ExportError, Image, ImportError, Provenance, VisitRecord};
use quoin_store::mvcc::change_set::{Effect, Position};
use quoin_store::mvcc::record;

use super::error::{ArchiveError, Fault};
use super::reader::{DOWNLOADS_MAX, Reader};
use super::{catalog::Catalog, choice::Target, route::Route, rows::Rows};
use crate::progress::{Progress, Told};

/// Records between two reports of progress.
const REPORTED_AT_ONCE: u64 = 4096;

/// A state whose objects were all read and found whole.
#[derive(Debug)]
pub struct Past<'a> {
    /// Its revisions and rows.
    pub image: Image,
    /// The cluster had reached the state at this time, in milliseconds since 1970.
    pub time: i64,
    /// Set if only the keys are exact: users, roles and leases are those of this revision.
    pub rows_revision: Option<i64>,
    /// Damaged objects that other ones made up for.
    pub bypassed: Vec<Fault>,
    reader: &'a Reader,
    route: Route,
    provenance: Provenance,
    base: EtcdFile,
    base_compact_revision: Option<i64>,
    /// For the downloads of segments.
    pub(super) room_bytes: u64,
}

impl<'a> Past<'a> {
    /// Reads the objects that lead to `target`. Blocks.
    ///
    /// # Errors
    /// The storage failed, the key is missing, or the target cannot be reached.
    pub fn read(
        catalog: &Catalog,
        reader: &'a Reader,
        target: Target,
        told: Told<'_>,
    ) -> Result<Self, ArchiveError> {
        let (mut usable, mut damaged) = (catalog.clone(), Vec::new());
        let (faults, reachable) = loop {
            let route = Route::plan(catalog, &usable, reader, target);
            match route.and_then(|route| Self::follow(catalog, route, reader, told)) {
                Ok(past) if past.route.shortfall.is_none() => {
                    return Ok(Self {
                        bypassed: damaged,
                        ..past
                    });
                }
                Ok(past) => {
                    // A damaged object explains the hole that it leaves.
                    let hole = past.route.shortfall.filter(|_| damaged.is_empty());
                    break (Vec::from_iter(hole), Some(past.image.revision));
                }
                Err(ArchiveError::Object(Fault::Damaged(unusable))) => {
                    usable.remove(&unusable.name);
                    damaged.push(Fault::Damaged(unusable));
                }
                Err(ArchiveError::Unreachable { faults, reachable }) => break (faults, reachable),
                Err(error) => return Err(error),
            }
        };
        Err(ArchiveError::Unreachable {
            faults: [damaged, faults].concat(),
            reachable,
        })
    }

    /// The position of the state.
    pub fn position(&self) -> Position {
        self.route.end
    }

    /// Writes the state as a snapshot file, and returns its length. Blocks.
    ///
    /// # Errors
    /// An object has changed since [`Self::read`], or `out` failed.
    pub fn save(&self, out: &mut dyn io::Write, told: Told<'_>) -> Result<u64, ArchiveError> {
        let compacted = self
            .image
            .compact_revision
            .filter(|it| Some(*it) > self.base_compact_revision);
        let alive = compacted
            .map(|revision| self.alive_at(revision, told))
            .transpose()?;
        let (compacted, alive) = (compacted.unwrap_or(0), alive.unwrap_or_default());
        let passes = RefCell::new(("measuring the file", told, Ok(())));
        let kept_records = |visit: VisitRecord<'_>| {
            let (step, told, outcome) = &mut *passes.borrow_mut();
            let mut alive = alive.iter().peekable();
            *outcome = self.for_each_record(step, *told, &mut |revision, encoded| {
                // Watchers that start at the compact revision need its tombstones.
                let is_kept = revision.main > compacted
                    || alive.next_if_eq(&&revision).is_some()
                    || revision.main == compacted && record::is_tombstone(encoded);
                if is_kept {
                    visit(revision, encoded)
                } else {
                    ControlFlow::Continue(())
                }
            });
            *step = "writing the file";
            outcome
                .as_ref()
                .copied()
                .map_err(|_| ImportError::Receiver.into())
        };
        let source = Provenance::of_file(&self.base).map_err(ExportError::from)?;
        let provenance = source
            .iter()
            .fold(self.provenance.clone(), Provenance::after);
        let saved = self.image.save(&provenance, &kept_records, out);
        passes.into_inner().2?;
        Ok(saved?)
    }

    /// Passes the base's records and all later ones to `visit`, compacted or not. Blocks.
    ///
    /// # Errors
    /// An object has changed since [`Self::read`].
    pub fn for_each_record(
        &self,
        step: &str,
        told: Told<'_>,
        visit: VisitRecord<'_>,
    ) -> Result<(), ArchiveError> {
        let (mut progress, mut count) = (Progress::new(step.to_owned(), 0, "changes"), 0_u64);
        let mut visit = |revision, encoded: &Bytes| {
            count += 1;
            if count.is_multiple_of(REPORTED_AT_ONCE) {
                progress.advance(REPORTED_AT_ONCE, told);
            }
            visit(revision, encoded)
        };
        let Route {
            base,
            segments,
            end,
            ..
        } = &self.route;
        let walked = self.base.for_each_record(&mut visit);
        let mut flow = walked.map_err(|error| self.reader.damaged(base, &error.to_string()))?;
        if flow.is_break() {
            return Ok(());
        }
        let (mut reached, mut last) = (base.to, Revision::ZERO);
        walk(self.reader, segments, self.room_bytes, |segment| {
            self.reader.segment(segment, &mut |position, effect| {
                if let Effect::Record(encoded) = effect
                    && reached < position
                    && position <= *end
                    && flow.is_continue()
                {
                    let sub = if position.revision == last.main {
                        last.sub + 1
                    } else {
                        0
                    };
                    last = Revision::new(position.revision, sub);
                    flow = visit(last, &encoded);
                }
            })?;
            reached = segment.to;
            Ok(flow)
        })
    }

    fn follow(
        catalog: &Catalog,
        route: Route,
        reader: &'a Reader,
        told: Told<'_>,
    ) -> Result<Self, ArchiveError> {
        let provenance = Provenance {
            timeline: reader.timeline.id().to_owned(),
            position: route.end,
            ..Provenance::default()
        };
        let provenance = provenance.with_epochs(&catalog.lineage, route.end);
        let (base, image) = reader.base(&route.base, told)?;
        let base_compact_revision = image.compact_revision;
        let mut rows = Rows::new(image, route.base.to, route.end);
        let total_bytes = route.segments.iter().map(|segment| segment.bytes).sum();
        let mut progress = Progress::new("reading the changes".to_owned(), total_bytes, "bytes");
        let mut rows_revision = None;
        // The rest is for the file that a restore writes, which is at least as large as the base.
        let room_bytes = reader.available_bytes().saturating_sub(route.base.bytes) / 4;
        walk(reader, &route.segments, room_bytes, |segment| {
            reader.segment(segment, &mut |position, effect| rows.take(position, effect))?;
            rows_revision = rows.end_segment(segment.to);
            progress.advance(segment.bytes, told);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Self {
            image: Image {
                revision: route.end.revision,
                ..rows.image
            },
            time: rows
                .time
                .unwrap_or(route.segments.last().unwrap_or(&route.base).time),
            rows_revision,
            bypassed: Vec::new(),
            reader,
            route,
            provenance,
            base,
            base_compact_revision,
            room_bytes,
        })
    }

    /// The revisions of the puts that are alive at `main`, ascending.
    fn alive_at(&self, main: i64, told: Told<'_>) -> Result<Vec<Revision>, ArchiveError> {
        // 128 bits under random keys stand for a key: no client can choose two that collide.
        let hashers = [RandomState::new(), RandomState::new()];
        let mut alive = HashMap::new();
        self.for_each_record("compacting", told, &mut |revision, encoded| {
            if revision.main > main {
                return ControlFlow::Break(());
            }
            let key = hashers
                .each_ref()
                .map(|hasher| hasher.hash_one(record::key_of(encoded)));
            match record::is_tombstone(encoded) {
                true => alive.remove(&key),
                false => alive.insert(key, revision),
            };
            ControlFlow::Continue(())
        })?;
        let mut revisions: Vec<_> = alive.into_values().collect();
        revisions.sort_unstable();
        Ok(revisions)
    }
}

/// Passes `segments` to `read`. The downloads of the first `room_bytes` stay for the next pass.
fn walk(
    reader: &Reader,
    segments: &[Object],
    room_bytes: u64,
    mut read: impl FnMut(&Object) -> Result<ControlFlow<()>, ArchiveError>,
) -> Result<(), ArchiveError> {
    let (mut passed_bytes, mut flow) = (0, ControlFlow::Continue(()));
    for some in segments.chunks(DOWNLOADS_MAX) {
        reader.prefetch(some);
        for segment in some {
            if flow.is_continue() {
                flow = read(segment)?;
            }
            passed_bytes += segment.bytes;
            if passed_bytes > room_bytes {
                reader.discard(segment);
            }
        }
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}
