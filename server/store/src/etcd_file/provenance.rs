//! The timeline of the archive that a state or a snapshot file was taken from.
//!
//! A cluster that is restored or recovered keeps that timeline as its source, and its leaders
//! record it in the archive. Readers can then tell the cluster's past from a drill's. A clone
//! that writes to another archive keeps the timeline's id there, so only the epochs tell it apart.

use prost::Message;

use super::file::Walk;
use super::layout::PROVENANCE;
use super::{EtcdFile, ImportError};
use crate::backend::{self, ARCHIVE_ROW, SOURCE_ROW, Staging, Table};
use crate::bbolt::{Builder, WriteError};
use crate::mvcc::change_set::Position;
use crate::mvcc::lineage::{self, Epoch, Lineage};

/// The timelines that a provenance names before its own.
const EARLIER_MAX: usize = 8;
/// Readers ignore a longer row. A timeline's id has 29 bytes, and a position at most 24.
const BYTES_MAX: usize = 1024;
/// The epochs that are kept from the end of a history, and from where its timeline ends.
const EPOCHS_COUNT: usize = 4;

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
    /// Some epochs of the history that wrote `timeline`, newest first. The first ends at the state
    /// that was taken from that history. Empty before 0.12.16, and without epochs.
    #[prost(message, repeated, tag = "102")]
    pub epochs: Vec<Epoch>,
    /// That state has since passed through a cluster without a timeline, which changed it.
    #[prost(bool, tag = "103")]
    pub is_indirect: bool,
}

impl Provenance {
    /// The timeline that the state's cluster writes or, before its first, its source.
    pub fn of_state(view: &backend::ReadTransaction) -> Option<Self> {
        let own = view
            .row(Table::Meta, ARCHIVE_ROW)
            .and_then(|it| Self::of_row(&it))
            .map(|it| it.with_epochs(&Lineage::read(view), lineage::reached(view)));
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
        while self.encoded_len() > BYTES_MAX {
            let longest = (self.earlier.iter_mut()).max_by_key(|it| it.epochs.len());
            if longest.and_then(|it| it.epochs.pop()).is_none() {
                break;
            }
        }
        self
    }

    /// This timeline, as written by a history with `lineage` up to `reached`.
    #[must_use]
    pub fn with_epochs(mut self, lineage: &Lineage, reached: Position) -> Self {
        let all = lineage.epochs();
        // The cluster may have held many elections since it last uploaded.
        let index_of = |at| all.partition_point(|it| it.end.is_some_and(|end| end < at));
        let (shared, newest) = (index_of(self.position), index_of(reached));
        let is_kept = |at: &usize| {
            let is_before =
                |last: usize| (last.saturating_sub(EPOCHS_COUNT - 1)..=last).contains(at);
            *at <= newest && (is_before(shared) || is_before(newest))
        };
        let kept = (0..all.len()).rev().filter(is_kept).map(|at| Epoch {
            // Readers compare only revisions, and the row must stay short.
            end: Some(Position::of_revision(
                all[at].end.unwrap_or(reached).min(reached).revision,
            )),
            ..all[at]
        });
        self.epochs = kept.collect();
        self
    }

    /// This source, for a cluster that is founded on a state at `revision`.
    #[must_use]
    pub fn founding_at(mut self, revision: i64) -> Self {
        let taken = self.epochs.first().and_then(|it| it.end);
        self.is_indirect |= taken.is_some_and(|it| it.revision != revision);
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

    /// `None` for the files of releases before 0.8.1, and of a history that never had an archive.
    /// An etcd keeps the row of the file from which it was restored.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::lineage::EpochId;

    const LARGE: i64 = 1 << 50;

    /// Each term makes ten revisions, and the timeline ends within the term `archived`.
    fn provenance(name: usize, archived: i64) -> Provenance {
        let at = |term: i64| Position {
            revision: LARGE + 10 * term,
            index: u64::MAX,
        };
        let mut lineage = Lineage::default();
        for term in 1..=20 {
            lineage.end(at(term - 1));
            let (term, nonce) = (term as u64, u64::MAX);
            lineage.begin(EpochId { term, nonce });
        }
        let provenance = Provenance {
            timeline: format!("{name:029}"),
            position: at(archived),
            is_complete: true,
            ..Provenance::default()
        };
        provenance.with_epochs(&lineage, at(20))
    }

    #[test]
    fn the_newest_epochs_are_kept_and_those_at_the_end_of_the_timeline() {
        let terms = |it: Provenance| Vec::from_iter(it.epochs.iter().map(|it| it.id.term));
        assert_eq!(terms(provenance(0, 20)), [20, 19, 18, 17]);
        assert_eq!(terms(provenance(0, 6)), [20, 19, 18, 17, 6, 5, 4, 3]);
    }

    #[test]
    fn a_row_stays_readable_and_keeps_an_epoch_of_each_timeline_after_many_restores() {
        let restore = |source, name| provenance(name, 6).after(&source);
        let last = (1..20).fold(provenance(0, 6), restore);
        assert!(last.encoded_len() <= BYTES_MAX);
        assert_eq!(last.earlier.len(), EARLIER_MAX);
        assert!(last.line().all(|it| it.epochs[0].id.term == 20));
    }
}
