//! `etcdserverpb.Lease`: grant and revoke through the log, renewal off it.

use std::{pin::Pin, sync::Arc};

use futures_util::{Stream, StreamExt, stream};
use prost::Message;
use quoin_proto::{
    etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    },
    quoinpb::command::Request as CommandRequest,
    server::etcdserverpb::lease_server::Lease,
};
use quoin_state::{auth::Mode, lease, proposal::Outcome};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{lease_lists, quota};
use crate::service::{
    Call, Context,
    leader::calls::LeaderCall,
    observers::{audit, subject::Subject},
    status,
};

/// Renewals of one stream that are under way at once: hundreds per second, even if each takes
/// a tenth of one.
const RENEWALS_COUNT_MAX: usize = 64;

/// Leases of this cluster.
#[derive(Debug)]
pub(crate) struct LeaseService {
    context: Context,
}

impl LeaseService {
    /// The service over `context`.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    /// Lease.LeaseGrant.
    ///
    /// # Errors
    /// The time to live is too large, the id is taken, or no quorum took the grant in time.
    pub(crate) async fn grant(
        &self,
        call: &Call,
        mut request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        if request.ttl > lease::TTL_SECONDS_MAX {
            return Err(status::lease_ttl_too_large());
        }
        request.ttl = self.context.lessor.proposed_ttl(request.ttl);
        self.context.check_quota(quota::LEASE_COST).await?;
        while request.id == 0 {
            request.id = self.context.new_lease_id();
        }
        let durations = &self.context.metrics.server.request_durations.lease_grant;
        match self
            .context
            .propose_timed(call, CommandRequest::LeaseGrant(request), durations)
            .await?
        {
            Outcome::LeaseGrant { id, ttl, revision } => {
                let header = Some(self.context.header.with_revision(revision));
                Ok(LeaseGrantResponse {
                    header,
                    id,
                    ttl,
                    error: String::new(),
                })
            }
            other => Err(status::unexpected_outcome(&other)),
        }
    }

    /// Lease.LeaseKeepAlive: one reply per request, in order; the first error ends
    /// the stream.
    pub(crate) fn keep_alive<R>(
        &self,
        call: Call,
        requests: R,
    ) -> impl Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send + use<R>
    where
        R: Stream<Item = Result<LeaseKeepAliveRequest, Status>> + Send + Unpin,
    {
        let closing = self.context.closing.clone();
        let shared = Arc::new((self.context.clone(), call));
        let renewals = requests.map(move |request| {
            let shared = Arc::clone(&shared);
            async move { renew(&shared.0, &shared.1, request?).await }
        });
        in_order(renewals, closing)
    }
}

#[tonic::async_trait]
impl Lease for LeaseService {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let call = Call::of(&request);
        self.grant(&call, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let (call, request) = (Call::of(&request), request.into_inner());
        let durations = &self.context.metrics.server.request_durations.lease_revoke;
        match self
            .context
            .propose_timed(&call, CommandRequest::LeaseRevoke(request), durations)
            .await?
        {
            Outcome::LeaseRevoke { revision } => {
                let header = Some(self.context.header.with_revision(revision));
                Ok(Response::new(LeaseRevokeResponse { header }))
            }
            other => Err(status::unexpected_outcome(&other)),
        }
    }

    type LeaseKeepAliveStream =
        Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send + 'static>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let replies = self.keep_alive(Call::of(&request), request.into_inner());
        Ok(Response::new(Box::pin(replies)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let (call, request) = (Call::of(&request), request.into_inner());
        lease_lists::time_to_live(&self.context, &call, request, Response::new).await
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        lease_lists::leases(&self.context, &Call::of(&request), Response::new).await
    }
}

/// The replies in the order of their requests, up to the first error. The renewals do not wait
/// for each other: each takes a round trip to the leader and its quorum, and where these are
/// far away the leases of a client with many would run out before it was their turn.
fn in_order<S, F>(renewals: S, closing: CancellationToken) -> impl Stream<Item = F::Output> + Send
where
    S: Stream<Item = F> + Send,
    F: Future<Output = Result<LeaseKeepAliveResponse, Status>> + Send,
{
    let replies = Box::pin(renewals.buffered(RENEWALS_COUNT_MAX));
    stream::unfold(Some((replies, closing)), |state| async move {
        let (mut replies, closing) = state?;
        let reply = tokio::select! {
            biased;
            () = closing.cancelled() => Err(status::stopped()),
            reply = replies.next() => reply?,
        };
        let next = reply.is_ok().then_some((replies, closing));
        Some((reply, next))
    })
}

/// The revision in the header is taken before the renewal, so that it can
/// never be newer. Source: etcd 3.7.
async fn renew(
    context: &Context,
    call: &Call,
    request: LeaseKeepAliveRequest,
) -> Result<LeaseKeepAliveResponse, Status> {
    context.check_sound()?;
    let authorize = || context.authorize_leases(call, &[request.id], Mode::Write);
    if context.auth.is_enforced() && authorize().is_err() {
        // Boxed: each renewal's future is allocated, and without a refusal it stays small.
        Box::pin(context.catch_up_for_auth()).await;
        authorize().inspect_err(|refusal| {
            let path = "/etcdserverpb.Lease/LeaseKeepAlive";
            audit::write_refusal(
                context.observed(),
                call,
                path,
                Subject::Lease(request.id),
                refusal,
            );
        })?;
    }
    let header = Some(context.current_header());
    let reply = context.ask_leader(&LeaderCall::KeepAlive(request)).await?;
    let mut response =
        LeaseKeepAliveResponse::decode(reply).map_err(|error| status::internal(&error))?;
    response.header = header;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_far_away_keeps_no_renewal_waiting_for_the_others() {
        let renewals = stream::iter(1..=1000).map(|id| async move {
            sleep(Duration::from_millis(80)).await;
            Ok::<_, Status>(LeaseKeepAliveResponse {
                id,
                ..LeaseKeepAliveResponse::default()
            })
        });
        let begun = Instant::now();
        let replies = in_order(renewals, CancellationToken::new());
        let ids = replies.map(|reply| reply.unwrap().id);
        assert!(ids.collect::<Vec<_>>().await.into_iter().eq(1..=1000));
        assert!(begun.elapsed() < Duration::from_secs(3));
    }
}
