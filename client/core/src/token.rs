//! Logging in.
//!
//! With credentials, the first call fetches a token, all calls send it, and a call whose
//! token is rejected fetches a new one. A cluster without authentication is used without
//! a token until it rejects a call for that.
//!
//! Concurrent calls cause one login: they wait for the login in progress and share its
//! result, and a rejection discards a token only if it is still the current one.
//!
//! etcd's simple tokens name a log index, and a member answers no call before it has applied that
//! index. A restored etcd therefore never rejects an old token, and [`TokenSource::carry_over`]
//! has to find it out.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};

use quoin_proto::etcdserverpb::auth_client::AuthClient;
use quoin_proto::etcdserverpb::kv_client::KvClient;
use quoin_proto::etcdserverpb::{AuthenticateRequest, TxnRequest};

use crate::config::Credentials;
use crate::connection::Connection;
use crate::endpoint::echo;
use crate::error::{Error, ServerErrorKind};
use crate::retry::{Core, within};

const LOGIN_PAUSE: Duration = Duration::from_secs(1);
/// A member that takes this much longer for a call with the token than without waits for its index.
const TOKEN_DELAY_MAX: Duration = Duration::from_millis(500);

/// The current token of one client.
#[derive(Debug, Default)]
pub(crate) struct TokenSource {
    /// Held during a login.
    state: Mutex<State>,
}

/// Identifies the login whose token a request carried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Generation(u64);

#[derive(Debug, Default)]
struct State {
    /// `None` before the first login and after a rejection.
    token: Option<Token>,
    generation: Generation,
    /// When a member last refused a login, and its answer.
    refusal: Option<(Instant, Error)>,
}

#[derive(Clone, Debug)]
enum Token {
    /// Authentication is disabled.
    NotNeeded,
    /// Marked as sensitive, which keeps it out of `Debug` output.
    Value(MetadataValue<Ascii>),
}

impl TokenSource {
    /// A source that starts with this one's token and renews it independently.
    pub(crate) fn fork(&self) -> Self {
        let state = self.state.try_lock().ok();
        let state = State {
            token: state.and_then(|state| state.token.clone()),
            ..State::default()
        };
        Self {
            state: Mutex::new(state),
        }
    }

    /// Discards the token of `rejected`, unless a newer one has replaced it.
    pub(crate) async fn forget(&self, rejected: Generation) {
        let mut state = self.state.lock().await;
        if state.generation == rejected {
            state.token = None;
        }
    }

    /// Replaces the token if the member at `connection` is silent to calls that carry it. It stays
    /// if that login gets no verdict, because a member without a quorum may still accept it.
    pub(crate) async fn carry_over(&self, core: &Core, connection: &Connection) {
        let (request, Some(generation)) = self.request_now(core) else {
            return;
        };
        if core.config.token.is_some() || !request.metadata().contains_key("token") {
            return;
        }
        // An empty transaction needs a token, but neither a permission nor a quorum.
        let mut client = KvClient::new(connection.clone());
        let check = client.txn(request.map(|()| TxnRequest::default()));
        let login = async {
            echo(connection).await;
            tokio::time::sleep(TOKEN_DELAY_MAX).await;
            log_in(core, connection).await
        };
        let token = tokio::select! {
            _ = check => return,
            login = login => match login {
                Ok(token) => Some(token),
                // The next call meets the same refusal, and reports it.
                Err(error) if error.server_kind() == Some(ServerErrorKind::AuthFailed) => None,
                Err(_) => return,
            },
        };
        let mut state = self.state.lock().await;
        if state.generation == generation {
            state.generation.0 += 1;
            state.token = token;
        }
    }

    /// A request with the current token. Logs in over `connection` if necessary.
    pub(crate) async fn request(
        &self,
        core: &Core,
        connection: &Connection,
    ) -> Result<(Request<()>, Generation), Error> {
        if let (request, Some(generation)) = self.request_now(core) {
            return Ok((request, generation));
        }
        core.config.token.as_deref().map(parse).transpose()?;
        // Boxed, or every call's future would have the size of a login's.
        let login = Box::pin(
            core.balancer
                .attend_at(connection, self.current(core, connection)),
        );
        let (token, generation) = login
            .await
            .ok_or_else(|| Error::left(connection.endpoint()))??;
        Ok((token.request(core), generation))
    }

    /// Like [`Self::request`]; where that would log in or fail, without token and generation.
    pub(crate) fn request_now(&self, core: &Core) -> (Request<()>, Option<Generation>) {
        let known = match &core.config.token {
            Some(token) => parse(token).ok().map(|it| (it, Generation::default())),
            None if !core.has_credentials() => Some((Token::NotNeeded, Generation::default())),
            None => {
                (self.state.try_lock().ok()).and_then(|it| Some((it.token.clone()?, it.generation)))
            }
        };
        let (token, generation) = known.unzip();
        (token.unwrap_or(Token::NotNeeded).request(core), generation)
    }

    async fn current(
        &self,
        core: &Core,
        connection: &Connection,
    ) -> Result<(Token, Generation), Error> {
        let waiting_since = Instant::now();
        let mut state = self.state.lock().await;
        if let Some(token) = &state.token {
            return Ok((token.clone(), state.generation));
        }
        if let Some((refused_at, error)) = &state.refusal
            && *refused_at > waiting_since
        {
            return Err(error.clone());
        }
        // All watchers wait for a rotated password, and each login costs the member a bcrypt.
        if let Some((refused_at, error)) = &state.refusal
            && core.excuse_refusal(error)
        {
            tokio::time::sleep(LOGIN_PAUSE.saturating_sub(refused_at.elapsed())).await;
        }
        match log_in(core, connection).await {
            Ok(token) => {
                state.generation.0 += 1;
                state.token = Some(token.clone());
                Ok((token, state.generation))
            }
            Err(error) => {
                if !error.is_of_member() {
                    state.refusal = Some((Instant::now(), error.clone()));
                }
                Err(error)
            }
        }
    }
}

impl Token {
    fn request(self, core: &Core) -> Request<()> {
        let mut request = core.request(());
        if let Self::Value(value) = self {
            request.metadata_mut().insert("token", value);
        }
        request
    }
}

/// See [`crate::ClientBuilder::credentials_from`].
#[derive(Clone)]
pub(crate) struct CredentialSource(
    pub(crate) Arc<dyn Fn() -> io::Result<Credentials> + Send + Sync>,
);

impl std::fmt::Debug for CredentialSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CredentialSource")
    }
}

async fn credentials(core: &Core) -> io::Result<Credentials> {
    match core.options.credentials.clone() {
        Some(source) => tokio::task::spawn_blocking(move || source.0()).await?,
        None => Ok(core
            .config
            .credentials
            .clone()
            .ok_or(io::ErrorKind::NotFound)?),
    }
}

async fn log_in(core: &Core, connection: &Connection) -> Result<Token, Error> {
    let read = credentials(core).await;
    let Credentials { name, password } = read.map_err(|error| Error::Credentials(error.into()))?;
    let message = AuthenticateRequest { name, password };
    // Every call waits for this one: keep half of their time for another member.
    let has_others = core.balancer.endpoints_count() > 1;
    let limit = core.config.request_timeout.filter(|_| has_others);
    let mut client = AuthClient::new(connection.clone());
    let answer = client.authenticate(core.request(message));
    match within(limit.map(|limit| limit / 2), answer).await {
        Ok(response) => parse(&response.into_inner().token),
        Err(status) => {
            let error = Error::from_status(connection.endpoint(), status);
            match error.server_kind() {
                Some(ServerErrorKind::AuthNotEnabled) => Ok(Token::NotNeeded),
                _ => Err(error),
            }
        }
    }
}

fn parse(token: &str) -> Result<Token, Error> {
    let mut value: MetadataValue<Ascii> = token.parse().map_err(|_| Error::Malformed {
        what: "token is not ASCII",
    })?;
    value.set_sensitive(true);
    Ok(Token::Value(value))
}
