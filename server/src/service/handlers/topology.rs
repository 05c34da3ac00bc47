//! `quoinapipb.Topology`: this member's round trips and sync time, from local state alone.

use std::time::Duration;

use quoin_base::config::ServerConfig;
use quoin_proto::{
    etcdserverpb::Member,
    quoinapipb::{LinksRequest, LinksResponse, PeerLink},
    server::quoinapipb::topology_server::Topology,
};
use tonic::{Request, Response, Status};

use crate::service::Context;

#[derive(Debug)]
pub(crate) struct TopologyService {
    context: Context,
    /// The fields of the reply that come from flags.
    settings: LinksResponse,
}

impl TopologyService {
    pub(crate) fn new(config: &ServerConfig, context: Context) -> Self {
        let settings = LinksResponse {
            name: config.name.clone(),
            heartbeat_interval_micros: micros(config.heartbeat_interval),
            election_timeout_micros: micros(config.election_timeout),
            ..LinksResponse::default()
        };
        Self { context, settings }
    }
}

#[tonic::async_trait]
impl Topology for TopologyService {
    async fn links(
        &self,
        _request: Request<LinksRequest>,
    ) -> Result<Response<LinksResponse>, Status> {
        let (node, cluster) = (&self.context.node, &self.context.cluster);
        let (raft, links) = (node.status(), node.links());
        let peer = |member: Member| {
            let link = links.peers.iter().find(|link| link.id == member.id);
            let redial = self.context.redial_failures.lock().get(&member.id).cloned();
            PeerLink {
                id: member.id,
                name: member.name,
                is_learner: member.is_learner,
                round_trip_micros: link.and_then(|it| it.round_trip).map(micros),
                error: link
                    .and_then(|it| it.error.clone())
                    .or(redial)
                    .unwrap_or_default(),
                dial_error: link
                    .and_then(|it| it.dial_error.clone())
                    .unwrap_or_default(),
                is_replication_failing: link.is_some_and(|it| it.is_replication_failing),
            }
        };
        let mut others = cluster.members(node.membership());
        others.retain(|member| member.id != raft.member_id);
        Ok(Response::new(LinksResponse {
            header: Some(self.context.current_header()),
            is_leader: raft.leader == Some(raft.member_id),
            is_learner: raft.is_learner,
            leader_priority: links.priority.into(),
            sync_micros: links.sync.map(micros),
            peers: others.into_iter().map(peer).collect(),
            ..self.settings.clone()
        }))
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
