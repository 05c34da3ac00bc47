//! The handle through which apply changes the auth state and services read it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use tokio::sync::watch;

use super::{
    Access, Accesses, Action, Caller, Error, Identity, Login, Mode, State,
    change::{Change, Row},
    simple_token::{self, SimpleTokens},
};
use crate::backend::{ReadTransaction, Table};

/// Time to live of a simple token unless a flag sets another. Source: etcd 3.7.
const TOKEN_TTL: Duration = Duration::from_secs(300);

/// The auth state of this member and its tokens. Cheap to clone.
///
/// The checks are those of [`State`], on its newest version. `None` is the anonymous caller.
#[derive(Debug, Clone)]
pub(crate) struct AuthStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: ArcSwap<State>,
    /// Copy of the state's flag, for the fast path.
    is_enforced: AtomicBool,
    changed: watch::Sender<()>,
    tokens: SimpleTokens,
}

impl Default for AuthStore {
    fn default() -> Self {
        Self::new(TOKEN_TTL)
    }
}

impl AuthStore {
    /// A store without users. A `token_ttl` of zero selects the default, as in etcd.
    pub(crate) fn new(token_ttl: Duration) -> Self {
        let is_default = token_ttl.is_zero();
        let shared = Shared {
            state: ArcSwap::default(),
            is_enforced: AtomicBool::new(false),
            changed: watch::Sender::new(()),
            tokens: SimpleTokens::new(if is_default { TOKEN_TTL } else { token_ttl }),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// The newest state. Do not hold it across an `await`.
    pub(crate) fn state(&self) -> Guard<Arc<State>> {
        self.shared.state.load()
    }

    /// Whether calls are checked.
    pub(crate) fn is_enforced(&self) -> bool {
        self.shared.is_enforced.load(Ordering::Acquire)
    }

    /// The auth revision. Enabling authentication does not change it.
    pub(crate) fn revision(&self) -> u64 {
        self.state().revision()
    }

    /// Signals every change of the state, before data that was written after it is visible.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.shared.changed.subscribe()
    }

    /// `user` at the current auth revision: the identity of a certificate's common name.
    pub(crate) fn identity_of(&self, user: Arc<str>) -> Identity {
        let revision = self.revision();
        Identity { user, revision }
    }

    /// Identifies the holder of a token, and renews a simple token.
    ///
    /// # Errors
    /// [`Error::InvalidToken`]. If [`Self::token_index`] is not applied yet, the caller should
    /// wait for it and try again.
    pub(crate) fn resolve(&self, token: &str) -> Result<Identity, Error> {
        // Read first: a change drops tokens before it publishes its revision.
        let revision = self.revision();
        let user = self.shared.tokens.user_of(token);
        let user = user.ok_or(Error::InvalidToken)?;
        Ok(Identity { user, revision })
    }

    /// The log index that a simple token claims to be assigned at. It is unverified input.
    pub(crate) fn token_index(&self, token: &str) -> Option<u64> {
        simple_token::parse(token).map(|(_, index)| index)
    }

    /// See [`State::check_authenticated`].
    pub(crate) fn check_authenticated(&self, identity: Option<&Identity>) -> Result<(), Error> {
        self.if_enforced(|state| state.check_authenticated(identity.into()))
    }

    /// See [`State::check_root`].
    pub(crate) fn check_root(&self, identity: Option<&Identity>) -> Result<(), Error> {
        self.if_enforced(|state| state.check_root(identity.into()))
    }

    /// See [`State::check`].
    pub(crate) fn check<'a>(
        &self,
        identity: Option<&Identity>,
        accesses: impl IntoIterator<Item = Access<'a>>,
    ) -> Result<(), Error> {
        let (caller, mut accesses) = (identity.into(), accesses.into_iter());
        self.if_enforced(|state| accesses.try_for_each(|access| state.check(caller, access)))
    }

    /// See [`State::check_request`]; `next_key` is `Lessor::first_key_from`.
    pub(crate) fn check_request(
        &self,
        identity: Option<&Identity>,
        request: &impl Accesses,
        next_key: impl Fn(i64, &[u8]) -> Option<Bytes>,
    ) -> Result<(), Error> {
        self.if_enforced(|state| state.check_request(identity.into(), request, next_key))
    }

    /// See [`State::check_lease`]; `next_key` is `Lessor::first_key_from`.
    pub(crate) fn check_lease(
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
        let state = State::load(read)?;
        self.shared.tokens.clear();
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
