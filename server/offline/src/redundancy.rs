//! The proof that a live cluster has everything in a directory that was set aside.
//!
//! Any entry of a log may have been acknowledged, also one that its member did not know to be
//! committed. So the proof is about the state with the whole log applied.

use std::path::Path;

use quoin_base::error_chain::error_chain;
use quoin_failpoint::planted;
use quoin_store::mvcc::ReadTransaction;
use quoin_store::mvcc::lineage::{Ancestry, Point};

use crate::plan::{Plan, Source};
use crate::progress::Told;

/// The place of a member's data in a history.
#[derive(Clone, Copy, Debug)]
pub struct Contents {
    /// The member's cluster.
    pub cluster_id: u64,
    /// The point after the last entry of its log; `None` without a lineage.
    pub end: Option<Point>,
}

/// Why data must not be deleted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeepReason {
    /// The state or the log is damaged, quarantined, or encrypted with another key.
    #[error("it cannot be checked: {0}")]
    Unreadable(String),
    /// The live cluster has another id than this one.
    #[error("it belongs to another cluster, {0:x}")]
    OtherCluster(u64),
    /// The histories have forked.
    #[error("it has log entries that the cluster lacks, and they may have been acknowledged")]
    Forked,
    /// One side has no lineage that reaches the data.
    #[error("the cluster's recorded ancestry does not reach back to it")]
    Unknown,
    /// The state that it would be compared with may be wrong.
    #[error("this member is in quarantine")]
    Quarantined,
}

impl Contents {
    /// Reads a directory as `recover` does, on a copy below `work_directory`. Blocks.
    ///
    /// # Errors
    /// Some of it cannot be read.
    pub fn read(
        source: &Source,
        work_directory: &Path,
        told: Told<'_>,
    ) -> Result<Self, KeepReason> {
        let plan = Plan::make(std::slice::from_ref(source), work_directory, told);
        let read = plan.and_then(Plan::into_state);
        let (report, state) = read.map_err(|error| KeepReason::Unreadable(error_chain(&error)))?;
        if !report.damage.is_empty() {
            return Err(KeepReason::Unreadable(report.damage.join("; ")));
        }
        debug_assert_eq!(
            state.last, report.last,
            "an entry that fails to apply is damage"
        );
        let end = state.store.read().point();
        Ok(Self {
            cluster_id: report.cluster_id,
            end,
        })
    }

    /// Succeeds only if `live`, a state of the cluster `cluster_id` after a read barrier, has all
    /// of these contents. Touches no disk.
    ///
    /// # Errors
    /// That is false, or not proven.
    pub fn check_redundant(
        &self,
        cluster_id: u64,
        live: &ReadTransaction,
    ) -> Result<(), KeepReason> {
        if self.cluster_id != cluster_id {
            return Err(KeepReason::OtherCluster(self.cluster_id));
        }
        match self.end.map(|end| live.ancestry(end)) {
            _ if planted!("enrol-deletes-without-proof") => Ok(()),
            Some(Ancestry::Ancestor) => Ok(()),
            Some(Ancestry::Ahead | Ancestry::Forked { .. }) => Err(KeepReason::Forked),
            Some(Ancestry::Unknown) | None => Err(KeepReason::Unknown),
        }
    }
}
