//! `quoinapipb.Topology`: this member's round trips and sync time, without a quorum.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::config::ServerConfig;
use quoin_proto::{
    etcdserverpb::Member,
    quoinapipb::{LinksRequest, LinksResponse, PeerLink},
    server::quoinapipb::topology_server::Topology,
};
use quoin_raft::{RosterError, ask_roster};
use tonic::{Request, Response, Status};

use crate::service::Context;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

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

    /// Why a new handshake fails at all of `urls`. Open connections outlive their certificates, so
    /// a bad renewal would otherwise show only at the next restart.
    async fn rejection(&self, urls: &[String]) -> Option<String> {
        let (transport, mut rejection) = (self.context.peers.upgrade()?, None);
        for url in urls {
            url.starts_with("https:").then_some(())?;
            let error = ask_roster(&*transport, url, HANDSHAKE_TIMEOUT).await.err();
            rejection = Some(error.filter(is_rejection)?.to_string());
        }
        rejection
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
            PeerLink {
                id: member.id,
                name: member.name,
                is_learner: member.is_learner,
                round_trip_micros: link.and_then(|it| it.round_trip).map(micros),
                error: link.and_then(|it| it.error.clone()).unwrap_or_default(),
                dial_error: link
                    .and_then(|it| it.dial_error.clone())
                    .unwrap_or_default(),
                is_replication_failing: link.is_some_and(|it| it.is_replication_failing),
            }
        };
        let mut others = cluster.members(node.membership());
        others.retain(|member| member.id != raft.member_id);
        let peers = join_all(others.into_iter().map(async |member| {
            let urls = member.peer_urls.clone();
            let mut link = peer(member);
            if link.round_trip_micros.is_some() {
                link.error = self.rejection(&urls).await.unwrap_or_default();
            }
            link
        }));
        Ok(Response::new(LinksResponse {
            header: Some(self.context.current_header()),
            is_leader: raft.leader == Some(raft.member_id),
            is_learner: raft.is_learner,
            leader_priority: links.priority.into(),
            sync_micros: links.sync.map(micros),
            peers: peers.await,
            ..self.settings.clone()
        }))
    }
}

fn is_rejection(error: &RosterError) -> bool {
    error
        .io()
        .is_some_and(|it| it.kind() == std::io::ErrorKind::InvalidData)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
