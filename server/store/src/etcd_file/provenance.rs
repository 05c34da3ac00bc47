//! The timeline of the archive that a state or a snapshot file was taken from.
//!
//! A cluster that is restored or recovered keeps that timeline as its source, and its leaders
//! record it in the archive. Readers can then tell the cluster's past from a drill's.

use prost::Message;

use super::file::Walk;
use super::layout::PROVENANCE;
use super::{EtcdFile, ImportError};
use crate::backend::{self, ARCHIVE_ROW, SOURCE_ROW, Staging, Table};
use crate::bbolt::{Builder, WriteError};
use crate::mvcc::change_set::Position;

/// The timelines that a provenance names before its own.
const EARLIER_MAX: usize = 8;
/// A timeline's id has 29 bytes, and a position at most 24.
const BYTES_MAX: usize = 1024;

/// A state has the history of `timeline` at least up to `position`. Those two fields have the
/// numbers of the archive's mark, so a mark decodes as the provenance of its state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Provenance {
    /// The timeline's id; never empty.
    #[prost(string, tag = "2")]
    pub timeline: String,
    /// The state may have later changes, which the timeline may lack.
    #[prost(message, required, tag = "4")]
    pub position: Position,
    /// The state had all writes of its history, so any later object of the timeline is a clone's.
    #[prost(bool, tag = "100")]
    pub is_complete: bool,
    /// The timelines that `timeline`'s cluster was made from, nearest first. Their lists are empty.
    #[prost(message, repeated, tag = "101")]
    pub earlier: Vec<Self>,
}

impl Provenance {
    /// The timeline that the state's cluster writes or, before its first, its source.
    pub fn of_state(view: &backend::ReadTransaction) -> Option<Self> {
        let own = view
            .row(Table::Meta, ARCHIVE_ROW)
            .and_then(|it| Self::of_row(&it));
        match (own, Self::source_of(view)) {
            // A recovery has copied the mark of its source.
            (Some(own), Some(source)) if own.timeline != source.timeline => {
                Some(own.after(&source))
            }
            (own, source) => source.or(own),
        }
    }

    /// This timeline, as one whose cluster was made from `source`.
    #[must_use]
    pub fn after(mut self, source: &Self) -> Self {
        let others = source.line().filter(|it| it.timeline != self.timeline);
        let flat = others.take(EARLIER_MAX).map(|it| Self {
            earlier: Vec::new(),
            ..it.clone()
        });
        self.earlier = flat.collect();
        self
    }

    /// This timeline, and then the earlier ones.
    pub fn line(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.earlier)
    }

    /// The timeline from which the state's cluster was restored or recovered.
    pub fn source_of(view: &backend::ReadTransaction) -> Option<Self> {
        Self::of_row(&view.row(Table::Meta, SOURCE_ROW)?)
    }

    /// Makes this the source of a state that founds a cluster.
    pub fn store_in(&self, staging: &mut Staging) {
        staging.put_meta(SOURCE_ROW, self.encode_to_vec().into());
    }

    /// `None` for the files of etcd, of releases before 0.8.1, and of a cluster without an archive.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn of_file(file: &EtcdFile) -> Result<Option<Self>, ImportError> {
        let mut found = None;
        file.for_each(file.needed("meta")?, &mut |key, value| {
            if key == PROVENANCE && value.len() <= BYTES_MAX {
                found = Self::of_row(value);
            }
            Ok::<_, Walk>(())
        })?;
        Ok(found)
    }

    /// Adds the row to the bucket `meta`.
    pub(super) fn write(&self, out: &mut Builder<'_>) -> Result<(), WriteError> {
        out.row(PROVENANCE, &self.encode_to_vec())
    }

    /// A row that does not decode proves no descent, and the data is whole without it.
    fn of_row(row: &[u8]) -> Option<Self> {
        Self::decode(row).ok().filter(|it| !it.timeline.is_empty())
    }
}
