//! Logging in.
//!
//! With credentials, the first call fetches a token, all calls send it, and a call whose
//! token is rejected fetches a new one. A cluster without authentication is used without
//! a token until it rejects a call for that.
//!
//! Concurrent calls cause one login: they wait for the login in progress and share its
//! result, and a rejection discards a token only if it is still the current one.

use std::time::Instant;

use tokio::sync::Mutex;
use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};

use quoin_proto::etcdserverpb::AuthenticateRequest;
use quoin_proto::etcdserverpb::auth_client::AuthClient;

use crate::config::Credentials;
use crate::endpoint::Endpoint;
use crate::error::{Error, ServerErrorKind};
use crate::retry::{Core, within};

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

    /// `message` as a request with the current token. Logs in at `endpoint` if necessary.
    pub(crate) async fn request<M>(
        &self,
        core: &Core,
        endpoint: &Endpoint,
        message: M,
    ) -> Result<(Request<M>, Generation), Error> {
        let (token, generation) = match (&core.config.token, &core.config.credentials) {
            (Some(token), _) => (parse(token)?, Generation::default()),
            (None, Some(credentials)) => self.current(core, endpoint, credentials).await?,
            (None, None) => (Token::NotNeeded, Generation::default()),
        };
        let mut request = core.request(message);
        if let Token::Value(value) = token {
            request.metadata_mut().insert("token", value);
        }
        Ok((request, generation))
    }

    async fn current(
        &self,
        core: &Core,
        endpoint: &Endpoint,
        credentials: &Credentials,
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
        match log_in(core, endpoint, credentials).await {
            Ok(token) => {
                state.generation.0 += 1;
                state.token = Some(token.clone());
                Ok((token, state.generation))
            }
            Err(error) => {
                if !core.login_may_succeed_elsewhere(&error) {
                    state.refusal = Some((Instant::now(), error.clone()));
                }
                Err(error)
            }
        }
    }
}

async fn log_in(
    core: &Core,
    endpoint: &Endpoint,
    credentials: &Credentials,
) -> Result<Token, Error> {
    let message = AuthenticateRequest {
        name: credentials.name.clone(),
        password: credentials.password.clone(),
    };
    // Every call waits for this one: keep half of their time for another member.
    let has_others = core.balancer.endpoints_count() > 1;
    let limit = core.config.request_timeout.filter(|_| has_others);
    let mut client = AuthClient::new(endpoint.channel.clone());
    let answer = client.authenticate(core.request(message));
    match within(limit.map(|limit| limit / 2), answer).await {
        Ok(response) => parse(&response.into_inner().token),
        Err(status) => {
            let error = Error::from_status(&endpoint.name, status);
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
