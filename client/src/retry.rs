//! One call, sent until it is answered or must not be sent again.
//!
//! A read may be repeated after any failure of a member or connection. A write
//! is repeated only where no member can have executed it: the connection was
//! never opened, or the refusal came before anything was proposed. Everything
//! else is reported, because only the caller knows whether executing twice
//! matters.
//!
//! Who does not answer in time, or answers that it cannot serve, is left for
//! another member, by the next call if not by this one.
//!
//! A call ends early once every endpoint has rejected the handshake: waiting does not
//! fix a wrong certificate.
//!
//! Bounds: [`ATTEMPTS_MAX`] attempts, the request timeout of the configuration
//! and the pauses of [`crate::endpoint`].

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::api::renewal::RenewalStreams;
use crate::api::watch::WatchStreams;
use crate::builder::Options;
use crate::channel;
use crate::config::Config;
use crate::endpoint::Balancer;
use crate::error::{EndpointError, Error, ServerErrorKind};
use crate::token::{Generation, TokenSource};

/// What every handle of one client shares.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) options: Options,
    pub(crate) balancer: Balancer,
    pub(crate) token: TokenSource,
    pub(crate) watch_streams: WatchStreams,
    pub(crate) renewal_streams: RenewalStreams,
}

/// Whether a call may be sent again after a failure that may have followed its
/// execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It changes nothing, or nothing more the second time.
    Always,
    /// Only where it certainly was not executed.
    IfNotExecuted,
}

impl Core {
    pub(crate) fn new(
        config: Config,
        options: Options,
        token: TokenSource,
    ) -> Result<Arc<Self>, EndpointError> {
        let endpoints = channel::connect(&config, &options)?;
        let first = rand::random_range(0..endpoints.len());
        Ok(Arc::new(Self {
            balancer: Balancer::new(endpoints, first),
            config,
            options,
            token,
            watch_streams: WatchStreams::default(),
            renewal_streams: RenewalStreams::default(),
        }))
    }

    /// Sends `message` until it is answered, within the request timeout.
    pub(crate) async fn unary<M, R, F, S>(
        &self,
        repeat: Repeat,
        message: M,
        send: S,
    ) -> Result<R, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Channel, Request<M>) -> F,
    {
        let answer = self.answer(repeat, message, send).await;
        answer.map(|answer| answer.reply)
    }

    /// Like [`Core::unary`], and says who answered. For a stream this is its
    /// opening.
    pub(crate) async fn answer<M, R, F, S>(
        &self,
        repeat: Repeat,
        message: M,
        send: S,
    ) -> Result<Answer<R>, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Channel, Request<M>) -> F,
    {
        let mut tries = Tries::default();
        let attempts = self.attempts(repeat, &message, &send, &mut tries);
        let Some(limit) = self.config.request_timeout else {
            return attempts.await;
        };
        if let Ok(result) = tokio::time::timeout(limit, attempts).await {
            return result;
        }
        if let Some(index) = tries.asked {
            self.balancer.was_late(index);
        }
        Err(Error::Timeout {
            limit,
            source: tries.cause().map(Box::new),
        })
    }

    /// Opens a stream, however long that takes.
    pub(crate) async fn open<M, R, F, S>(&self, message: M, send: S) -> Result<Answer<R>, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Channel, Request<M>) -> F,
    {
        let mut tries = Tries::default();
        self.attempts(Repeat::Always, &message, &send, &mut tries)
            .await
    }

    /// Sends a call that must not be executed twice, and waits for it without a time limit.
    pub(crate) async fn long_write<M, R, F, S>(&self, message: M, send: S) -> Result<R, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Channel, Request<M>) -> F,
    {
        let mut tries = Tries::default();
        let attempts = self.attempts(Repeat::IfNotExecuted, &message, &send, &mut tries);
        Ok(attempts.await?.reply)
    }

    /// Asks one endpoint after the other.
    async fn attempts<M, R, F, S>(
        &self,
        repeat: Repeat,
        message: &M,
        send: &S,
        tries: &mut Tries,
    ) -> Result<Answer<R>, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Channel, Request<M>) -> F,
    {
        for attempt in 1..=ATTEMPTS_MAX {
            let endpoints_count = self.balancer.endpoints_count();
            let (index, endpoint, wait) = self.balancer.pick(Instant::now());
            tries.asked = None;
            if let Some(until) = wait {
                tokio::time::sleep_until((until + jitter()).into()).await;
            }
            tries.asked = Some(index);
            let request = self.token.request(self, &endpoint, message.clone());
            let (request, generation) = match request.await {
                Ok(request) => request,
                Err(error) if self.login_may_succeed_elsewhere(&error) => {
                    self.balancer.failed(index, Instant::now());
                    tries.note(index, error, endpoints_count)?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let sent_before = std::mem::replace(&mut tries.sent, true);
            let error = match send(endpoint.channel.clone(), request).await {
                Ok(response) => {
                    self.balancer.succeeded(index);
                    let endpoint = endpoint.name.clone();
                    return Ok(Answer {
                        reply: response.into_inner(),
                        index,
                        endpoint,
                        generation,
                    });
                }
                Err(status) => Error::from_status(&endpoint.name, status),
            };
            tries.sent = sent_before || !error.certainly_not_executed();
            let again = match error.is_of_token() {
                true => {
                    self.renew_token(generation, &mut tries.renewals_count)
                        .await
                }
                false => self.handle_failure(index, &error, repeat, attempt),
            };
            if !again {
                return Err(error);
            }
            tracing::debug!(endpoint = endpoint.name, %error, "call failed, asking again");
            tries.note(index, error, endpoints_count)?;
        }
        let last = tries.unsure.take().or(tries.last.take());
        Err(last.unwrap_or(Error::Closed))
    }

    /// Discards a rejected token. Returns whether to try again with a new one;
    /// `renewals_count` counts the rejections of one call.
    pub(crate) async fn renew_token(
        &self,
        rejected: Generation,
        renewals_count: &mut usize,
    ) -> bool {
        self.token.forget(rejected).await;
        *renewals_count += 1;
        let can_log_in = self.config.credentials.is_some() && self.config.token.is_none();
        can_log_in && *renewals_count <= RENEWALS_MAX
    }

    /// Whether a login failed because of the member, and not because of the credentials.
    pub(crate) fn login_may_succeed_elsewhere(&self, error: &Error) -> bool {
        match error.server_kind() {
            Some(ServerErrorKind::NotSupportedForLearner) => self.balancer.endpoints_count() > 1,
            _ => error.is_transient() || self.others_may_serve(error),
        }
    }

    /// Leaves the member at `index` if `error` is its fault. Returns whether the
    /// call asks again.
    fn handle_failure(&self, index: usize, error: &Error, repeat: Repeat, attempt: usize) -> bool {
        let members_count = self.balancer.endpoints_count();
        let again = match error.server_kind() {
            Some(ServerErrorKind::NotSupportedForLearner) => members_count > 1,
            // Each member is asked once for its leader.
            Some(ServerErrorKind::NoLeader) if self.config.require_leader => {
                attempt < members_count
            }
            _ if self.others_may_serve(error) => repeat == Repeat::Always,
            _ if error.is_transient() => repeat == Repeat::Always || error.certainly_not_executed(),
            // The request is at fault, or nobody else is there.
            _ => return false,
        };
        self.balancer.failed(index, Instant::now());
        again
    }

    /// Whether `error` is of the member that was asked, and there are others.
    pub(crate) fn others_may_serve(&self, error: &Error) -> bool {
        error.is_of_one_member() && self.balancer.endpoints_count() > 1
    }

    /// `message` with the metadata that every call carries.
    pub(crate) fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert(
            "client-api-version",
            MetadataValue::from_static(API_VERSION),
        );
        if self.config.require_leader {
            demand_leader(metadata);
        }
        request
    }
}

/// Has a member without a leader refuse the call, or end its stream.
pub(crate) fn demand_leader(metadata: &mut MetadataMap) {
    metadata.insert("hasleader", MetadataValue::from_static("true"));
}

/// What is known of a call that is not answered yet.
#[derive(Debug, Default)]
struct Tries {
    /// The last failure.
    last: Option<Error>,
    /// Index of the endpoint that is being asked; none during a pause.
    asked: Option<usize>,
    /// Some member may have executed the request.
    sent: bool,
    /// The last failure of an attempt that may have been executed. The call reports it in
    /// place of a later failure that would say that nothing was.
    unsure: Option<Error>,
    /// Tokens of this call that were rejected.
    renewals_count: usize,
    /// Indexes of the endpoints whose last attempt ended in a rejected handshake.
    rejecting: Vec<usize>,
}

impl Tries {
    /// Records the failure of an attempt at the endpoint `index`.
    ///
    /// # Errors
    /// `error`, if every endpoint has now rejected the handshake.
    fn note(&mut self, index: usize, error: Error, endpoints_count: usize) -> Result<(), Error> {
        self.rejecting.retain(|rejecting| *rejecting != index);
        if let Error::Handshake {
            is_rejected: true, ..
        } = error
        {
            self.rejecting.push(index);
        }
        if self.rejecting.len() == endpoints_count {
            return Err(self.unsure.take().unwrap_or(error));
        }
        if self.sent && !error.certainly_not_executed() {
            self.unsure = Some(error.clone());
        }
        // A failed handshake explains more than another member that is down.
        match (&self.last, &error) {
            (Some(Error::Handshake { .. }), Error::Unreachable { .. }) => {}
            _ => self.last = Some(error),
        }
        Ok(())
    }

    /// The last failure, unless it says that nothing was sent although something
    /// was.
    fn cause(self) -> Option<Error> {
        let sent = self.sent;
        self.last.filter(|error| !(sent && error.is_of_dial()))
    }
}

/// A reply and who gave it.
#[derive(Debug)]
pub(crate) struct Answer<R> {
    pub(crate) reply: R,
    /// Index of the endpoint in the balancer.
    pub(crate) index: usize,
    /// Its name.
    pub(crate) endpoint: String,
    /// The token that the request carried.
    pub(crate) generation: Generation,
}

/// Takes an answer that is late for a failure of the member, so that another one
/// is asked.
pub(crate) async fn within<T>(
    limit: Option<Duration>,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(limit) = limit else {
        return answer.await;
    };
    tokio::time::timeout(limit, answer)
        .await
        .unwrap_or_else(|_| Err(Status::unavailable("no answer in time")))
}

/// Spreads clients that lost the same member at the same time.
pub(crate) fn jitter() -> Duration {
    Duration::from_millis(rand::random_range(0..25))
}

/// Attempts of one call where no timeout ends it earlier: with the longest
/// pause of 5 s these are several minutes.
const ATTEMPTS_MAX: usize = 100;

/// Logins for one call. One is not enough: every change to users or roles makes JSON web
/// tokens stale, also one that was issued a moment ago.
const RENEWALS_MAX: usize = 5;

/// The release of the API that this client was written for.
const API_VERSION: &str = "3.7";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_handshake_does_not_hide_an_attempt_that_was_sent() {
        let rejected = || Error::Handshake {
            endpoint: "a".into(),
            reason: "expired".into(),
            is_rejected: true,
            rejection: Some(crate::Rejection::MemberCertificate),
        };
        let mut tries = Tries::default();
        let error = tries.note(0, rejected(), 1).unwrap_err();
        assert!(error.certainly_not_executed());
        tries.sent = true;
        let lost = Error::Timeout {
            limit: Duration::ZERO,
            source: None,
        };
        tries.note(0, lost, 1).unwrap();
        let error = tries.note(0, rejected(), 1).unwrap_err();
        assert!(!error.certainly_not_executed());
    }
}
