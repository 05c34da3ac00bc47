//! Finalizes a new cluster, and reminds the operator of an upgraded one.
//!
//! A cluster is new if it began empty or from a backup, and no member of an older release has ever
//! published itself in it. Only the operator finalizes any other cluster.

use std::time::Duration;

use quoin_base::budget::Client;
use quoin_state::proposal::Envelope;
use tokio::time::sleep;

use super::publish::{Publisher, RETRY_PAUSE};

/// Pause between two checks of a new cluster that waits for a founder.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between two log lines about an upgrade that is not finalized.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

impl Publisher {
    /// Finalizes the cluster if it is new and all its members have announced this release.
    /// The caller has passed a read barrier.
    pub(super) async fn finalize_if_new(&self) {
        // In this order, because an upgraded member marks the cluster before it announces itself.
        while !self.is_finalized() && self.have_all_announced() && self.is_new() {
            let command = Envelope::finalize_new_cluster();
            if let Err(error) = self.0.proposer.submit(Client::INTERNAL, command).await {
                tracing::warn!(%error, "failed to finalize the formats of the new cluster");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Runs until the cluster is finalized. The last founder normally does that as it starts, but
    /// it may crash first, or be removed without ever starting.
    pub(crate) async fn await_finalization(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.is_finalized() {
                return;
            }
            let is_due = self.have_all_announced() || !self.is_new();
            if is_due && self.0.gate.pass().await.is_ok() {
                if !self.is_new() {
                    break;
                }
                self.finalize_if_new().await;
            }
        }
        self.mark_if_upgraded().await;
        while !self.is_finalized() {
            tracing::warn!(
                "the upgrade is not finalized, so the newer formats are off; when every member \
                 is upgraded and you need no rollback, run `quoinctl upgrade finalize`"
            );
            sleep(REMINDER_INTERVAL).await;
        }
    }

    fn have_all_announced(&self) -> bool {
        let members = self.0.node.membership();
        let has_announced = |id| self.0.cluster.has_announced_level(id);
        !members.is_empty() && members.iter().all(|member| has_announced(member.id))
    }

    fn is_new(&self) -> bool {
        let state = self.0.backend.read();
        // Only an older release finalizes to a lower level than this one's.
        state.level() == 0
            && state.began_empty_or_imported()
            && !self
                .0
                .cluster
                .has_had_older_member(&self.0.node.membership())
    }
}
