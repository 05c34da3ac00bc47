//! The changes of one key in a timeline.
//!
//! An archive has no index, so the search reads objects from the newest back until it has enough.
//! Segments have every change, and stamps with the times. The first base of a span adds the
//! changes that the cluster had not compacted by then.

use std::{collections::BTreeMap, ops::ControlFlow};

use quoin_archive::{Object, chain};
use quoin_proto::quoinapipb::Version;
use quoin_store::etcd_file::LivePairs;
use quoin_store::mvcc::change_set::{Effect, Position};
use quoin_store::mvcc::record;

use super::pairs::copy_of;
use super::reader::{DOWNLOADS_MAX, Reader};
use super::{catalog::Catalog, error::ArchiveError};
use crate::progress::{Progress, Told};

/// The result of a search.
#[derive(Debug)]
pub struct Versions {
    /// Newest first.
    pub found: Vec<Version>,
    /// The first and last revision of each range in which the archive may lack changes of the key,
    /// newest first.
    pub hidden: Vec<(i64, i64)>,
}

struct Search<'a> {
    reader: &'a Reader,
    key: &'a [u8],
    count_max: usize,
    /// The newest revision that is not searched yet.
    last: i64,
    /// By revision; the newest `count_max`.
    found: BTreeMap<i64, Version>,
    found_bytes: usize,
}

impl Versions {
    /// Finds the newest `count_max` changes of `key` up to the revision `last`. Blocks.
    ///
    /// # Errors
    /// An object on the way cannot be used, or the changes take more than a gibibyte.
    pub fn read(
        catalog: &Catalog,
        reader: &Reader,
        key: &[u8],
        last: i64,
        count_max: usize,
        told: Told<'_>,
    ) -> Result<Self, ArchiveError> {
        let mut search = Search {
            reader,
            key,
            count_max,
            last,
            found: BTreeMap::new(),
            found_bytes: 0,
        };
        let (mut spans, mut hidden) = (catalog.spans(), Vec::new());
        while !search.is_done() {
            let span = spans.pop();
            // Revision 1 is the empty store.
            let end = span.map_or(1, |span| span.last.to.revision);
            hidden.extend((end < search.last).then_some((end + 1, search.last)));
            search.last = search.last.min(end);
            let Some(span) = span else { break };
            let goal = Position::of_revision(search.last);
            search.segments(&chain(&catalog.segments, span.first.to, goal), told)?;
            let earlier_end = spans.last().map_or(1, |span| span.last.to.revision);
            if !search.is_done() && search.last > earlier_end {
                search.base(&span.first, earlier_end, told)?;
            }
        }
        if search.found_bytes > LivePairs::BYTES_MAX {
            return Err(ArchiveError::TooLarge);
        }
        Ok(Self {
            found: search.found.into_values().rev().collect(),
            hidden,
        })
    }
}

impl Search<'_> {
    fn is_done(&self) -> bool {
        self.found.len() >= self.count_max || self.found_bytes > LivePairs::BYTES_MAX
    }

    fn segments(&mut self, segments: &[Object], told: Told<'_>) -> Result<(), ArchiveError> {
        let total_bytes = segments.iter().map(|segment| segment.bytes).sum();
        let mut progress = Progress::new("searching the changes".to_owned(), total_bytes, "bytes");
        for some in segments.rchunks(DOWNLOADS_MAX) {
            self.reader.prefetch(some);
            for segment in some.iter().rev() {
                self.segment(segment)?;
                progress.advance(segment.bytes, told);
                if self.is_done() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn segment(&mut self, segment: &Object) -> Result<(), ArchiveError> {
        let (reader, mut unstamped) = (self.reader, 0);
        reader.segment(segment, &mut |position, effect| match effect {
            Effect::Record(encoded) => self.take(&encoded, segment.time, false),
            Effect::Time(time) if unstamped <= self.last => {
                for (_, version) in self.found.range_mut(unstamped..=self.last) {
                    version.time = time;
                }
                unstamped = position.revision + 1;
            }
            _ => {}
        })?;
        reader.discard(segment);
        self.last = self.last.min(segment.from.revision);
        Ok(())
    }

    /// Leaves the changes up to `earlier_end` to the span before, which has their times.
    fn base(
        &mut self,
        base: &Object,
        earlier_end: i64,
        told: Told<'_>,
    ) -> Result<(), ArchiveError> {
        let (file, image) = self.reader.base(base, told)?;
        // A compaction keeps the version that is alive, so it removes no change after a kept one.
        let mut unknown = image.compact_revision.unwrap_or(0);
        let walked = file.for_each_record(&mut |revision, encoded| {
            if record::key_of(encoded) == self.key {
                unknown = unknown.min(revision.main - 1);
                if revision.main > earlier_end {
                    self.take(encoded, base.time, true);
                }
            }
            ControlFlow::Continue(())
        });
        self.reader.discard(base);
        self.last = self.last.min(unknown.max(earlier_end));
        walked
            .map(drop)
            .map_err(|error| self.reader.damaged(base, &error.to_string()))
    }

    fn take(&mut self, encoded: &[u8], time: i64, unmarked: bool) {
        if record::key_of(encoded) == self.key
            && self.found_bytes <= LivePairs::BYTES_MAX
            && let Some(pair) = copy_of(encoded).filter(|pair| pair.mod_revision <= self.last)
        {
            self.found_bytes += LivePairs::weight(&pair);
            let (revision, deleted) = (pair.mod_revision, pair.version == 0);
            self.found.insert(
                revision,
                Version {
                    kv: Some(pair),
                    deleted,
                    time,
                    unmarked,
                },
            );
            if self.found.len() > self.count_max
                && let Some((_, oldest)) = self.found.pop_first()
            {
                self.found_bytes -= oldest.kv.as_ref().map_or(0, LivePairs::weight);
            }
        }
    }
}
