//! Forwarding and refusal of calls while another cluster takes the writes.

use bytes::Bytes;
use futures_util::{FutureExt, future::OptionFuture};
use quoin_follow::Refusal;
use quoin_proto::{quoinapipb::MovePhase, quoinpb::command::Request};
use quoin_state::proposal::{ApplyError, Outcome, ProposalError, Times};
use tonic::Status;

use super::context::{Context, flatten};
use super::reply_room;
use crate::service::{call::Call, leader::calls::LeaderCall, methods::Method, status};

impl Context {
    /// Applies the method's row to the phase of a move.
    ///
    /// # Errors
    /// The cluster is seeding, has stale users, or is too far behind for a stream that requires a
    /// leader.
    pub(in crate::service) async fn admit_in(
        &self,
        phase: MovePhase,
        method: &Method,
        call: &Call,
    ) -> Result<(), Status> {
        // Before the source's users are here, any caller could add a member and so get the keys.
        let has_users = self.store.revision() > 1;
        // Root can still repair the cluster, and save what may be the only copy. Without users
        // here, anybody would pass for root.
        let is_repair = method.is_administration() || method.path.ends_with("/Snapshot");
        let needs_users = !(method.while_seeding || is_repair && self.auth.is_enforced());
        if needs_users {
            self.mover.users_checked().await;
        }
        match phase {
            MovePhase::Seeding
                if method.while_seeding || has_users && method.is_administration() =>
            {
                Ok(())
            }
            MovePhase::Seeding => Err(status::moving(Refusal::Seeding)),
            _ if needs_users && self.mover.are_users_stale() => {
                Err(status::moving(Refusal::StaleUsers))
            }
            _ if method.is_streaming && call.requires_leader && self.mover.is_stalled() => {
                Err(status::no_leader())
            }
            _ => Ok(()),
        }
    }

    /// # Errors
    /// The store may hold a part of a seed.
    pub(crate) fn check_seeded(&self) -> Result<(), Status> {
        match self.mover.closed_phase() {
            Some(MovePhase::Seeding) => Err(status::moving(Refusal::Seeding)),
            _ => Ok(()),
        }
    }

    /// Waits until a local read of keys is linearizable, also with the clients of a followed etcd.
    ///
    /// # Errors
    /// As [`Self::linearize`]; or the phase allows no such read.
    pub(crate) async fn linearize_keys(&self) -> Result<(), Status> {
        self.linearize().await?;
        match self.moving.takes_writes() {
            true => Ok(()),
            false => Box::pin(self.mover.forwarder().linearize())
                .await
                .map_err(status::moving),
        }
    }

    /// The health checks' read. A standby is ready without its source, which it exists to outlive.
    ///
    /// # Errors
    /// As [`Self::linearize_keys`].
    pub(crate) async fn check_ready(&self) -> Result<(), Status> {
        self.check_seeded()?;
        if self.mover.users_checked().now_or_never().is_none() || self.mover.are_users_stale() {
            return Err(status::moving(Refusal::StaleUsers));
        }
        let mark = self.moving.mark();
        match mark.follows() && !mark.is_of_etcd() {
            true => self.linearize().await,
            false => self.linearize_keys().await,
        }
    }

    /// Resolves when a watch stream that begins now must end.
    pub(crate) fn watch_break(&self) -> impl Future<Output = Status> + Send + use<> {
        let (moving, began) = (self.moving.clone(), self.moving.mark());
        let mover = self.has_source.then(|| self.mover.clone());
        async move {
            // Boxed, so that the streams of other clusters stay small.
            let stale = mover.as_ref().map(|mover| Box::pin(mover.users_stale()));
            if !matches!(began.phase(), MovePhase::Seeding | MovePhase::Deposed) {
                tokio::select! {
                    biased;
                    () = moving.wait_for(|mark| mark.breaks_count != began.breaks_count) => {}
                    Some(()) = OptionFuture::from(stale) => {
                        return status::moving(Refusal::StaleUsers);
                    }
                }
            }
            status::moving(match moving.mark().phase() {
                MovePhase::Deposed => Refusal::Deposed,
                _ => Refusal::Seeding,
            })
        }
    }

    /// Makes a write on whichever side takes it. One that apply refused for the phase is routed
    /// again.
    pub(super) async fn write_during_move(
        &self,
        call: &Call,
        request: Request,
    ) -> (Result<Outcome, Status>, Times) {
        loop {
            if !self.moving.takes_writes()
                && let Some(mut forwarded) = self.forward(call, &request).await.transpose()
            {
                if let Ok(Outcome::Keys(reply)) = &mut forwarded {
                    self.header.complete(reply.header());
                }
                return (forwarded, None);
            }
            match flatten(
                self.proposer
                    .propose_as(call.client(), call.identity(), request.clone())
                    .await,
            ) {
                (Err(ProposalError::Apply(ApplyError::Moved)), _) => {}
                (result, times) => {
                    return (result.map_err(|error| status::proposal(&error)), times);
                }
            }
        }
    }

    async fn forward(&self, call: &Call, request: &Request) -> Result<Option<Outcome>, Status> {
        // The reply is charged again when it is encoded, which follows at once.
        let _room = reply_room::reserve(self, call, request).await?;
        let written = self.mover.forwarder().write(call.identity(), request);
        written.await.map_err(status::moving)
    }

    /// The source's answer to a call on a lease; `None` if this cluster's leader answers.
    pub(super) async fn ask_source(&self, call: &LeaderCall) -> Result<Option<Bytes>, Status> {
        let answer = match call {
            LeaderCall::KeepAlive(request) => self.mover.forwarder().keep_alive(request).await,
            LeaderCall::TimeToLive(request) => self.mover.forwarder().time_to_live(request).await,
            _ => Ok(None),
        };
        answer.map_err(status::moving)
    }
}
