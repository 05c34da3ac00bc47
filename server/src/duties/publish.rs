//! A member tells the cluster its name and client URLs, and the leader
//! decides the feature level.

use std::time::Duration;

use quoin_base::version;
use quoin_proto::quoinpb::{ClusterVersion, MemberAttributes, command::Request};
use quoin_raft::Node;
use quoin_state::{
    cluster::{Cluster, announcement, upgrade_mark},
    proposal::{LeaderView, Proposer, ReadGate},
};
use quoin_store::backend::Backend;
use tokio::{sync::watch, time::timeout};

/// Pause after a proposal that failed.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The parts of a member that publish its attributes and finalize a new cluster.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) node: Node,
    pub(crate) backend: Backend,
    pub(crate) cluster: Cluster,
    pub(crate) proposer: Proposer,
    pub(crate) gate: ReadGate,
    /// The time after which a wait for the leader is logged.
    pub(crate) timeout: Duration,
}

impl Publisher {
    /// Publishes the member's features and `attributes`, unless they are known already. The last
    /// founder of a new cluster also finalizes it.
    pub(crate) async fn publish_member(&self, attributes: MemberAttributes) {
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
        self.backend.read().is_finalized()
    }

    pub(super) async fn mark_if_upgraded(&self) {
        if self.cluster.has_had_older_member(&self.node.membership()) {
            self.publish(&upgrade_mark()).await;
        }
    }

    async fn catch_up(&self) {
        loop {
            let mut passed = std::pin::pin!(self.gate.pass());
            loop {
                match timeout(self.timeout, &mut passed).await {
                    Ok(Ok(())) if !self.node.membership().is_empty() => return,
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
    async fn publish(&self, attributes: &MemberAttributes) {
        while !self.cluster.has(attributes) {
            let request = Request::MemberAttributes(attributes.clone());
            if let Err(error) = self.proposer.propose(request).await {
                tracing::warn!(%error, "failed to publish local member to cluster through raft");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Whenever this member leads a cluster without a feature level, decides it.
/// Runs until dropped.
pub(crate) async fn decide_version(
    member_id: u64,
    proposer: Proposer,
    cluster: Cluster,
    mut leader: watch::Receiver<LeaderView>,
) {
    loop {
        let leads = leader.borrow_and_update().leader == Some(member_id);
        if leads && cluster.version().is_none() {
            let version = ClusterVersion {
                version: version::CLUSTER.to_owned(),
            };
            match proposer.propose(Request::ClusterVersion(version)).await {
                Ok(_) => tracing::info!("cluster-version" = "3.7", "set initial cluster version"),
                Err(error) => {
                    tracing::warn!(%error, "failed to set cluster version");
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            }
        }
        if leader.changed().await.is_err() {
            return;
        }
    }
}
