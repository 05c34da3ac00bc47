//! Leases: keys that go away when their owner does.
//!
//! A lease lives for its time to live after each renewal. [`LeaseKeeper`] renews
//! one in the background until it is dropped, and says when the lease is lost:
//! told so by the server, or because no renewal succeeded for a whole time to
//! live, after which the server may have expired it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use quoin_proto::etcdserverpb::lease_client::LeaseClient;
use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};

use super::call::{calls, send};
use super::renewal::{Renewer, renew_alone};
use crate::retry::Core;
use crate::{Client, Error, ServerErrorKind};

calls! { LeaseClient:
    /// Creates a lease; an id of 0 lets the server choose one.
    Proposal lease_grant = lease_grant(LeaseGrantRequest) -> LeaseGrantResponse;
    /// Ends a lease and deletes its keys.
    Proposal lease_revoke = lease_revoke(LeaseRevokeRequest) -> LeaseRevokeResponse;
    /// Lists the leases.
    Always leases = lease_leases(LeaseLeasesRequest) -> LeaseLeasesResponse;
}

impl Client {
    /// What is left of a lease; a time to live of -1 means that it is gone.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Error> {
        let reply = send!(self, Always, LeaseClient::lease_time_to_live, request).await?;
        Ok(self.namespace.leave(reply))
    }

    /// Creates a lease that lasts `ttl` (whole seconds; the server has a
    /// minimum of about 2) and returns its id.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn grant(&self, ttl: Duration) -> Result<i64, Error> {
        let ttl = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
        Ok(self.lease_grant(LeaseGrantRequest { ttl, id: 0 }).await?.id)
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn revoke(&self, id: i64) -> Result<(), Error> {
        self.lease_revoke(LeaseRevokeRequest { id }).await.map(drop)
    }

    /// Renews a lease once.
    ///
    /// # Errors
    /// [`Error::LeaseExpired`] if it is gone; otherwise that nobody answered.
    pub async fn keep_alive_once(&self, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
        let renewal = renew_alone(&self.core, id, self.timeout).await;
        renewal.map(|(_, response)| response)
    }

    /// Renews a lease now, and from now on in the background until the keeper
    /// is dropped or the lease is lost.
    ///
    /// # Errors
    /// As for [`Client::keep_alive_once`].
    pub async fn keep_alive(&self, id: i64) -> Result<LeaseKeeper, Error> {
        let mut renewer = Renewer::new(self.core.clone(), id);
        let (renewed_at, first) = renewer.renew(None).await?;
        let (renewals_tx, renewals) = mpsc::channel(RENEWALS_COUNT_MAX);
        let ttl = seconds(first.ttl);
        let (state_tx, state) = watch::channel(Ok(renewed_at + ttl));
        // Room was made above.
        let _ = renewals_tx.try_send(first);
        let task = Task {
            core: self.core.clone(),
            renewer,
            id,
            ttl,
            expires_at: renewed_at + ttl,
            renewals: renewals_tx,
            state: state_tx,
        };
        Ok(LeaseKeeper {
            id,
            renewals,
            state,
            task: tokio::spawn(task.run()),
        })
    }
}

/// Keeps one lease alive. Dropping it stops the renewals; the lease then ends by
/// itself after its time to live.
#[derive(Debug)]
pub struct LeaseKeeper {
    id: i64,
    /// Renewals nobody has looked at; further ones are dropped when it is full.
    renewals: mpsc::Receiver<LeaseKeepAliveResponse>,
    /// Until when the lease is certainly there; once it was lost, why.
    state: watch::Receiver<Result<Instant, Arc<Error>>>,
    /// Aborted on drop.
    task: JoinHandle<()>,
}

impl LeaseKeeper {
    /// The lease.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// The next renewal, `None` once the lease is lost. For those who want to
    /// see renewals; they go on whether looked at or not.
    ///
    /// # Cancel safety
    /// A dropped call loses nothing.
    pub async fn renewed(&mut self) -> Option<LeaseKeepAliveResponse> {
        self.renewals.recv().await
    }

    /// Waits until the lease is lost and says why.
    ///
    /// # Cancel safety
    /// A dropped call loses nothing.
    pub async fn lost(&mut self) -> Arc<Error> {
        self.loss().await
    }

    /// Whether the lease is certainly still there. That goes by the clock too: where the
    /// runtime was blocked for long, the task behind the keeper has yet to find out.
    pub fn is_alive(&self) -> bool {
        matches!(*self.state.borrow(), Ok(until) if Instant::now() < until)
    }

    /// Like [`LeaseKeeper::lost`], and also resolves when the keeper is stopped or dropped.
    pub(crate) fn loss(&self) -> impl Future<Output = Arc<Error>> + Send + use<> {
        let mut state = self.state.clone();
        async move {
            let state = state.wait_for(Result::is_err).await;
            let reason = state.ok().and_then(|state| state.clone().err());
            reason.unwrap_or_else(|| Arc::new(Error::Closed))
        }
    }

    /// Stops the renewals.
    pub(crate) fn stop(&self) {
        self.task.abort();
    }
}

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task behind a keeper.
struct Task {
    core: Arc<Core>,
    renewer: Renewer,
    id: i64,
    /// As last granted.
    ttl: Duration,
    /// When the server may have expired the lease, by our clock.
    expires_at: Instant,
    renewals: mpsc::Sender<LeaseKeepAliveResponse>,
    state: watch::Sender<Result<Instant, Arc<Error>>>,
}

impl Task {
    async fn run(mut self) {
        let mut next_at = self.expires_at - self.ttl + self.ttl / RENEWALS_PER_TTL;
        loop {
            tokio::time::sleep_until(next_at).await;
            if Instant::now() >= self.expires_at {
                return self.end(Error::LeaseExpired { id: self.id });
            }
            // Leaves time for another member, if there is one.
            let others = self.core.balancer.endpoints_count() > 1;
            let limit = others.then_some(self.ttl / RENEWALS_PER_TTL);
            let renewal = self.renewer.renew(limit);
            match tokio::time::timeout_at(self.expires_at, renewal).await {
                Ok(Ok((renewed_at, response))) => {
                    self.ttl = seconds(response.ttl);
                    self.expires_at = renewed_at + self.ttl;
                    let expires_at = self.expires_at;
                    self.state.send_modify(|state| *state = Ok(expires_at));
                    next_at = renewed_at + self.ttl / RENEWALS_PER_TTL;
                    // Full means that nobody looks: see the field.
                    let _ = self.renewals.try_send(response);
                }
                Ok(Err(error)) if says_gone(&error) => return self.end(error),
                Ok(Err(error)) => {
                    tracing::debug!(lease = self.id, %error, "renewal failed, repeating");
                    next_at = (Instant::now() + REPEAT_PAUSE).min(self.expires_at);
                }
                Err(_) => return self.end(Error::LeaseExpired { id: self.id }),
            }
        }
    }

    fn end(&self, error: Error) {
        self.state
            .send_modify(|state| *state = Err(Arc::new(error)));
    }
}

/// Whether the server says that there is no such lease. Any other failure leaves
/// the lease as it was.
fn says_gone(error: &Error) -> bool {
    matches!(error, Error::LeaseExpired { .. })
        || error.server_kind() == Some(ServerErrorKind::LeaseNotFound)
}

/// A time to live as the API counts it, within what can be added to a time.
fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0)).min(TTL_MAX)
}

/// The longest time to live that servers grant.
const TTL_MAX: Duration = Duration::from_secs(9_000_000_000);
/// Renewals within a time to live: two may fail before the lease is in danger.
const RENEWALS_PER_TTL: u32 = 3;
/// Pause after a renewal that failed for all its attempts.
const REPEAT_PAUSE: Duration = Duration::from_millis(500);
/// Renewals kept for [`LeaseKeeper::renewed`].
const RENEWALS_COUNT_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_time_to_live_can_be_waited_for() {
        assert_eq!(seconds(-1), Duration::ZERO);
        assert!(Instant::now().checked_add(seconds(i64::MAX)).is_some());
    }
}
