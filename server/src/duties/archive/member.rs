//! The parts of a running member that the archive's tasks use.

use quoin_base::budget::Client;
use quoin_failpoint::planted;
use quoin_raft::Node;
use quoin_state::cluster::{ArchiveCommand, ArchiveMark, ArchiveStep, Cluster, Feature};
use quoin_state::proposal::{Envelope, LeaderView, ProposalError, Proposer, ReadGate};
use quoin_state::{agreement::Quarantine, apply::CompactionWatch, moving::Moving};
use quoin_store::mvcc::lineage::{Ancestry, Lineage, Point};
use quoin_store::{backend::Backend, mvcc::Store};
use tokio::sync::watch;

use super::error::Error;

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    pub(crate) store: Store,
    pub(crate) backend: Backend,
    pub(crate) cluster: Cluster,
    pub(crate) moving: Moving,
    pub(crate) quarantine: Quarantine,
    pub(crate) compaction: CompactionWatch,
    pub(crate) node: Node,
    pub(crate) proposer: Proposer,
    pub(crate) gate: ReadGate,
    pub(crate) leader: watch::Receiver<LeaderView>,
}

/// The planted bug leaves the epochs out of all objects, so readers cannot use them either.
pub(super) fn ignores_epochs() -> bool {
    planted!("archive-epochs-ignored")
}

impl Member {
    /// The mark as this member has applied it.
    pub(super) fn mark(&self) -> ArchiveMark {
        ArchiveMark::read(&self.backend.read(), self.cluster_id)
    }

    /// `None` until the cluster's upgrade is finalized.
    pub(super) fn lineage(&self) -> Option<Lineage> {
        Some(self.store.read().lineage())
            .filter(|lineage| lineage.last().is_some() && !ignores_epochs())
    }

    /// Whether `point` is known to be of another history. The member must be current.
    pub(super) fn is_foreign(&self, point: Option<Point>) -> bool {
        point.is_some_and(|point| match self.store.read().ancestry(point) {
            Ancestry::Ancestor => false,
            Ancestry::Ahead | Ancestry::Forked { .. } => true,
            // The list has dropped the epoch, so only an earlier leader's mark vouches for it.
            Ancestry::Unknown => {
                self.lineage().is_none() || Some(point.position) > self.mark().archived
            }
        })
    }

    /// Checked only before a timeline begins. After that an older member must not block the hold,
    /// so it meets the next command and stops.
    pub(super) fn check_releases(&self) -> Result<(), Error> {
        let outdated = self
            .cluster
            .first_without(self.node.membership(), Feature::Archive);
        outdated.map_or(Ok(()), |id| Err(Error::Outdated(id)))
    }

    /// Commits `step` from any member, in the current term and timeline.
    pub(super) async fn ask(&self, step: ArchiveStep) -> Result<(), Error> {
        let term = self.leader.borrow().term;
        self.commit(term, &self.mark().timeline, step).await
    }

    /// Commits `step`, unless the term or the timeline has changed.
    pub(super) async fn commit(
        &self,
        term: u64,
        timeline: &str,
        step: ArchiveStep,
    ) -> Result<(), Error> {
        let command = Envelope::archive(ArchiveCommand {
            term,
            timeline: timeline.to_owned(),
            member_id: self.member_id,
            step: Some(step),
        });
        let (reply, _times) = self.proposer.submit(Client::INTERNAL, command).await?;
        reply.map_err(ProposalError::Apply)?;
        Ok(())
    }
}
