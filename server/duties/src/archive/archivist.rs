//! A member's reads and commits of the archive's replicated mark.

use std::ops::Deref;

use quoin_base::budget::Client;
use quoin_failpoint::planted;
use quoin_state::agreement::Subject;
use quoin_state::cluster::{ArchiveCommand, ArchiveMark, ArchiveStep};
use quoin_state::proposal::{Envelope, ProposalError};
use quoin_state::replica::Replica;
use quoin_store::mvcc::lineage::{Ancestry, Lineage, Point};

use super::error::Error;

/// A member in the archive's terms.
#[derive(Debug)]
pub(super) struct Archivist(pub(super) Replica);

impl Deref for Archivist {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.0
    }
}

/// The planted bug leaves the epochs out of all objects, so readers cannot use them either.
pub(super) fn ignores_epochs() -> bool {
    planted!("archive-epochs-ignored")
}

impl Archivist {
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

    /// Puts this member's digest into the log. So the others can still outvote a wrong state that
    /// it uploads just before it is lost.
    pub(super) async fn show_digest(&self) -> Result<(), Error> {
        if self.node.membership().len() > 1
            && let Some(own) = self.agreement.own(self.member_id)
        {
            self.vote(own, Subject::Digest).await?;
        }
        Ok(())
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
        self.commit_as(self.member_id, term, timeline, step).await
    }

    /// The same, with `member_id` as the writer.
    pub(super) async fn commit_as(
        &self,
        member_id: u64,
        term: u64,
        timeline: &str,
        step: ArchiveStep,
    ) -> Result<(), Error> {
        let command = Envelope::archive(ArchiveCommand {
            term,
            timeline: timeline.to_owned(),
            member_id,
            step: Some(step),
        });
        let (reply, _times) = self.proposer.submit(Client::INTERNAL, command).await?;
        reply.map_err(ProposalError::Apply)?;
        Ok(())
    }
}
