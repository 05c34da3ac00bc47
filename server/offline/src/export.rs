//! The state of a member that does not run, as a file of etcd.
//!
//! The directory is only read: a copy of its state is opened elsewhere and its log
//! applied to that to the end, as for a recovery.

use std::{io, path::Path};

use quoin_store::etcd_file::{Export, ExportError};

use crate::{
    error::OfflineError,
    plan::{Plan, Source},
    progress::Told,
    state::State,
};

/// A state that can be written to a file.
#[derive(Debug)]
pub struct StateExport {
    state: State,
    /// Newest revision in it.
    pub revision: i64,
    /// Entries at the end of the log that the member did not know to be committed.
    /// They are in the state: they may have been acknowledged.
    pub uncommitted_count: u64,
    /// What is damaged in the directory, and what that costs.
    pub damage: Vec<String>,
    /// The log is whole and in the state to its end: nothing that the member had is missing.
    pub is_whole: bool,
    was_disputed: bool,
    is_left_behind: bool,
}

impl StateExport {
    /// Reads a directory; a copy of its state is opened below `work_directory`.
    ///
    /// # Errors
    /// It is no member's, or in use, or its state cannot be read.
    pub fn open(
        source: &Source,
        work_directory: &Path,
        told: Told<'_>,
    ) -> Result<Self, OfflineError> {
        let plan = Plan::make(std::slice::from_ref(source), work_directory, told)?;
        let (is_quarantined, was_disputed) = (plan.has_quarantined(), plan.was_disputed());
        let was_dismissed = plan.has_dismissed();
        let (report, state) = plan.into_state()?;
        let mut voters = state.members().into_iter().filter(|it| !it.is_learner);
        let is_left_behind = was_dismissed || !voters.any(|it| it.id == report.member_id);
        if is_quarantined {
            return Err(OfflineError::Unusable(report.damage.join("; ")));
        }
        Ok(Self {
            revision: state.store.revision(),
            uncommitted_count: state.last.index.saturating_sub(report.committed_index),
            is_whole: report.is_log_sound && state.last == report.last,
            was_disputed,
            is_left_behind,
            damage: report.damage,
            state,
        })
    }

    /// Whether the state differed from another member's, and no majority had said which is right.
    #[doc(hidden)]
    pub fn was_disputed(&self) -> bool {
        self.was_disputed
    }

    /// Whether its cluster took writes without it: it is a learner, had not finished joining, or
    /// was removed or halted.
    #[doc(hidden)]
    pub fn is_left_behind(&self) -> bool {
        self.is_left_behind
    }

    /// Whether a standby could have been promoted in its cluster's place.
    #[doc(hidden)]
    pub fn has_had_standby(&self) -> bool {
        self.state.has_had_standby()
    }

    /// Whether its cluster had other members, which may have later writes.
    pub fn has_peers(&self) -> bool {
        self.is_left_behind || self.state.members().len() > 1
    }

    /// Whether another cluster took the writes, or was about to.
    pub fn is_copy(&self) -> bool {
        self.state.shares_revisions()
    }

    /// Writes the image and its SHA-256; returns their length. Blocks.
    ///
    /// # Errors
    /// The state cannot be read, or the file cannot be written.
    pub fn write(&self, out: &mut dyn io::Write) -> Result<u64, ExportError> {
        Export::new(self.state.store.read(), self.state.members()).save(out)
    }

    /// Like [`Self::write`], in the form that every etcd from 3.4 on starts on.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn write_portable(&self, out: &mut dyn io::Write) -> Result<u64, ExportError> {
        let export = Export::new(self.state.store.read(), self.state.members());
        export.portable().save(out)
    }
}
