//! `Authenticate`: checks a password and issues a token.
//!
//! Users may change while bcrypt runs. A token is issued only at an auth revision at which the
//! user still has the hash that was checked; otherwise the login starts again.

use std::{sync::Arc, time::SystemTime};

use bytes::Bytes;
use quoin_base::blocking;
use quoin_state::{
    auth::{Action, Error, Identity, Login, Password, TokenKind, TokenSecret},
    proposal::{ApplyError, Outcome},
};
use tonic::Status;

use super::{AuthService, Call, refused, status};
use crate::service::grpc::meter::Admission;

/// Attempts of one login while users and roles keep changing.
const ATTEMPTS_MAX: usize = 32;

impl AuthService {
    /// Returns a token for the user `name`. `admission` is the request's share of the `requests`
    /// budget, which a login must not hold in bcrypt's queue: large writes would wait for it.
    pub(super) async fn log_in(
        &self,
        call: &Call,
        name: String,
        password: Password,
        admission: Option<Arc<Admission>>,
    ) -> Result<String, Status> {
        let auth = &self.context.auth;
        self.context.linearize().await?;
        let mut hash = auth.state().password_hash(&name).map_err(refused)?;
        // An unknown name may be megabytes long, or a password: it is neither kept nor logged.
        let user: Arc<str> = if hash.is_some() { &*name } else { "" }.into();
        drop((name, admission));
        let mut is_checked = false;
        for _ in 0..ATTEMPTS_MAX {
            if !is_checked {
                let verdict = auth.passwords().verify(password.clone(), hash.clone());
                if !verdict.await.map_err(refused)? {
                    return Err(self.failed(call, &user));
                }
            }
            let (current, revision) = {
                let state = auth.state();
                (
                    state.password_hash(&user).map_err(refused)?,
                    state.revision(),
                )
            };
            is_checked = current == hash;
            hash = current;
            let user = Arc::clone(&user);
            if is_checked
                && let Some(hash) = hash.clone()
                && let Some(token) = self.issue(Identity { user, revision }, hash).await?
            {
                return Ok(token);
            }
        }
        Err(refused(Error::OldRevision))
    }

    /// Makes a token; `None` if the auth revision has moved on.
    async fn issue(&self, identity: Identity, hash: Bytes) -> Result<Option<String>, Status> {
        match self.context.auth.token_kind() {
            TokenKind::Disabled => Err(refused(Error::LoginFailed)),
            TokenKind::Jwt(jwt) => {
                let jwt = Arc::clone(jwt);
                let signed = blocking::spawn(move || jwt.sign(&identity, &hash, SystemTime::now()));
                let signed = signed.await.map_err(|error| status::internal(&error))?;
                signed.map(Some).map_err(refused)
            }
            TokenKind::Simple => {
                let secret = TokenSecret::generate().map_err(refused)?;
                let login = Login {
                    user: identity.user.to_string(),
                    revision: identity.revision,
                    token_digest: secret.digest(),
                };
                match self.submit(None, Action::Login(login)).await? {
                    Ok(Outcome::Auth { index, .. }) => Ok(Some(secret.into_token(index))),
                    Ok(other) => Err(status::unexpected_outcome(&other)),
                    Err(ApplyError::Auth(Error::OldRevision)) => Ok(None),
                    Err(error) => Err(status::apply(&error)),
                }
            }
        }
    }

    fn failed(&self, call: &Call, user: &str) -> Status {
        if let Some(suppressed) = self.failures.take() {
            tracing::warn!(
                user = (!user.is_empty()).then_some(user),
                "remote-addr" = call.remote().map(tracing::field::display),
                suppressed = (suppressed > 0).then_some(suppressed),
                "invalid authentication was requested"
            );
        }
        refused(Error::LoginFailed)
    }
}
