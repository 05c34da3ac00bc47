//! The handle through which apply changes the auth state and services read it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use quoin_base::config::{AuthToken, ServerConfig};
use quoin_store::backend::{ReadTransaction, Table};
use quoin_store::mvcc::WriteTransaction;
use tokio::sync::watch;

use super::{
    Access, Accesses, Action, Caller, Error, Identity, Jwt, KeyError, Login, Mode, State,
    change::{Change, Row},
    password::Passwords,
    simple_token::{self, SimpleTokens},
};

/// Time to live of a simple token unless a flag sets another. Source: etcd 3.7.
const TOKEN_TTL: Duration = Duration::from_secs(300);
const REVISION_UNREACHED: u64 = u64::MAX;

/// The auth state of this member and its tokens. Cheap to clone.
///
/// The checks are those of [`State`], on its newest version. `None` is the anonymous caller.
#[derive(Debug, Clone)]
pub struct AuthStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: ArcSwap<State>,
    /// Copy of the state's flag, for the fast path.
    is_enforced: AtomicBool,
    changed: watch::Sender<()>,
    token_kind: TokenKind,
    tokens: SimpleTokens,
    passwords: Passwords,
}

/// The kind of token that this member issues and accepts.
#[derive(Debug)]
pub enum TokenKind {
    /// Random tokens, assigned through the log.
    Simple,
    /// Signed tokens.
    Jwt(Arc<Jwt>),
    /// No tokens are issued.
    Disabled,
}

/// A store without users, with simple tokens.
impl Default for AuthStore {
    fn default() -> Self {
        Self::new(TokenKind::Simple, TOKEN_TTL, bcrypt::DEFAULT_COST)
    }
}

impl AuthStore {
    /// A store without users, with the member's settings.
    ///
    /// # Errors
    /// A JWT key cannot be read or does not fit its method.
    pub fn configured(config: &ServerConfig) -> Result<Self, KeyError> {
        let kind = match &config.auth_token {
            AuthToken::Simple => TokenKind::Simple,
            AuthToken::Jwt(options) => TokenKind::Jwt(Arc::new(Jwt::load(options)?)),
            AuthToken::Disabled => TokenKind::Disabled,
        };
        // Zero selects the default, as in etcd.
        let ttl = Some(config.auth_token_ttl).filter(|ttl| !ttl.is_zero());
        Ok(Self::new(
            kind,
            ttl.unwrap_or(TOKEN_TTL),
            config.bcrypt_cost,
        ))
    }

    fn new(token_kind: TokenKind, token_ttl: Duration, bcrypt_cost: u32) -> Self {
        let shared = Shared {
            state: ArcSwap::default(),
            is_enforced: AtomicBool::new(false),
            changed: watch::Sender::new(()),
            token_kind,
            tokens: SimpleTokens::new(token_ttl),
            passwords: Passwords::new(bcrypt_cost),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// The kind of token that this member issues.
    pub fn token_kind(&self) -> &TokenKind {
        &self.shared.token_kind
    }

    /// Hashes and verifies passwords.
    pub fn passwords(&self) -> &Passwords {
        &self.shared.passwords
    }

    /// The newest state. Do not hold it across an `await`.
    pub fn state(&self) -> Guard<Arc<State>> {
        self.shared.state.load()
    }

    /// Whether calls are checked.
    pub fn is_enforced(&self) -> bool {
        self.shared.is_enforced.load(Ordering::Acquire)
    }

    /// The auth revision. Enabling authentication does not change it.
    pub fn revision(&self) -> u64 {
        self.state().revision()
    }

    /// Signals every change of the state, before data that was written after it is visible.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.shared.changed.subscribe()
    }

    /// `user` at the current auth revision: the identity of a certificate's common name.
    pub fn identity_of(&self, user: Arc<str>) -> Identity {
        let revision = self.revision();
        Identity { user, revision }
    }

    /// Identifies the holder of a token, and renews a simple token. A JWT of a state that this
    /// member has not had gets an auth revision above all others, which the caller must refuse.
    ///
    /// # Errors
    /// [`Error::InvalidToken`]. If [`Self::token_index`] is not applied yet, the caller should
    /// wait for it and try again.
    pub fn resolve(&self, token: &str) -> Result<Identity, Error> {
        let identity =
            match self.token_kind() {
                TokenKind::Simple => {
                    // Read first: a change drops tokens before it publishes its revision.
                    let revision = self.revision();
                    let user = self.shared.tokens.user_of(token);
                    user.map(|user| Identity { user, revision })
                }
                TokenKind::Jwt(jwt) => jwt.identify(token, SystemTime::now()).map(|holder| {
                    match holder.is_known_to(&self.state()) {
                        true => holder.identity,
                        false => Identity {
                            revision: REVISION_UNREACHED,
                            ..holder.identity
                        },
                    }
                }),
                TokenKind::Disabled => None,
            };
        identity.ok_or(Error::InvalidToken)
    }

    /// A store that accepts one simple token without a login. For fuzzing.
    pub fn with_token(secret: &str, index: u64) -> Self {
        let (store, digest) = (Self::default(), simple_token::digest(secret));
        store.shared.tokens.insert(digest, "fuzzing", index);
        store
    }

    /// The log index that a simple token claims to be assigned at. It is unverified input.
    pub fn token_index(&self, token: &str) -> Option<u64> {
        let (_secret, index) = simple_token::parse(token)?;
        matches!(self.token_kind(), TokenKind::Simple).then_some(index)
    }

    /// See [`State::check_authenticated`].
    pub fn check_authenticated(&self, identity: Option<&Identity>) -> Result<(), Error> {
        self.if_enforced(|state| state.check_authenticated(identity.into()))
    }

    /// See [`State::check_root`].
    pub fn check_root(&self, identity: Option<&Identity>) -> Result<(), Error> {
        self.if_enforced(|state| state.check_root(identity.into()))
    }

    /// See [`State::check`].
    pub fn check<'a>(
        &self,
        identity: Option<&Identity>,
        accesses: impl IntoIterator<Item = Access<'a>>,
    ) -> Result<(), Error> {
        let (caller, mut accesses) = (identity.into(), accesses.into_iter());
        self.if_enforced(|state| accesses.try_for_each(|access| state.check(caller, access)))
    }

    /// See [`State::check_request`]; `next_key` is `Lessor::first_key_from`.
    pub fn check_request(
        &self,
        identity: Option<&Identity>,
        request: &impl Accesses,
        next_key: impl Fn(i64, &[u8]) -> Option<Bytes>,
    ) -> Result<(), Error> {
        self.if_enforced(|state| state.check_request(identity.into(), request, next_key))
    }

    /// See [`State::check_lease`]; `next_key` is `Lessor::first_key_from`.
    pub fn check_lease(
        &self,
        identity: Option<&Identity>,
        lease: i64,
        mode: Mode,
        next_key: impl Fn(i64, &[u8]) -> Option<Bytes>,
    ) -> Result<(), Error> {
        self.if_enforced(|state| state.check_lease(identity.into(), lease, mode, next_key))
    }

    fn if_enforced(&self, check: impl FnOnce(&State) -> Result<(), Error>) -> Result<(), Error> {
        if self.is_enforced() {
            check(&self.state())
        } else {
            Ok(())
        }
    }

    /// Applies the auth command at log position `index`, and returns the rows to store with it.
    pub(crate) fn apply(
        &self,
        caller: Caller<'_>,
        action: &Action,
        index: u64,
    ) -> Result<Vec<Row>, Error> {
        let (state, tokens) = (self.state(), &self.shared.tokens);
        if let Action::Login(login) = action {
            return self.log_in(&state, login, index).map(|()| Vec::new());
        }
        state.check_root(caller)?;
        let change = Change::of(&state, action)?;
        match action {
            Action::Disable(_) => tokens.clear(),
            Action::UserDelete(request) => tokens.remove_user(request.name.as_bytes()),
            Action::UserChangePassword(user) => tokens.remove_user(&user.name),
            _ => {}
        }
        if !change.rows.is_empty() {
            self.publish(change.state);
        }
        Ok(change.rows)
    }

    fn log_in(&self, state: &State, login: &Login, index: u64) -> Result<(), Error> {
        state
            .password_hash(&login.user)?
            .ok_or(Error::LoginFailed)?;
        if login.revision != state.revision() {
            return Err(Error::OldRevision);
        }
        let digest = login.token_digest[..].try_into();
        let digest = digest.map_err(|_| Error::InvalidToken)?;
        self.shared.tokens.insert(digest, &login.user, index);
        Ok(())
    }

    /// Replaces the state by the stored one. Drops all simple tokens, because a snapshot does
    /// not tell which of them were revoked.
    ///
    /// # Errors
    /// A row of the table returned does not decode.
    pub(crate) fn reload(&self, read: &ReadTransaction) -> Result<(), (Table, prost::DecodeError)> {
        let state = State::load(|table| read.rows(table))?;
        self.shared.tokens.clear();
        self.publish(state);
        Ok(())
    }

    /// Replaces the state by the rows of `tx`. Drops the simple tokens that the commands behind
    /// those rows would have dropped.
    ///
    /// # Errors
    /// As [`Self::reload`].
    pub(crate) fn follow(&self, tx: &WriteTransaction) -> Result<(), (Table, prost::DecodeError)> {
        let state = State::load(|table| tx.rows(table))?;
        if !state.is_enforced() {
            self.shared.tokens.clear();
        }
        for (name, old) in &self.state().users {
            if !state
                .user(name)
                .is_ok_and(|new| new.password == old.user.password)
            {
                self.shared.tokens.remove_user(name);
            }
        }
        self.publish(state);
        Ok(())
    }

    fn publish(&self, state: State) {
        let (shared, is_enforced) = (&self.shared, state.is_enforced());
        shared.state.store(Arc::new(state));
        shared.is_enforced.store(is_enforced, Ordering::Release);
        shared.changed.send_replace(());
    }
}
