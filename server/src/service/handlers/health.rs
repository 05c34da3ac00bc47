//! `grpc.health.v1.Health`: the server as a whole serves as soon as it
//! accepts requests, whether or not there is a leader. Source: etcd 3.7. A member
//! in quarantine does not serve, nor, with the gate StopGRPCServiceOnDefrag, one that defragments.

use std::{collections::HashMap, pin::Pin};

use futures_util::{Stream, StreamExt, stream};
use quoin_base::config::{FeatureGate, FeatureGates};
use quoin_proto::{
    grpc::health::v1::{
        HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
        health_check_response::ServingStatus,
    },
    server::health::health_server::Health,
};
use quoin_state::{agreement::Quarantine, moving::Moving};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::service::status;

/// Counts the running Defragment calls for the health service, if the gate is on.
#[derive(Debug, Clone)]
pub(crate) struct DefragCalls {
    is_enabled: bool,
    running: watch::Sender<usize>,
}

impl DefragCalls {
    pub(crate) fn new(gates: &FeatureGates) -> Self {
        Self {
            is_enabled: gates.is_enabled(FeatureGate::StopGrpcServiceOnDefrag),
            running: watch::Sender::new(0),
        }
    }

    /// The member reports NOT_SERVING until every such guard is dropped.
    pub(crate) fn begin(&self) -> Option<DefragGuard<'_>> {
        if !self.is_enabled {
            return None;
        }
        self.running.send_modify(|count| *count += 1);
        let (status, reason) = ("NOT_SERVING", "defrag is active");
        tracing::warn!(service = "", status, reason, "grpc service status changed");
        Some(DefragGuard(&self.running))
    }
}

/// One running Defragment call.
#[derive(Debug)]
pub(crate) struct DefragGuard<'a>(&'a watch::Sender<usize>);

impl Drop for DefragGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
        if *self.0.borrow() == 0 {
            let status = "SERVING";
            tracing::info!(service = "", status, "grpc service status changed");
        }
    }
}

/// Answers for the service name "" only.
#[derive(Debug)]
pub(crate) struct HealthService {
    closing: CancellationToken,
    quarantine: Quarantine,
    defrag: DefragCalls,
    moving: Moving,
}

impl HealthService {
    /// The service; its streams end with `closing`.
    pub(crate) fn new(
        closing: CancellationToken,
        quarantine: Quarantine,
        defrag: DefragCalls,
        moving: Moving,
    ) -> Self {
        Self {
            closing,
            quarantine,
            defrag,
            moving,
        }
    }

    fn is_out_of_service(&self) -> bool {
        self.quarantine.is_active() || *self.defrag.running.borrow() > 0
    }

    fn of_server(&self, request: &HealthCheckRequest) -> Result<HealthCheckResponse, Status> {
        if request.service.is_empty() {
            Ok(response(self.is_out_of_service()))
        } else {
            Err(status::unknown_service())
        }
    }
}

fn response(is_out_of_service: bool) -> HealthCheckResponse {
    let status = if is_out_of_service {
        ServingStatus::NotServing
    } else {
        ServingStatus::Serving
    };
    HealthCheckResponse {
        status: status as i32,
    }
}

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(status::probed(
            &self.moving,
            self.of_server(request.get_ref())?,
        ))
    }

    async fn list(
        &self,
        _request: Request<HealthListRequest>,
    ) -> Result<Response<HealthListResponse>, Status> {
        let server = response(self.is_out_of_service());
        let statuses = HashMap::from([(String::new(), server)]);
        Ok(Response::new(HealthListResponse { statuses }))
    }

    type WatchStream =
        Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send + 'static>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let closing = self.closing.clone().cancelled_owned();
        if !request.get_ref().service.is_empty() {
            let unknown = HealthCheckResponse {
                status: ServingStatus::ServiceUnknown as i32,
            };
            let forever = stream::once(std::future::ready(Ok(unknown))).chain(stream::pending());
            return Ok(Response::new(Box::pin(forever.take_until(closing))));
        }
        // The stream stays open until the client leaves or the server stops.
        let sources = (self.quarantine.subscribe(), self.defrag.running.subscribe());
        let changes = stream::unfold(
            (sources, None),
            |((mut quarantine, mut defrag), told)| async move {
                loop {
                    let is_quarantined = quarantine.borrow_and_update().is_some();
                    let now = *defrag.borrow_and_update() > 0 || is_quarantined;
                    if told != Some(now) {
                        return Some((Ok(response(now)), ((quarantine, defrag), Some(now))));
                    }
                    // The senders end with the member.
                    tokio::select! {
                        changed = quarantine.changed() => changed.ok()?,
                        changed = defrag.changed() => changed.ok()?,
                    }
                }
            },
        );
        Ok(Response::new(Box::pin(changes.take_until(closing))))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn the_gate_takes_a_member_out_of_service_while_any_defragmentation_runs() {
        let directory = tempfile::tempdir().unwrap();
        let quarantine = Quarantine::open(directory.path()).unwrap();
        assert!(DefragCalls::new(&FeatureGates::default()).begin().is_none());
        let gates = FeatureGates::parse("StopGRPCServiceOnDefrag=true").unwrap();
        let calls = DefragCalls::new(&gates);
        let health = HealthService::new(
            CancellationToken::new(),
            quarantine,
            calls.clone(),
            Moving::default(),
        );
        let request = || Request::new(HealthCheckRequest::default());
        let mut changes = health.watch(request()).await.unwrap().into_inner();
        let mut next = || Some(changes.next().now_or_never()??.unwrap().status());
        assert_eq!(next(), Some(ServingStatus::Serving));
        let (first, second) = (calls.begin(), calls.begin());
        assert_eq!(next(), Some(ServingStatus::NotServing));
        drop(first);
        assert_eq!(next(), None);
        let checked = health.check(request()).await.unwrap();
        assert_eq!(checked.get_ref().status(), ServingStatus::NotServing);
        drop(second);
        assert_eq!(next(), Some(ServingStatus::Serving));
    }
}
