//! Confirms that the source has no fence, after an abort or a cut that fell back.

use quoin_base::error_chain::error_chain;
use quoin_proto::quoinapipb::{MovePhase, finding::Kind};
use tokio::time::sleep;

use super::verb::{SESSION_TIMEOUT, Verb};
use crate::error::{Error, Result, within};
use crate::member::TICK;
use crate::source::barrier::{self, Cause};
use crate::source::fence::{self, Fence};

/// Why a member of etcd may still raise a fence, which only a running leader here would lift.
enum Doubt {
    /// No endpoint of `--follow` leads to the member with this id.
    Unlisted(u64),
    Other(String),
}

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
        let has_tried_cut = mark.has_tried_cut();
        let doubt = match mark.is_of_etcd() {
            true => self.late_fence_doubt().await,
            false => None,
        };
        match doubt {
            // The operator has accepted this with the cut's `--force`.
            Some(Doubt::Unlisted(id)) if has_tried_cut => {
                let text = format!(
                    "etcd's member {id:x} is missing from --follow; if it hangs, it could still \
                     raise the fence of an earlier cutover"
                );
                self.note(Kind::Warning, text);
            }
            Some(Doubt::Other(doubt)) => {
                let kind = if has_tried_cut {
                    Kind::Obstacle
                } else {
                    Kind::Warning
                };
                let text = format!(
                    "the fence of an earlier cutover could still reach etcd, because {doubt}; keep \
                     this cluster running until `quoinctl move abort` confirms that etcd has none"
                );
                self.note(kind, text);
                return Ok(());
            }
            Some(Doubt::Unlisted(_)) | None => {}
        }
        let text = match mark.is_halted {
            true => "this cluster has stopped following the source, and has no fence there",
            false => "this cluster follows the source, and has no fence of its own there",
        };
        self.note(Kind::Ok, text);
        Ok(())
    }

    async fn late_fence_doubt(&self) -> Option<Doubt> {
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
            Result::Ok(missed)
        };
        let checked = within(2 * SESSION_TIMEOUT, "etcd's members", checked).await;
        Some(Doubt::Other(match checked.flatten() {
            Ok(None) => return None,
            Ok(Some(missed)) if missed.cause == Cause::Unlisted => {
                return Some(Doubt::Unlisted(missed.member_id));
            }
            Ok(Some(missed)) => {
                let id = missed.member_id;
                format!("its member {id:x} hangs or is down (start or remove it)")
            }
            Err(_) if is_seen => "it has one that is not lifted yet".to_owned(),
            Err(error) => format!("it could not be asked ({})", error_chain(&error)),
        }))
    }
}
