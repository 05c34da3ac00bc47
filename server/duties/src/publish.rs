//! A member tells the cluster its name and client URLs, and the leader
//! decides the feature level.

use std::time::Duration;

use quoin_base::version;
use quoin_proto::quoinpb::{ClusterVersion, MemberAttributes, command::Request};
use quoin_state::cluster::{announcement, upgrade_mark};
use quoin_state::replica::{Phases, Replica};
use tokio::time::timeout;

/// Pause after a proposal that failed.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Publishes a member's attributes, and finalizes a new cluster.
#[derive(Debug)]
pub struct Publisher(pub Replica);

impl Publisher {
    /// Publishes the member's features and `attributes`, unless they are known already. The last
    /// founder of a new cluster also finalizes it.
    pub async fn publish_member(&self, attributes: MemberAttributes) {
        if !self.is_finalized() {
            // The log may hold an older release's announcement that the checkpoint lacks.
            self.catch_up().await;
            self.mark_if_upgraded().await;
        }
        // First, so that a new member is never taken for one of an older release.
        self.publish(&announcement(attributes.member_id)).await;
        self.publish(&attributes).await;
        self.finalize_if_new().await;
        tracing::info!(
            "local-member-id" = format!("{:x}", attributes.member_id),
            "published local member to cluster through raft"
        );
    }

    pub(super) fn is_finalized(&self) -> bool {
        self.0.backend.read().is_finalized()
    }

    pub(super) async fn mark_if_upgraded(&self) {
        if self
            .0
            .cluster
            .has_had_older_member(&self.0.node.membership())
        {
            self.publish(&upgrade_mark()).await;
        }
    }

    /// Waits until this member has applied all that was committed before.
    pub async fn catch_up(&self) {
        loop {
            let mut passed = std::pin::pin!(self.0.gate.pass());
            loop {
                match timeout(self.0.proposer.timeout(), &mut passed).await {
                    Ok(Ok(())) if !self.0.node.membership().is_empty() => return,
                    Ok(_) => break,
                    Err(_elapsed) => tracing::warn!(
                        error = "no leader yet, or this member is still behind",
                        "failed to publish local member to cluster through raft"
                    ),
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Proposes `attributes` until they are applied here.
    pub async fn publish(&self, attributes: &MemberAttributes) {
        while !self.0.cluster.has(attributes) {
            let request = Request::MemberAttributes(attributes.clone());
            if let Err(error) = self.0.proposer.propose(request).await {
                tracing::warn!(%error, "failed to publish local member to cluster through raft");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Whenever this member leads a cluster without a feature level, decides it.
/// Runs until dropped.
pub(super) async fn decide_version(replica: Replica) {
    let decide = |_term| async {
        if replica.cluster.version().is_none() {
            let version = version::CLUSTER.to_owned();
            let request = Request::ClusterVersion(ClusterVersion { version });
            replica.proposer.propose(request).await?;
            tracing::info!("cluster-version" = "3.7", "set initial cluster version");
        }
        Ok(())
    };
    let terms = replica.terms(Phases::All);
    terms.while_leading("cluster version", decide).await;
}
