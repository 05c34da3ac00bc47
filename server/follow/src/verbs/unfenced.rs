//! Confirms that the source has no fence, after an abort or a cut that fell back.

use quoin_base::error_chain::error_chain;
use quoin_proto::quoinapipb::{MovePhase, finding::Kind};
use tokio::time::sleep;

use super::verb::{SESSION_TIMEOUT, Verb};
use crate::error::{Error, Result, within};
use crate::member::TICK;
use crate::source::barrier::{self, Cause};
use crate::source::fence::{self, Fence};

impl Verb {
    /// Waits until the source has no fence of this cluster.
    pub(super) async fn await_settled(&mut self) -> Result<()> {
        let settled = self.local.moving.wait_for(|mark| {
            mark.phase() != MovePhase::Cutting && mark.unsettled() == MovePhase::None
        });
        within(
            SESSION_TIMEOUT,
            "the source, which may still be fenced",
            settled,
        )
        .await?;
        if self.local.mark().phase() == MovePhase::Open {
            return Err(Error::Superseded);
        }
        let mark = self.local.mark();
        if mark.is_of_etcd() && self.local.may_have_missed_cut(&mark) {
            let alarms = fence::alarms(&*self.local.link()?.shared_now().await?).await?;
            if alarms.iter().any(|it| Fence::of(&mark).is_kin(it)) {
                return Err(Error::MissedCut);
            }
        }
        if mark.is_of_etcd()
            && let Some(doubt) = self.late_fence_doubt().await
        {
            // Each seed takes at most two epochs, so any further one is that of a cut.
            let kind = match mark.epoch > 2 * mark.breaks_count {
                true => Kind::Obstacle,
                false => Kind::Warning,
            };
            let text = format!(
                "the fence of an earlier cutover could still reach etcd, because {doubt}; keep \
                 this cluster running until `quoinctl move abort` confirms that etcd has none"
            );
            self.note(kind, text);
            return Ok(());
        }
        let text = match mark.is_halted {
            true => "this cluster has stopped following the source, and has no fence there",
            false => "this cluster follows the source, and has no fence of its own there",
        };
        self.note(Kind::Ok, text);
        Ok(())
    }

    /// Why a member of etcd may still raise a fence, which only a running leader here would lift.
    async fn late_fence_doubt(&self) -> Option<String> {
        let (local, fence) = (&self.local, Fence::of(&self.local.mark()));
        let mut is_seen = false;
        let checked = async {
            let (link, etcd) = (local.link()?, local.link()?.shared_now().await?);
            let missed = barrier::commit_through_all(link, &etcd).await?;
            // The session's next poll lifts a fence that was ahead of the barrier.
            while !fence.sort_alarms(&etcd).await?.0.is_empty() {
                is_seen = true;
                sleep(TICK / 4).await;
            }
            Result::Ok(missed.filter(|it| it.cause != Cause::Unlisted))
        };
        let checked = within(2 * SESSION_TIMEOUT, "etcd's members", checked).await;
        match checked.flatten() {
            Ok(missed) => Some(format!(
                "its member {:x} hangs or is down (start or remove it)",
                missed?.member_id
            )),
            Err(_) if is_seen => Some("it has one that is not lifted yet".to_owned()),
            Err(error) => Some(format!("it could not be asked ({})", error_chain(&error))),
        }
    }
}
