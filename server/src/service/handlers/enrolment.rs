//! A running member's replies to empty managed members.

use std::sync::Arc;

use bytes::Bytes;
use quoin_proto::etcdserverpb::Member;
use quoin_raft::{ForwardError, Node};
use quoin_state::cluster::Cluster;

use super::validate;
use crate::service::leader::calls::{LeaderCall, NOT_PRIMARY};
use crate::service::leader::enrolment_call::{ADMISSION_TIMEOUT, Reply, Request, encode};

/// Keeps a reply below 256 KiB.
const REFUSED_COUNT_MAX: usize = 10_000;

/// Answers surveys, and forwards requests to join to the leader. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct EnrolmentService {
    pub(crate) node: Node,
    pub(crate) cluster: Cluster,
    pub(crate) cluster_id: u64,
    /// This member's `--initial-cluster-token`.
    pub(crate) token: Arc<str>,
    pub(crate) restore_flags: u64,
}

impl EnrolmentService {
    pub(crate) async fn answer(self, request: Bytes) -> Bytes {
        encode(&self.reply(&request).await.unwrap_or_else(Reply::Refused))
    }

    async fn reply(&self, request: &[u8]) -> Result<Reply, String> {
        let has_sender = match Request::decode(request)? {
            Request::Survey { member_id, .. } => {
                self.check_unused(member_id)?;
                // The founders must vote before their membership can be committed.
                let voters = self.node.voters_in_log();
                voters.iter().any(|voters| voters.contains(&member_id))
            }
            Request::Join {
                cluster_id,
                member_id,
                name,
                peer_urls,
                token,
            } => {
                if cluster_id != self.cluster_id || token != *self.token {
                    return Err("it has another --initial-cluster-token, or another cluster".into());
                }
                self.check_unused(member_id)?;
                let peer_urls = validate::peer_urls(&peer_urls);
                self.admit(Member {
                    id: member_id,
                    name,
                    peer_urls: peer_urls.map_err(|status| status.message().to_owned())?,
                    ..Member::default()
                })
                .await?;
                true
            }
        };
        Ok(Reply::Member {
            cluster_id: self.cluster_id,
            origin: self.node.origin(),
            has_sender,
            leader: self.node.status().leader,
            refused: self.node.refused_peers().take(REFUSED_COUNT_MAX).collect(),
            restore_flags: Some(self.restore_flags),
        })
    }

    /// An empty member has a used id only if its volume was rolled back, or it was removed by hand.
    fn check_unused(&self, id: u64) -> Result<(), String> {
        if self.cluster.is_removed(id) || self.cluster.published_name(id).is_some() {
            return Err(format!(
                "the id {id:x} was used before; delete member/enrolment.json and restart"
            ));
        }
        Ok(())
    }

    async fn admit(&self, applicant: Member) -> Result<(), String> {
        if self.node.watch_leader().borrow().leader.is_none() {
            return Err(
                "it has no leader; start the other members, or if most have lost their \
                        data, run `quoinctl recover`"
                    .into(),
            );
        }
        let call = self
            .node
            .request_leader(LeaderCall::Admit(applicant).encode());
        match tokio::time::timeout(ADMISSION_TIMEOUT, call).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ForwardError::Handler(reason))) if reason != NOT_PRIMARY => Err(reason),
            _ => Err("it reaches no leader with a quorum".into()),
        }
    }
}
