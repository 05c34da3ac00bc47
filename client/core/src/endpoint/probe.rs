//! Asks a member whether it serves.
//!
//! A linearizable member list needs a quorum and a working apply loop, but no permission and no
//! disk. Before its login a client uses gRPC's health check with a demand for a leader instead,
//! because the member would log an anonymous list as a denied call.

use std::sync::Weak;
use std::time::Duration;

use quoin_proto::etcdserverpb::{MemberListRequest, cluster_client::ClusterClient};
use quoin_proto::grpc::health::v1::health_check_response::ServingStatus;
use quoin_proto::grpc::health::v1::{HealthCheckRequest, health_client::HealthClient};
use quoin_proto::reason::Reason;
use tonic::{Status, metadata::MetadataMap};

use crate::connection::Connection;
use crate::error::{Error, ServerErrorKind};
use crate::retry::{Core, demand_leader};

/// The part that the cluster of a member plays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It takes writes, as far as it has said.
    Source,
    /// Another cluster does. This one follows it, or is deposed.
    Standby,
    /// It holds the writes during a switch, which may have opened the other side or may fall back.
    Fenced,
    /// It serves, but was not asked or has refused to tell.
    Unknown,
}

impl Role {
    fn of(metadata: &MetadataMap) -> Self {
        match metadata.get(Reason::KEY) {
            Some(reason) if reason == Reason::Moving.name() => Self::Fenced,
            Some(_) => Self::Standby,
            None => Self::Source,
        }
    }
}

/// Probes with a client's token, without keeping the client alive.
#[derive(Clone, Debug)]
pub(crate) struct Prober(pub(crate) Weak<Core>);

impl Prober {
    /// Prepares the token, if there is one, for a new connection. The probe finds a silent member.
    pub(super) async fn carry_token_over(&self, connection: &Connection, limit: Duration) {
        if let Some(core) = self.0.upgrade() {
            let _ = tokio::time::timeout(limit, core.token.carry_over(&core, connection)).await;
        }
    }

    /// A refusal that concerns the caller comes from a member that serves.
    pub(super) async fn probe(
        &self,
        connection: &Connection,
        limit: Duration,
    ) -> Result<Role, Error> {
        match self.ask(connection, limit, true).await? {
            Some(role) => Ok(role),
            // The other site knows no token of this one.
            None => Ok(self
                .ask(connection, limit, false)
                .await?
                .unwrap_or(Role::Unknown)),
        }
    }

    /// `None` for a refusal that concerns the caller.
    async fn ask(
        &self,
        connection: &Connection,
        limit: Duration,
        may_list: bool,
    ) -> Result<Option<Role>, Error> {
        let (mut request, generation) = {
            let core = self.0.upgrade().ok_or(Error::Closed)?;
            core.token.request_now(&core)
        };
        demand_leader(request.metadata_mut());
        let look_behind_proxy = || {
            if connection.is_proxy() {
                super::proxy::look_behind(self.0.clone(), connection.clone());
            }
        };
        let ask = async {
            if may_list && generation.is_some() {
                let request = request.map(|()| MemberListRequest { linearizable: true });
                let mut client = ClusterClient::new(connection.clone());
                let reply = client.member_list(request).await?;
                if reply.get_ref().header.is_none() {
                    connection.note_proxy();
                }
                look_behind_proxy();
                return Ok(Role::of(reply.metadata()));
            }
            // An earlier look may have lost the token, without which no list shows the proxy.
            look_behind_proxy();
            let request = request.map(|()| HealthCheckRequest::default());
            let reply = HealthClient::new(connection.clone()).check(request).await?;
            match reply.get_ref().status() {
                ServingStatus::NotServing => Err(Status::unavailable("the member is not serving")),
                _ => Ok(Role::of(reply.metadata())),
            }
        };
        let answer = tokio::time::timeout(limit, ask).await;
        let status = match answer.map_err(|_| Error::silent(connection.endpoint()))? {
            Ok(role) => return Ok(Some(role)),
            Err(status) => status,
        };
        let error = Error::from_status(connection.endpoint(), status);
        if error.is_of_token()
            && connection.serial() != 0
            && let Some((core, generation)) = self.0.upgrade().zip(generation)
        {
            core.token.forget(generation).await;
        }
        let is_learner = error.server_kind() == Some(ServerErrorKind::NotSupportedForLearner);
        match error.is_outage() || is_learner {
            true => Err(error),
            false => Ok(None),
        }
    }
}

/// A round trip for which the member needs neither its peers nor its log.
pub(crate) async fn echo(connection: &Connection) {
    // A refusal is an answer too.
    let _ = HealthClient::new(connection.clone())
        .check(HealthCheckRequest::default())
        .await;
}
