//! One call, sent until it is answered or must not be sent again.
//!
//! A read is repeated after any failure of a member, and as soon as the client has moved to another
//! one. Its earlier attempts go on meanwhile, so that a slow read is not restarted for ever. A
//! write is repeated only where no member can have executed it. Every other failure is reported,
//! because only the caller knows whether executing twice matters.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{Instant, timeout};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};
use tracing::Instrument as _;

use crate::api::renewal::RenewalStreams;
use crate::api::watch::WatchStreams;
use crate::builder::Options;
use crate::config::Config;
use crate::connection::{Connection, Standing};
use crate::dial;
use crate::endpoint::{Balancer, Prober, Searcher};
use crate::error::{EndpointError, Error, ServerErrorKind};
use crate::notice::Notice;
use crate::task::OwnedTask;
use crate::token::{Generation, TokenSource};

/// What every handle of one client shares.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) options: Options,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) token: TokenSource,
    pub(crate) watch_streams: WatchStreams,
    pub(crate) renewal_streams: RenewalStreams,
    /// Held while the client looks behind a proxy.
    pub(crate) proxy_look: tokio::sync::Mutex<()>,
    _searcher: OwnedTask,
}

/// Whether a call may be sent again after a failure that may have followed its
/// execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It changes nothing.
    Always,
    /// It changes nothing more the second time.
    Idempotent,
    /// Only where it certainly was not executed.
    IfNotExecuted,
    /// Likewise, for a call that needs a quorum. It is kept from a doubted member, and one without
    /// a leader is asked to refuse it, because either would leave its outcome unknown.
    Proposal,
    /// Likewise, for one that rests on reads of the connection with this serial. Another one may
    /// lead to another history, so the call ends with [`Error::Conflict`] rather than go there.
    ProposalAt(u64),
}

impl Repeat {
    fn is_proposal(self) -> bool {
        matches!(self, Self::Proposal | Self::ProposalAt(_))
    }
}

impl Core {
    pub(crate) fn new(
        config: Config,
        options: Options,
        token: TokenSource,
    ) -> Result<Arc<Self>, EndpointError> {
        let targets = dial::targets(&config, &options)?;
        Ok(Arc::new_cyclic(|core| {
            let (searcher, balancer) =
                Searcher::new(targets, Prober(core.clone()), options.listeners.clone());
            Self {
                balancer,
                config,
                options,
                token,
                watch_streams: WatchStreams::default(),
                renewal_streams: RenewalStreams::default(),
                proxy_look: tokio::sync::Mutex::default(),
                _searcher: OwnedTask::spawn(searcher.run()),
            }
        }))
    }

    /// Sends `message` until it is answered, within `limit`.
    pub(crate) async fn unary<M, R, F, S>(
        &self,
        repeat: Repeat,
        limit: Option<Duration>,
        message: M,
        send: S,
    ) -> Result<R, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Connection, Request<M>) -> F,
    {
        let answer = self.answer(repeat, limit, message, send).await;
        answer.map(|answer| answer.reply)
    }

    /// Like [`Core::unary`], and says who answered. For a stream this is its
    /// opening.
    pub(crate) async fn answer<M, R, F, S>(
        &self,
        repeat: Repeat,
        limit: Option<Duration>,
        message: M,
        send: S,
    ) -> Result<Answer<R>, Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
        S: Fn(Connection, Request<M>) -> F,
    {
        let mut call = Call {
            core: self,
            repeat,
            gives_up_at: limit.is_none().then(|| Instant::now() + FAILING_TIME_MAX),
            sent: Vec::new(),
            last: None,
            is_unsure: false,
            failures_count: 0,
            renewals_count: 0,
        };
        let span = tracing::debug_span!(
            "call",
            request = std::any::type_name::<M>().rsplit(':').next()
        );
        let limit = limit.unwrap_or(Duration::MAX);
        let ended = timeout(
            limit,
            std::pin::pin!(call.run(&message, &send)).instrument(span),
        )
        .await;
        match ended {
            // A lease that is gone has taken along whatever an earlier attempt did.
            Ok(Err(error))
                if repeat == Repeat::Idempotent
                    && error.server_kind() != Some(ServerErrorKind::LeaseNotFound) =>
            {
                Err(call.of_all_attempts(error))
            }
            Ok(result) => result,
            Err(_) => Err(call.timed_out(limit)),
        }
    }

    /// Whether the client can log in.
    pub(crate) fn has_credentials(&self) -> bool {
        self.config.credentials.is_some() || self.options.credentials.is_some()
    }

    /// Whether `error` may be due to a password that is being rotated, or to the outdated users of
    /// a standby that stands in for the source. The latter restarts the search for the source.
    pub(crate) fn excuse_refusal(&self, error: &Error) -> bool {
        match error.server_kind() {
            Some(ServerErrorKind::AuthFailed | ServerErrorKind::PermissionDenied)
                if self.balancer.may_hear_standby() =>
            {
                // No stream is open that would keep the search going.
                self.balancer.suspect();
                true
            }
            Some(ServerErrorKind::AuthFailed) => self.options.credentials.is_some(),
            _ => matches!(error, Error::Credentials(_)),
        }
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
        let can_log_in = self.has_credentials() && self.config.token.is_none();
        can_log_in && *renewals_count <= RENEWALS_MAX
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

/// A call that is not answered yet.
struct Call<'a, F> {
    core: &'a Core,
    repeat: Repeat,
    /// When a call without a limit reports its failure.
    gives_up_at: Option<Instant>,
    /// The attempts that are under way. Only a read has several.
    sent: Vec<Sent<F>>,
    last: Option<Error>,
    /// An attempt that has failed may have been executed.
    is_unsure: bool,
    failures_count: u32,
    /// Tokens of this call that were rejected.
    renewals_count: usize,
}

struct Sent<F> {
    reply: Pin<Box<F>>,
    connection: Connection,
    generation: Generation,
    at: Instant,
}

impl<R, F: Future<Output = Result<Response<R>, Status>>> Call<'_, F> {
    async fn run<M: Clone>(
        &mut self,
        message: &M,
        send: &impl Fn(Connection, Request<M>) -> F,
    ) -> Result<Answer<R>, Error> {
        let (core, balancer) = (self.core, &self.core.balancer);
        loop {
            let connection = match balancer.in_use() {
                Some(connection) => connection,
                // The rare waits are boxed, or every call would copy their kilobytes several times.
                None => Box::pin(self.before_giving_up(balancer.connection())).await?,
            };
            if matches!(self.repeat, Repeat::ProposalAt(serial) if serial != connection.serial()) {
                return Err(Error::Conflict { attempts_count: 1 });
            }
            let (mut request, generation) = match core.token.request(core, &connection).await {
                Ok(request) => request,
                Err(error) => {
                    Box::pin(self.go_on(&connection, error, true)).await?;
                    continue;
                }
            };
            if self.repeat.is_proposal() {
                demand_leader(request.metadata_mut());
                let is_kept = || Box::pin(balancer.keeps(&connection).map(Ok));
                if connection.standing() != Standing::Trusted
                    && !self.before_giving_up(is_kept()).await?
                {
                    continue;
                }
            }
            let request = request.map(|()| message.clone());
            self.sent.push(Sent {
                reply: Box::pin(send(connection.clone(), request)),
                connection: connection.clone(),
                generation,
                at: Instant::now(),
            });
            let is_harmless = matches!(self.repeat, Repeat::Always | Repeat::Idempotent);
            debug_assert!(
                is_harmless || self.sent.len() == 1 && !self.is_unsure,
                "a write was sent twice"
            );
            let replied = match is_harmless {
                true => balancer.attend_at(&connection, self.reply()).await,
                false => Some(balancer.attend(self.reply()).await),
            };
            let error = match replied {
                Some(Ok(answer)) => {
                    balancer.served(&answer.connection);
                    return Ok(answer);
                }
                Some(Err(status)) => Error::from_status(connection.endpoint(), status),
                None => {
                    self.sent.truncate(EARLIER_ATTEMPTS_MAX);
                    Error::left(connection.endpoint())
                }
            };
            self.is_unsure |= !error.certainly_not_executed();
            if error.is_of_token() && core.renew_token(generation, &mut self.renewals_count).await {
                self.last = Some(error);
                continue;
            }
            Box::pin(self.go_on(&connection, error, is_harmless)).await?;
        }
    }

    /// Waits for a decision of the search.
    async fn before_giving_up<T>(
        &mut self,
        decision: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let decided = match self.gives_up_at {
            None => decision.await,
            Some(at) => (tokio::time::timeout_at(at, decision).await)
                .unwrap_or_else(|_| Err(self.obstacle())),
        };
        decided.map_err(|error| self.of_all_attempts(error))
    }

    /// Why no further attempt has been sent. The error says that nothing was executed.
    fn obstacle(&mut self) -> Error {
        let balancer = &self.core.balancer;
        match self.last.take() {
            Some(refusal @ Error::Server(_)) if refusal.certainly_not_executed() => refusal,
            // The login's failure says nothing about the request, which was not sent.
            Some(Error::Server(refusal)) => Error::Unreachable {
                endpoint: balancer.names().join(","),
                source: Status::new(refusal.code, refusal.message),
            },
            _ => balancer.obstacle(),
        }
    }

    /// Keeps the last attempt's error from saying that an earlier one was not executed.
    fn of_all_attempts(&self, last: Error) -> Error {
        match self.is_unsure && last.certainly_not_executed() {
            true => Error::Connection {
                endpoint: self.core.balancer.names().join(","),
                source: Status::unavailable(last.to_string()),
            },
            false => last,
        }
    }

    /// The first reply to any attempt, or the failure of the newest one.
    fn reply(&mut self) -> impl Future<Output = Result<Answer<R>, Status>> {
        poll_fn(|context| {
            for position in (0..self.sent.len()).rev() {
                let Poll::Ready(replied) = self.sent[position].reply.as_mut().poll(context) else {
                    continue;
                };
                let Sent {
                    connection,
                    generation,
                    ..
                } = self.sent.remove(position);
                if replied.is_ok() || position == self.sent.len() {
                    let answer = |reply| Answer {
                        reply,
                        connection,
                        generation,
                    };
                    return Poll::Ready(replied.map(Response::into_inner).map(answer));
                }
            }
            Poll::Pending
        })
    }

    /// Reports a failure of the member, and waits for the next attempt.
    ///
    /// # Errors
    /// `error`, if there is to be none.
    async fn go_on(
        &mut self,
        connection: &Connection,
        error: Error,
        is_harmless: bool,
    ) -> Result<(), Error> {
        let (core, balancer) = (self.core, &self.core.balancer);
        // The endpoints may lead to both sites.
        // A write that is held a second time would run into its limit, with an unknown outcome.
        let may_find_source = !core.options.is_inspection && error.is_of_standby()
            || self.repeat != Repeat::Always && error.is_held();
        if error.is_held() {
            // Every member of its cluster would hold the call.
            balancer.met_standby(connection);
        } else if error.is_of_member() {
            balancer.failed(connection);
        } else if may_find_source {
            balancer.met_standby(connection);
        } else {
            return Err(error);
        }
        if self.repeat.is_proposal() && error.server_kind() == Some(ServerErrorKind::NoLeader) {
            self.gives_up_at = self
                .gives_up_at
                .map(|at| at.min(Instant::now() + LEADER_WAIT));
        }
        let is_over = self.gives_up_at.is_some_and(|at| at <= Instant::now());
        if is_over || !is_harmless && !error.certainly_not_executed() {
            return Err(error);
        }
        self.last = Some(error.clone());
        self.failures_count = self.failures_count.saturating_add(1);
        let is_alone = balancer.endpoints_count() == 1;
        let needs_other = match error.server_kind() {
            Some(ServerErrorKind::NoLeader) => core.config.require_leader,
            Some(ServerErrorKind::NotSupportedForLearner) => is_alone,
            Some(ServerErrorKind::Standby) if balancer.is_switching() => false,
            _ => may_find_source || is_alone && !error.is_transient(),
        };
        let is_kept = balancer.keeps(connection).map(Ok);
        if needs_other
            && (self.failures_count > REFUSALS_MAX || self.before_giving_up(is_kept).await?)
        {
            return Err(error);
        }
        core.options
            .listeners
            .tell(Notice::Retrying { error: &error });
        balancer.pause(connection, self.failures_count).await;
        Ok(())
    }

    /// The error's source says that nothing was executed exactly if that is so.
    fn timed_out(mut self, limit: Duration) -> Error {
        let balancer = &self.core.balancer;
        if let Some(sent) = self.sent.last().filter(|it| it.at.elapsed() >= LATE_MIN) {
            balancer.failed(&sent.connection);
        }
        // A read executes nothing, and its caller needs the reason.
        let is_held = self.repeat == Repeat::Always && self.last.iter().any(Error::is_held);
        let may_be_executed = !is_held && (self.is_unsure || !self.sent.is_empty());
        let source = match may_be_executed {
            true => self.last.filter(|it| !it.certainly_not_executed()),
            false => Some(self.obstacle()),
        };
        let error = Error::Timeout {
            limit,
            source: source.map(Box::new),
        };
        debug_assert_eq!(error.certainly_not_executed(), !may_be_executed);
        error
    }
}

/// A reply and who gave it.
#[derive(Debug)]
pub(crate) struct Answer<R> {
    pub(crate) reply: R,
    pub(crate) connection: Connection,
    /// The token that the request carried.
    pub(crate) generation: Generation,
}

/// Takes an answer that is late for a failure of the member, so that another one
/// is asked.
pub(crate) fn within<T>(
    limit: Option<Duration>,
    answer: impl Future<Output = Result<T, Status>>,
) -> impl Future<Output = Result<T, Status>> {
    // An `async fn` would hold `answer` twice, which has kilobytes.
    let late = |_| Err(Status::unavailable("no answer in time"));
    match limit {
        None => answer.left_future(),
        Some(limit) => timeout(limit, answer)
            .map(move |it| it.unwrap_or_else(late))
            .right_future(),
    }
}

/// How long a call without a limit is repeated.
const FAILING_TIME_MAX: Duration = Duration::from_secs(8 * 60);
/// How long a write without a limit waits for a leader, as the member itself would. So does a
/// watcher that resumes during an election.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(7);
/// A member that leaves a call unanswered for this long, until its limit, has failed it. A shorter
/// limit says more about the caller.
const LATE_MIN: Duration = Duration::from_secs(1);
/// Attempts of a read that go on at members which the client has left.
const EARLIER_ATTEMPTS_MAX: usize = 2;
/// Members that may refuse a call which does not wait for them to recover.
const REFUSALS_MAX: u32 = 5;

/// Logins for one call. One is not enough: every change to users or roles makes JSON web
/// tokens stale, also one that was issued a moment ago.
const RENEWALS_MAX: usize = 5;

/// The release of the API that this client was written for.
const API_VERSION: &str = "3.7";
