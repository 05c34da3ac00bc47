//! Permission checks that a member makes against its own applied auth state.
//!
//! Apply checks replicated commands again, at their place in the log; for everything else these
//! checks decide. A linearizable read checks after its read barrier and once more after reading,
//! so it never returns data that was written after its permission was revoked.

use std::time::Duration;

use quoin_state::auth::{self, Accesses, Identity, Mode};
use tonic::Status;

use crate::service::{Call, Context, status};

/// Longest wait for the read barrier before a refusal stands.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Context {
    /// The user that the call's credential names now; `None` for an anonymous caller, and while
    /// authentication is not enforced.
    ///
    /// # Errors
    /// The token is unknown, expired or malformed. [`auth::Error::OldRevision`]: it is a JWT from
    /// an auth state that this member has not had. Either the member lags, or a restore or a
    /// promotion has lost that state.
    fn identify(&self, call: &Call) -> Result<Option<Identity>, auth::Error> {
        match call.named_user(&self.auth)? {
            Some(user) if user.revision > self.auth.revision() => Err(auth::Error::OldRevision),
            identity => Ok(identity),
        }
    }

    /// Runs `check` on the caller's current identity, and returns that identity.
    ///
    /// # Errors
    /// The credential is invalid, or `check` refuses.
    pub(crate) fn authorize(
        &self,
        call: &Call,
        check: impl Fn(Option<&Identity>) -> Result<(), auth::Error>,
    ) -> Result<Option<Identity>, Status> {
        let mut identity = self.identify(call).map_err(|error| status::auth(&error))?;
        while let Err(refusal) = check(identity.as_ref()) {
            // Apply may have changed the auth state between the two steps.
            let current = self.identify(call).map_err(|error| status::auth(&error))?;
            if current == identity {
                return Err(status::auth(&refusal));
            }
            identity = current;
        }
        Ok(identity)
    }

    /// Like [`Self::authorize`], but a refusal stands only after this member has caught up: the
    /// token or the permission may come from an entry that another member applied first.
    ///
    /// # Errors
    /// As [`Self::authorize`]; as [`Self::linearize`] if the token is ahead of this member.
    pub(crate) async fn authorize_settled(
        &self,
        call: &Call,
        check: impl Fn(Option<&Identity>) -> Result<(), auth::Error>,
    ) -> Result<Option<Identity>, Status> {
        if let Ok(identity) = self.authorize(call, &check) {
            return Ok(identity);
        }
        if self.is_token_ahead(call) {
            Box::pin(self.catch_up_with_token(call)).await?;
        } else {
            self.catch_up_for_auth().await;
        }
        self.authorize(call, &check)
    }

    fn is_token_ahead(&self, call: &Call) -> bool {
        self.identify(call) == Err(auth::Error::OldRevision)
    }

    /// Waits until this member has reached the token's auth revision, or has passed the read
    /// barrier without reaching it. A member that can do neither must not call the token stale.
    async fn catch_up_with_token(&self, call: &Call) -> Result<(), Status> {
        let mut changes = self.auth.subscribe();
        let reached =
            async { while self.is_token_ahead(call) && changes.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = reached => Ok(()),
            passed = self.linearize() => passed,
        }
    }

    /// Passes the read barrier after a refusal. Returns whether a second check is worth while.
    pub(crate) async fn catch_up_for_auth(&self) -> bool {
        if !self.has_leader() {
            return false;
        }
        // Boxed, to keep the future of every permitted call small.
        let barrier = tokio::time::timeout(CATCH_UP_TIMEOUT, self.gate.pass());
        // Without a quorum the local state decides.
        let _ = Box::pin(barrier).await;
        true
    }

    /// The caller, who must be a user. Writes ask this before they propose, so that a caller
    /// without credentials cannot fill the log with commands for apply to refuse.
    ///
    /// # Errors
    /// Authentication is enforced and the caller is anonymous.
    pub(crate) async fn require_user(&self, call: &Call) -> Result<Option<Identity>, Status> {
        let is_user = |identity: Option<&Identity>| self.auth.check_authenticated(identity);
        self.authorize_settled(call, is_user).await
    }

    /// Passes the read barrier, unless the read is serializable, and checks the permissions.
    /// The caller repeats the check with [`Self::authorize_read`] once it has read.
    ///
    /// # Errors
    /// As [`Self::linearize`] and [`Self::authorize`].
    pub(crate) async fn begin_read(
        &self,
        call: &Call,
        request: &impl Accesses,
        is_serializable: bool,
    ) -> Result<(), Status> {
        if !is_serializable {
            self.linearize_keys().await?;
        }
        self.authorize_read(call, request)
    }

    /// Requires every permission that a read-only `request` needs.
    ///
    /// # Errors
    /// As [`Self::authorize`].
    pub(crate) fn authorize_read(
        &self,
        call: &Call,
        request: &impl Accesses,
    ) -> Result<(), Status> {
        self.check_seeded()?;
        if quoin_failpoint::planted!("auth-read-unchecked") {
            return self
                .authorize(call, |user| self.auth.check_authenticated(user))
                .map(drop);
        }
        let next_key = |lease, from: &[u8]| self.lessor.first_key_from(lease, from);
        let check = |user: Option<&Identity>| self.auth.check_request(user, request, next_key);
        self.authorize(call, check).map(drop)
    }

    /// Requires access in `mode` to every key that is attached to one of `leases`.
    ///
    /// # Errors
    /// As [`Self::authorize`].
    pub(crate) fn authorize_leases(
        &self,
        call: &Call,
        leases: &[i64],
        mode: Mode,
    ) -> Result<(), Status> {
        let next_key = |lease, from: &[u8]| self.lessor.first_key_from(lease, from);
        let check = |user: Option<&Identity>| {
            let check_one = |lease: &i64| self.auth.check_lease(user, *lease, mode, next_key);
            leases.iter().try_for_each(check_one)
        };
        self.authorize(call, check).map(drop)
    }
}
