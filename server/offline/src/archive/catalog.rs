//! The listing of one timeline, and the spans and holes that follow from the names alone.

use std::sync::Arc;

use quoin_archive::{Error, Head, Object, Storage, Timeline, chain};
use quoin_store::mvcc::change_set::Position;

use super::error::Fault;

/// A timeline's objects.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The folder.
    pub timeline: Timeline,
    /// `None` if it is missing or damaged.
    pub head: Option<Head>,
    /// A writer was found corrupt later, so objects with valid checksums may hold wrong data.
    pub is_distrusted: bool,
    /// Oldest first.
    pub bases: Vec<Object>,
    /// Oldest first.
    pub segments: Vec<Object>,
}

/// An unbroken range: every position from `first.to` to `last.to` has a base and segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The oldest base.
    pub first: Object,
    /// The last segment, or else that base.
    pub last: Object,
}

impl Catalog {
    /// Lists every timeline that has had a base, oldest first.
    ///
    /// # Errors
    /// The storage failed, or a format is a later one.
    pub fn read_all(storage: &Arc<dyn Storage>) -> Result<Vec<Self>, Error> {
        let catalogs = Timeline::all(storage)?.into_iter().map(Self::read);
        let mut catalogs = catalogs.collect::<Result<Vec<_>, _>>()?;
        catalogs
            .retain(|catalog| catalog.end() > Position::default() && !catalog.awaits_first_base());
        Ok(catalogs)
    }

    /// Lists one timeline, to which a leader may be writing.
    ///
    /// # Errors
    /// As [`Self::read_all`].
    pub fn read(timeline: Timeline) -> Result<Self, Error> {
        // A leader writes segments, a base that they reach, and the head in this order.
        let (head, mut bases) = (timeline.head()?, timeline.bases()?);
        let start = head.and_then(|head| head.start);
        let start = start.filter(|start| bases.iter().any(|base| base.to == *start));
        // The objects before the start are being expired.
        bases.retain(|base| Some(base.to) >= start);
        let segments = timeline.segments(start.unwrap_or_default(), Position::MAX)?;
        Ok(Self {
            is_distrusted: timeline.is_distrusted()?,
            timeline,
            head,
            bases,
            segments,
        })
    }

    /// Bases, then segments.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.bases.iter().chain(&self.segments)
    }

    /// The furthest position that was ever uploaded, as far as the head and the names tell.
    pub fn end(&self) -> Position {
        let ends = self.objects().map(|object| object.to);
        ends.chain(self.head.and_then(|head| head.end))
            .max()
            .unwrap_or_default()
    }

    /// The restorable ranges, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for &first in &self.bases {
            if spans.last().is_none_or(|span| span.last.to < first.to) {
                let last = chain(&self.segments, first.to, Position::MAX)
                    .pop()
                    .unwrap_or(first);
                spans.push(Span { first, last });
            }
        }
        spans
    }

    /// The gaps and missing objects, oldest first.
    pub fn faults(&self) -> Vec<Fault> {
        let holes = self
            .spans()
            .into_iter()
            .filter_map(|span| self.fault_after(span.last.to));
        self.missing_start()
            .into_iter()
            .chain(holes)
            .chain(self.missing_head())
            .collect()
    }

    /// The reason why no segment continues from `reached`; `None` at the end of the timeline.
    pub(super) fn fault_after(&self, reached: Position) -> Option<Fault> {
        let next_base = self.bases.iter().find(|base| base.to > reached);
        if let Some(base) = next_base.filter(|base| base.from <= reached) {
            return Some(Fault::Gap(reached.revision, base.to.revision));
        }
        let next = next_base.map_or(self.end(), |base| base.to);
        let starts = self.segments.iter().map(|segment| segment.from);
        let next = starts
            .filter(|start| *start > reached)
            .fold(next, Position::min);
        // The head leaves out segments whose base is still being uploaded, or never arrived.
        let is_open_gap =
            next_base.is_none() && self.head.is_some_and(|head| head.end <= Some(reached));
        (next > reached).then(|| match is_open_gap {
            true => Fault::Gap(reached.revision, self.end().revision),
            false => Fault::Missing(reached.revision, next.revision),
        })
    }

    fn awaits_first_base(&self) -> bool {
        self.bases.is_empty() && self.head.is_some_and(|head| head.end.is_none())
    }

    pub(super) fn missing_start(&self) -> Option<Fault> {
        let recorded = self.head.and_then(|head| head.start);
        match self.bases.first() {
            Some(oldest) => recorded.filter(|start| *start < oldest.to),
            None if self.awaits_first_base() => None,
            None => recorded.or(self.segments.first().map(|segment| segment.from)),
        }
        .map(|start| Fault::MissingBase(start.revision))
    }

    pub(super) fn missing_head(&self) -> Option<Fault> {
        self.head
            .is_none()
            .then(|| Fault::NoHead(self.timeline.head_name()))
    }
}
