//! A leader's attempt at its work, from one `Attach` to the first command that fails.
//!
//! A command whose outcome is unknown may still be committed. The next session's `Attach` voids
//! it, and takes back an unfinished cut or return. So every failure has the same recovery as a
//! change of leader.

use std::{ops::Deref, sync::Arc};

use quoin_proto::quoinapipb::{AnnounceRequest, AnnounceResponse, MovePhase};
use quoin_state::moving::{MoveCommand, MoveMark, MoveStep, Part};
use quoin_state::proposal::ProposalError;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::member::Local;
use crate::{source::Connection, writer};

#[derive(Clone, Debug)]
pub(crate) struct Session {
    local: Arc<Local>,
    term: u64,
    pub(crate) number: u64,
    /// Cancelling it makes the leader begin the next session.
    pub(crate) ended: CancellationToken,
}

impl Deref for Session {
    type Target = Local;

    fn deref(&self) -> &Local {
        &self.local
    }
}

impl Session {
    pub(crate) async fn attach(local: &Arc<Local>, term: u64) -> Result<Self> {
        local.gate.pass().await?;
        let mark = local.mark();
        let mut session = Self {
            local: Arc::clone(local),
            term,
            number: mark.session,
            ended: CancellationToken::new(),
        };
        // Before the first `Begin` there is no mark, and no command to void.
        if mark.phase() != MovePhase::None {
            session.commit(MoveStep::Attach(())).await?;
            session.number += 1;
        }
        if Part::is_any_staged(&local.backend.read()) {
            session.commit(MoveStep::Part(Part::default())).await?;
        }
        Ok(session)
    }

    /// Ends the session unless the step takes effect, also if the caller stops waiting.
    pub(crate) async fn commit(&self, step: MoveStep) -> Result<()> {
        let ends = self.ended.drop_guard_ref();
        self.try_commit(step).await?;
        ends.disarm();
        Ok(())
    }

    /// For steps that name the store's revision, and so cannot take effect twice or late.
    pub(crate) async fn try_commit(&self, step: MoveStep) -> Result<(), ProposalError> {
        self.local
            .submit(MoveCommand {
                term: Some(self.term),
                session: Some(self.number),
                step: Some(step),
            })
            .await
    }

    /// Records that the source has no fence left of the cut or the return before `mark`.
    pub(crate) async fn settle(&self, mark: &MoveMark) -> Result<()> {
        match mark.unsettled() {
            MovePhase::None => Ok(()),
            _ => self.commit(MoveStep::Settled(())).await,
        }
    }

    /// Checks with a quorum that no later session has begun.
    pub(crate) async fn confirm(&self) -> Result<()> {
        self.gate.pass().await?;
        let is_current = self.local.term() == Some(self.term) && self.mark().session == self.number;
        is_current.then_some(()).ok_or(Error::Superseded)
    }

    /// Reports the committed phase to a Quoin source.
    pub(crate) async fn announce(&self, source: &Connection) -> Result<AnnounceResponse> {
        source
            .announce(&self.announcement(), writer::promotion(self))
            .await
    }

    pub(crate) fn announcement(&self) -> AnnounceRequest {
        let mark = self.mark();
        AnnounceRequest {
            instance: mark.instance,
            cluster_id: self.cluster_id,
            source_instance: mark.source.instance,
            epoch: mark.epoch,
            phase: mark.phase,
            is_promoted: mark.is_promoted,
        }
    }
}
