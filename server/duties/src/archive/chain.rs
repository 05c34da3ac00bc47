//! The leader's knowledge of its timeline: the newest base, and how far segments lead from it.

use std::time::Duration;

use quoin_archive::{Error, Head, Object, Timeline};
use quoin_store::mvcc::change_set::Position;

/// A base is due once its segments have this many times its size, and `SEGMENTS_BYTES_MIN`. So a
/// restore reads a bounded multiple of the state, and bases are a small part of the uploads.
const SEGMENT_BYTES_PER_BASE_BYTE: u64 = 4;
const SEGMENTS_BYTES_MIN: u64 = 1 << 30;

/// A base and the unbroken segments after it.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) timeline: Timeline,
    /// The head as this leader last read or wrote it.
    pub(super) head: Head,
    pub(super) base: Object,
    /// The last segment, or else the base.
    pub(super) last: Object,
    /// The size of the segments after the base.
    pub(super) segments_bytes: u64,
}

/// The cure for a failed check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    /// Objects are missing: list the timeline, and upload them again.
    Survey,
    /// This leader cannot read objects that may be whole: renew the base.
    Base,
    /// The changes after this position are destroyed: count a gap, and close it with a base.
    Gap(Position),
}

/// The result of listing a timeline from its newest base on.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) head: Option<Head>,
    bases: Vec<Object>,
    segments: Vec<Object>,
}

impl Chain {
    pub(super) fn new(timeline: Timeline, head: Head, base: Object) -> Self {
        Self {
            timeline,
            head,
            base,
            last: base,
            segments_bytes: 0,
        }
    }

    pub(super) fn extend(&mut self, segments: &[Object]) {
        for segment in segments {
            // The history hold follows `last`, so compaction would remove what a hole lacks.
            debug_assert!(segment.from <= self.last.to && self.last.to < segment.to);
            self.last = *segment;
            self.segments_bytes += segment.bytes;
        }
    }

    /// Whether the storage still has the base and this leader's head. It does not after the archive
    /// was wiped or unmounted, or when another writer is at work. Blocks.
    pub(super) fn is_in_place(&self) -> Result<bool, Error> {
        Ok(self.timeline.head()?.as_ref() == Some(&self.head) && self.timeline.has(&self.base)?)
    }

    /// Whether this listing has the objects that were `known` with fewer bytes, as a bad copy has.
    pub(super) fn has_shrunk_from(&self, known: &Self) -> bool {
        self.base.rank() == known.base.rank()
            && (self.base.bytes < known.base.bytes || self.segments_bytes < known.segments_bytes)
    }

    /// Measures the base's age at the last change, so that an idle cluster writes no base.
    pub(super) fn needs_base(&self, interval: Duration) -> bool {
        let bytes_max =
            SEGMENTS_BYTES_MIN.max(self.base.bytes.saturating_mul(SEGMENT_BYTES_PER_BASE_BYTE));
        let age = Duration::from_millis(self.last.time.abs_diff(self.base.time));
        self.last.to > self.base.to && (age >= interval || self.segments_bytes > bytes_max)
    }
}

impl Survey {
    /// Lists twice if the objects do not reach `archived`, because a listing may be short. Blocks.
    pub(super) fn take(timeline: &Timeline, archived: Option<Position>) -> Result<Self, Error> {
        let survey = Self::list(timeline)?;
        match survey.unbroken().last().map(|last| last.to) < archived {
            true => Self::list(timeline),
            false => Ok(survey),
        }
    }

    fn list(timeline: &Timeline) -> Result<Self, Error> {
        let (head, bases) = (timeline.head()?, timeline.bases()?);
        let newest = bases.last().map(|base| base.to).unwrap_or_default();
        Ok(Self {
            head,
            bases,
            segments: timeline.segments(newest, Position::MAX)?,
        })
    }

    /// The furthest position that any writer has reached.
    pub(super) fn furthest(&self) -> Option<Position> {
        let last = self.segments.last().or(self.bases.last());
        last.map(|object| object.to)
            .max(self.head.as_ref().and_then(|head| head.end))
    }

    /// All bases, and the segments after the newest; ascending.
    pub(super) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.bases.iter().chain(&self.segments)
    }

    /// The oldest base that readers may expect; `None` if all are lost. No expiry depends on it.
    pub(super) fn start(&self) -> Option<Position> {
        let recorded = self.head.as_ref().and_then(|head| head.start);
        recorded.into_iter().chain([self.bases.first()?.to]).min()
    }

    /// The newest base and the segments that continue it; empty if there is no base.
    pub(super) fn unbroken(&self) -> Vec<Object> {
        let Some(base) = self.bases.last() else {
            return Vec::new();
        };
        [
            vec![*base],
            quoin_archive::chain(&self.segments, base.to, Position::MAX),
        ]
        .concat()
    }
}
