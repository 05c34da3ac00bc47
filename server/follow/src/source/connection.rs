//! A connection to one member of the source, which logs in again when its token has expired.

use std::future::ready;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use prost::Message;
use quoin_base::config::FollowLogin;
use quoin_proto::etcdserverpb::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse};
use quoin_proto::quoinapipb::{AnnounceRequest, AnnounceResponse};
use quoin_state::moving::SourceId;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::wire::{Call, Replies, Wire, WireError};
use super::{Congestion, calls::path};
use crate::error::{Error, Result};

/// Below the 7 s after which a member gives a client's call up.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Each attempt with a wrong password costs the source a bcrypt hash.
const LOGIN_PAUSE: Duration = Duration::from_secs(5);
pub(super) const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
pub(super) const AUTH_IS_OFF: &str = "authentication is not enabled";
/// The ends of the errors with which etcd refuses a credential. Such a call has had no effect.
const DENIALS: [&str; 5] = [
    "user name not found",
    "auth: user not found",
    "invalid auth token",
    "user name is empty",
    "permission denied",
];
/// The same for a call that a change of any user or role has overtaken.
const RACES: [&str; 2] = ["revision of auth store is old", "revision in header is old"];
/// A younger connection is kept after a denial, so that clients' retries cost no handshake each.
const IDENTITY_AGE_MIN: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) endpoint: String,
    /// The endpoint's position in `--follow`.
    pub(crate) position: usize,
    /// This and the next three are what the member reported when the connection was opened.
    pub(crate) source: SourceId,
    pub(crate) member_id: u64,
    pub(super) leader_id: u64,
    /// Of the API.
    pub(crate) version: String,
    /// Set once the etcd behind it has shown no sign of a restore, which would end the connection.
    pub(crate) vetted: tokio::sync::OnceCell<()>,
    /// The member that was last compared with this one, and whether they are of one cluster.
    pub(super) kinship: parking_lot::Mutex<(u64, bool)>,
    /// This cluster's revision when `likeness` last found no difference; else 0.
    pub(crate) compared_revision: AtomicI64,
    /// Set once this etcd 3.5 is known to have no older member.
    pub(super) is_past_3_4: AtomicBool,
    pub(super) wire: Box<dyn Wire>,
    account: Arc<Account>,
    opened: Instant,
    congestion: Congestion,
    is_broken: AtomicBool,
    /// Why the source has refused the user that this connection's certificate names.
    denial: OnceLock<String>,
}

/// The login that all connections of a member share.
pub(super) struct Account {
    login: Option<FollowLogin>,
    /// Locked during a login, so that concurrent calls cost the source one bcrypt hash.
    token: tokio::sync::Mutex<Option<Arc<str>>>,
    /// When and why the source last refused the password.
    refusal: parking_lot::Mutex<Option<(Instant, String)>>,
    /// The source's auth revision at which it has last accepted the password in a check.
    checked_revision: tokio::sync::Mutex<u64>,
}

impl Account {
    pub(super) fn new(login: Option<FollowLogin>) -> Self {
        Self {
            login,
            token: None.into(),
            refusal: None.into(),
            checked_revision: 0.into(),
        }
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.login.fmt(out)
    }
}

impl Connection {
    pub(super) fn new(
        endpoint: String,
        position: usize,
        wire: Box<dyn Wire>,
        account: Arc<Account>,
    ) -> Self {
        Self {
            endpoint,
            position,
            source: SourceId::default(),
            member_id: 0,
            leader_id: 0,
            version: String::new(),
            vetted: tokio::sync::OnceCell::new(),
            kinship: (0, true).into(),
            compared_revision: 0.into(),
            is_past_3_4: false.into(),
            wire,
            account,
            opened: Instant::now(),
            congestion: Congestion::default(),
            is_broken: false.into(),
            denial: OnceLock::new(),
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader_id == self.member_id
    }

    /// The calls that the member takes at a time. Further ones wait.
    pub(crate) fn calls_max(&self) -> usize {
        self.wire.calls_max()
    }

    /// Whether new calls should go to another member.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    pub(crate) fn give_up(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }

    /// Fails once the source has refused this connection's user, in anybody's call.
    pub(crate) fn check_identity(&self) -> Result<()> {
        self.denial.get().map_or(Ok(()), |reason| {
            Err(Error::Denied {
                endpoint: self.endpoint.clone(),
                reason: reason.clone(),
            })
        })
    }

    /// Makes a call with one reply.
    pub(crate) async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R> {
        Ok(R::decode(
            self.call_encoded(path, request.encode_to_vec().into(), CALL_TIMEOUT)
                .await?,
        )?)
    }

    /// Calls `Move.Announce` in the name of a `promotion`.
    pub(crate) async fn announce(
        &self,
        request: &AnnounceRequest,
        promotion: Option<u64>,
    ) -> Result<AnnounceResponse> {
        let call = self.open(
            path::ANNOUNCE,
            request.encode_to_vec().into(),
            promotion,
            None,
        );
        let reply = self.only_reply(CALL_TIMEOUT, call).boxed().await?;
        Ok(AnnounceResponse::decode(reply)?)
    }

    /// Boxed, so that the callers' futures stay small.
    pub(crate) fn call_encoded(
        &self,
        path: &'static str,
        message: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes>> {
        self.only_reply(limit, self.open(path, message, None, None))
            .boxed()
    }

    pub(super) async fn only_reply(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<(Bytes, Replies)>>,
    ) -> Result<Bytes> {
        let reply = async {
            let (reply, mut rest) = call.await?;
            // A call that is dropped before its trailers would reset its stream.
            rest.next().await;
            Ok(reply)
        };
        self.timed(limit, reply).await
    }

    /// Opens a stream whose first reply comes within `limit`.
    pub(crate) async fn stream(
        &self,
        path: &'static str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<Replies> {
        let opened = self.open(
            path,
            request.encode_to_vec().into(),
            None,
            Some(&self.congestion),
        );
        let (first, rest) = self.timed(limit, opened.boxed()).await?;
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }

    pub(crate) fn failed(&self, status: Status) -> Error {
        if status.code() == Code::Unavailable || std::error::Error::source(&status).is_some() {
            self.give_up();
        }
        let endpoint = self.endpoint.clone();
        match ends_in(status.message(), &DENIALS) || ends_in(status.message(), &RACES) {
            true => Error::Denied {
                endpoint,
                reason: status.message().to_owned(),
            },
            false => Error::Call { endpoint, status },
        }
    }

    pub(crate) fn ended(&self) -> Error {
        let mut status = Status::unavailable("the stream has ended");
        // A status with a source is the connection's, and one without is the member's answer.
        status.set_source(Arc::new(std::io::Error::from(ErrorKind::UnexpectedEof)));
        self.failed(status)
    }

    /// Whether `error` comes from the end of this connection, and not from a member's answer.
    pub(super) fn was_closed(&self, error: &Error) -> bool {
        match error {
            Error::Call { status, .. } => std::error::Error::source(status).is_some(),
            Error::NotSent { .. } => self.is_broken(),
            _ => false,
        }
    }

    /// Waits for the next message of a stream for `limit`, and longer while its bytes arrive.
    pub(crate) async fn receive<T>(
        &self,
        limit: Duration,
        next: impl Future<Output = T>,
    ) -> Result<T> {
        let next = self.congestion.wait(limit, std::pin::pin!(next)).await;
        next.ok_or(Error::TimedOut("the source's changes"))
    }

    pub(super) async fn timed<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let late = || self.failed(Status::unavailable(format!("no answer within {limit:?}")));
        let answer = self.congestion.wait(limit, std::pin::pin!(call)).await;
        answer.ok_or_else(late)?
    }

    async fn open(
        &self,
        path: &'static str,
        message: Bytes,
        promotion: Option<u64>,
        congestion: Option<&Congestion>,
    ) -> Result<(Bytes, Replies)> {
        let send = |token| {
            self.send(Call {
                path,
                message: ready(Some(message.clone())).boxed(),
                deadline: None,
                token,
                promotion,
                congestion: congestion.cloned(),
            })
        };
        let token = self.token().await;
        match (send(token.clone()).await, &self.account.login) {
            (Err(Error::Denied { .. }), Some(login)) => {
                send(self.log_in(login, token).await?).await
            }
            (Err(Error::Denied { endpoint, reason }), None)
                if self.opened.elapsed() > IDENTITY_AGE_MIN && !ends_in(&reason, &RACES) =>
            {
                // The handshake has fixed the user, so only a new one shows a rotated certificate.
                self.denial.get_or_init(|| reason.clone());
                self.give_up();
                Err(Error::Denied { endpoint, reason })
            }
            (answer, _) => answer,
        }
    }

    pub(super) async fn token(&self) -> Option<Arc<str>> {
        self.account.token.lock().await.clone()
    }

    pub(super) async fn send(&self, call: Call) -> Result<(Bytes, Replies)> {
        let mut replies = self.wire.call(call).await.map_err(|error| match error {
            WireError::Status(status) => self.failed(status),
            WireError::Closed => {
                self.give_up();
                self.not_sent("the connection has ended")
            }
        })?;
        let first = replies.next().await.ok_or_else(|| self.ended())?;
        Ok((first.map_err(|status| self.failed(status))?, replies))
    }

    /// Replaces the `refused` token, unless another call has done so.
    async fn log_in(
        &self,
        login: &FollowLogin,
        refused: Option<Arc<str>>,
    ) -> Result<Option<Arc<str>>> {
        let mut token = self.account.token.lock().await;
        if *token == refused {
            *token = self.authenticate(login).await?;
        }
        Ok(token.clone())
    }

    /// Fails with `Denied` if this member could not open a feed after its next start.
    pub(super) async fn check_login(&self) -> Result<()> {
        // Any user may ask for the status, but the feed needs the role root, as this call does.
        self.call::<()>(path::ROLE_LIST, &()).await?;
        // This may be a former source's etcd with a member of 3.4, which AuthStatus would crash.
        let Some(login) = self
            .account
            .login
            .as_ref()
            .filter(|_| !self.is_before_3_6())
        else {
            return Ok(());
        };
        // A JWT outlives its password, which changes only with the auth revision.
        let status: AuthStatusResponse = self.call(path::AUTH_STATUS, &()).await?;
        let mut checked = self.account.checked_revision.lock().await;
        if status.enabled && *checked != status.auth_revision {
            self.timed(CALL_TIMEOUT, self.authenticate(login)).await?;
            *checked = status.auth_revision;
        }
        Ok(())
    }

    /// A new token; `None` if the source has no authentication.
    async fn authenticate(&self, login: &FollowLogin) -> Result<Option<Arc<str>>> {
        if let Some((at, reason)) = self.account.refusal.lock().clone()
            && at.elapsed() < LOGIN_PAUSE
        {
            return Err(Error::Denied {
                endpoint: self.endpoint.clone(),
                reason,
            });
        }
        let request = AuthenticateRequest {
            name: login.user.clone(),
            password: login.password.clone(),
        };
        let call = Call {
            path: AUTHENTICATE,
            message: ready(Some(request.encode_to_vec().into())).boxed(),
            deadline: None,
            token: None,
            promotion: None,
            congestion: None,
        };
        match self.send(call).await {
            Ok((reply, _)) => Ok(Some(AuthenticateResponse::decode(reply)?.token.into())),
            Err(error) if error.says(AUTH_IS_OFF) => Ok(None),
            Err(Error::Call { endpoint, status }) if status.code() == Code::InvalidArgument => {
                let reason = status.message().to_owned();
                *self.account.refusal.lock() = Some((Instant::now(), reason.clone()));
                Err(Error::Denied { endpoint, reason })
            }
            Err(Error::Call { status, .. }) => Err(self.not_sent(status.message())),
            Err(error) => Err(error),
        }
    }

    pub(super) fn not_sent(&self, reason: &str) -> Error {
        Error::NotSent {
            endpoint: self.endpoint.clone(),
            reason: reason.to_owned(),
        }
    }
}

fn ends_in(message: &str, ends: &[&str]) -> bool {
    ends.iter().any(|end| message.ends_with(end))
}
