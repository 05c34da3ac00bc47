//! The parts of a running member that the archive's tasks use.

use quoin_base::budget::Client;
use quoin_raft::Node;
use quoin_state::cluster::{ArchiveCommand, ArchiveMark, ArchiveStep, Cluster, Feature};
use quoin_state::proposal::{Envelope, LeaderView, ProposalError, Proposer, ReadGate};
use quoin_state::{agreement::Quarantine, apply::CompactionWatch};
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
    pub(crate) quarantine: Quarantine,
    pub(crate) compaction: CompactionWatch,
    pub(crate) node: Node,
    pub(crate) proposer: Proposer,
    pub(crate) gate: ReadGate,
    pub(crate) leader: watch::Receiver<LeaderView>,
}

impl Member {
    /// The mark as this member has applied it.
    pub(super) fn mark(&self) -> ArchiveMark {
        ArchiveMark::read(&self.backend.read(), self.cluster_id)
    }

    /// Commits `step`, unless the term or the timeline has changed.
    pub(super) async fn commit(
        &self,
        term: u64,
        timeline: &str,
        step: ArchiveStep,
    ) -> Result<(), Error> {
        let members = self.cluster.members(self.node.membership());
        if let Some(outdated) = members
            .iter()
            .find(|it| self.cluster.lacks(it, Feature::Archive))
        {
            return Err(Error::Outdated(outdated.id));
        }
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
