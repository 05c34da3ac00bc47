//! One immutable version of everything: what a read transaction holds.
//!
//! A commit and a checkpoint each publish a new view; a reader keeps the one it
//! took. A view pins what it refers to: memory segments through references, cold
//! blocks through its directory, whose engine rows are not removed while a view
//! that knows them lives.

use std::sync::Arc;

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::directory::Directory;
use super::row_table::RowTable;
use super::segment::HotItem;
use super::segment_list::SegmentList;
use crate::backend::format::digest::Digest;
use crate::backend::format::level::{BLOCK_FILE_LEVEL, LEVEL_ROW, level_of};
use crate::backend::format::position::{Applied, Recovered};
use crate::backend::format::table::{AUTH_ENFORCED_ROW, MOVE_ROW, Table};
use crate::backend::format::version::StateVersion;

/// The rows of all small tables.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tables {
    tables: [RowTable; Table::ALL.len()],
}

impl Tables {
    /// The version under which these rows are stored and sent.
    pub(crate) fn version(&self) -> StateVersion {
        let level = self.table(Table::Meta).row(LEVEL_ROW);
        if level_of(level.as_deref()) >= BLOCK_FILE_LEVEL {
            StateVersion::BlockFile
        } else if level.is_some() {
            StateVersion::Epochs
        } else if self.table(Table::Meta).row(MOVE_ROW).is_some() {
            StateVersion::Move
        } else if self.table(Table::Auth).row(AUTH_ENFORCED_ROW).is_some() {
            StateVersion::Auth
        } else {
            StateVersion::Plain
        }
    }

    /// The rows of one table.
    pub(crate) fn table(&self, table: Table) -> &RowTable {
        &self.tables[table.slot()]
    }

    /// The rows of one table, to change them.
    pub(crate) fn table_mut(&mut self, table: Table) -> &mut RowTable {
        &mut self.tables[table.slot()]
    }

    /// These tables with `marks` as the dead marks, which no batch knows.
    pub(crate) fn with_marks(&self, marks: RowTable) -> Self {
        let mut tables = self.clone();
        *tables.table_mut(Table::Dead) = marks;
        tables
    }
}

/// Everything as of one applied Raft entry.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    /// Main revision of the store.
    pub(crate) revision: i64,
    /// Last applied Raft entry.
    pub(crate) applied: Option<Applied>,
    /// Digest of everything applied.
    pub(crate) digest: Digest,
    /// Raft membership as of `applied`, opaque.
    pub(crate) membership: Option<Bytes>,
    /// Records in memory; may hold newer ones than `revision`.
    pub(crate) segments: SegmentList,
    /// Records in the engine.
    pub(crate) directory: Arc<Directory>,
    /// Records up to here are in the directory, or were dropped as dead; the
    /// segments may still hold some of them too.
    pub(crate) checkpointed: Revision,
    /// Small tables.
    pub(crate) tables: Arc<Tables>,
}

impl View {
    /// The last revision a record of this view can have.
    pub(crate) fn last_revision(&self) -> Revision {
        Revision::new(self.revision, i64::MAX)
    }

    /// About the most that a checkpoint writes for the records that are in no block yet.
    pub(crate) fn checkpoint_bytes(&self) -> usize {
        let (after, to) = (self.checkpointed, self.last_revision());
        self.segments.sum(after, to, HotItem::expanded_bytes)
    }

    /// The view's place in the log.
    pub(crate) fn position(&self) -> Recovered {
        Recovered {
            applied: self.applied,
            membership: self.membership.clone(),
            revision: self.revision,
            digest: self.digest,
        }
    }
}
