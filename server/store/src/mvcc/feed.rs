//! Everything that changed between a position and a view, as one ordered stream.
//!
//! Records come from the backend, also from below the compact revision while the history hold
//! keeps them. Rows and compactions come from the journal. A feed pins blocks but no epoch, so a
//! slow reader does not delay compaction.

use std::ops::ControlFlow;

use quoin_base::revision::Revision;
use quoin_failpoint::planted;

use super::change_set::{Change, DATA_TABLES, Effect, Position, Row};
use super::hold::{HOLD_ROW, held_revision};
use super::journal::Journal;
use super::{Error, ReadTransaction, Store};
use crate::backend::{self, Table};

/// The changes after one position.
#[derive(Debug)]
pub struct Feed {
    records: backend::ReadTransaction,
    compact_revision: Option<i64>,
    /// `None` if the journal does not reach back to the start.
    journaled: Option<Vec<Change>>,
    end: Position,
}

/// Why a feed cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// Compaction may have removed records that the feed needs.
    #[error("the history after revision {0} is compacted")]
    Compacted(i64),
    /// The backend failed.
    #[error(transparent)]
    Store(#[from] Error),
}

impl Feed {
    /// The changes of `store` after `start`, as far as `view` has them.
    ///
    /// # Errors
    /// They are compacted, or the backend is damaged.
    pub fn open(store: &Store, view: &ReadTransaction, start: Position) -> Result<Self, FeedError> {
        let held = held_revision(view.backend().row(Table::Meta, HOLD_ROW));
        if view
            .stored_compact_revision()?
            .is_some_and(|compacted| start.revision < compacted.min(held))
        {
            return Err(FeedError::Compacted(start.revision));
        }
        Self::pinned(store.journal(), view, start)
    }

    /// Like [`Self::open`], for a view whose `HistoryPin` keeps the records after `start`.
    /// Without a journal, the feed ends with whole tables.
    ///
    /// # Errors
    /// The backend is damaged.
    pub fn pinned(
        journal: Option<&Journal>,
        view: &ReadTransaction,
        start: Position,
    ) -> Result<Self, FeedError> {
        let records = view.backend().clone().without_caching();
        let compact_revision = view.stored_compact_revision()?;
        let position = view.position();
        let journaled = journal.and_then(|journal| journal.between(start, position));
        let end = match &journaled {
            Some(changes) => {
                let last = changes.last().map_or(start, |change| change.position);
                last.max(Position::of_revision(position.revision))
            }
            None => position.max(start),
        };
        Ok(Self {
            records,
            compact_revision,
            journaled,
            end,
        })
    }

    /// The position of the last change; the start if there is none.
    pub fn end(&self) -> Position {
        self.end
    }

    /// Whether rows change at their own positions. Otherwise whole tables come at the end, and
    /// only the keys are exact before it.
    pub fn has_row_history(&self) -> bool {
        self.journaled.is_some()
    }

    /// Passes the changes after `from`, which is not before the start, to `visit` until it breaks.
    /// Blocks on disk reads.
    ///
    /// # Errors
    /// The backend failed, or lacks a record.
    pub fn read(
        &self,
        from: Position,
        visit: &mut dyn FnMut(&Change) -> ControlFlow<()>,
    ) -> Result<(), FeedError> {
        let journaled = self.journaled.iter().flatten();
        let mut rows = journaled
            .skip_while(|change| change.position <= from)
            .peekable();
        let mut last = Revision::new(from.revision, 0);
        let (mut flow, mut is_contiguous) = (ControlFlow::Continue(()), true);
        let mains = from.revision + 1..=self.end.revision;
        let scanned = self.records.scan(mains, &mut |revision, record| {
            // A release that does not know the hold may have compacted this state.
            is_contiguous = revision == Revision::new(last.main + 1, 0)
                || revision == Revision::new(last.main, last.sub + 1);
            if !is_contiguous {
                return ControlFlow::Break(());
            }
            last = revision;
            let position = Position::of_revision(revision.main);
            let record = Change::new(position, Effect::Record(record.clone()));
            while let Some(row) = rows.next_if(|row| row.position < position) {
                flow = visit(row);
                flow?;
            }
            flow = visit(&record);
            flow
        });
        scanned.map_err(Error::from)?;
        if flow.is_break() {
            return Ok(());
        }
        if !is_contiguous || last.main < self.end.revision {
            return Err(FeedError::Compacted(from.revision));
        }
        let _ = match self.has_row_history() || planted!("archive-tables-not-resent") {
            true => rows.try_for_each(visit),
            false => self.whole_tables(&mut |effect| visit(&Change::new(self.end, effect))),
        };
        Ok(())
    }

    fn whole_tables(&self, visit: &mut dyn FnMut(Effect) -> ControlFlow<()>) -> ControlFlow<()> {
        visit(Effect::ClearRows(()))?;
        for table in DATA_TABLES {
            for (key, value) in self.records.rows(table) {
                visit(Effect::Row(Row::new(table, key, Some(value))))?;
            }
        }
        self.compact_revision
            .map(Effect::Compaction)
            .into_iter()
            .try_for_each(visit)
    }
}

impl ReadTransaction {
    /// The position of the backend below this view.
    #[doc(hidden)]
    pub fn position(&self) -> Position {
        Position {
            revision: self.stored_revision(),
            index: self.records.applied().map_or(0, |applied| applied.index),
        }
    }
}
