//! Admits a call by its row in the method table.

use std::sync::atomic::Ordering;

use quoin_state::auth::Identity;
use tonic::Status;

use super::context::Context;
use crate::service::methods::{Method, Permission};
use crate::service::{call::Call, status};

impl Context {
    /// Applies the method's row to a call, and records the caller's identity in it.
    ///
    /// A call with one request message is admitted when that message has arrived. A client could
    /// otherwise send its headers while it has a permission, and the message after losing it.
    pub(in crate::service) async fn admit(
        &self,
        method: &Method,
        call: &mut Call,
    ) -> Result<(), Status> {
        if !method.on_learner && self.node.is_learner() {
            return Err(status::not_supported_for_learner());
        }
        if !method.in_quarantine {
            self.check_sound()?;
        }
        // The state of a member that has not caught up since its start lacks acknowledged writes.
        if !self.serves_clients.load(Ordering::Acquire)
            && (call.requires_leader || !method.before_ready)
        {
            return Err(status::no_leader());
        }
        if call.requires_leader && !self.has_leader() {
            return Err(status::no_leader());
        }
        if let Some(phase) = self.mover.closed_phase() {
            Box::pin(self.admit_in(phase, method, call)).await?;
        }
        if !method.while_seeding {
            self.check_source_has_auth()?;
            // An operator can still save the writes that this side has taken.
            if self.is_outnumbered.load(Ordering::Relaxed) && !method.path.ends_with("/Snapshot") {
                return Err(status::outnumbered());
            }
        }
        if method.permission == Permission::Public || !self.auth.is_enforced() {
            return Ok(());
        }
        let check = |identity: Option<&Identity>| match method.permission {
            Permission::User => self.auth.check_authenticated(identity),
            Permission::Root => self.auth.check_root(identity),
            Permission::Public | Permission::PerRequest | Permission::PerMessage => Ok(()),
        };
        let is_per_message = method.permission == Permission::PerMessage;
        match self.authorize_settled(call, check).await {
            // A handler that identifies per message only needs this member to have caught up.
            Ok(_) if is_per_message => {}
            Err(refusal) if is_per_message && status::is_auth_refusal(&refusal) => {}
            decided => call.identity = decided?,
        }
        Ok(())
    }

    /// False while the users are those of a source, or a rollback could return to it.
    pub(crate) fn has_own_users(&self) -> bool {
        self.closed_phase().is_none() && !self.moving.mark().has_way_back()
    }

    /// The refusals above that no read shows, for the health checks.
    pub(crate) fn check_may_serve(&self) -> Result<(), Status> {
        match self.is_outnumbered.load(Ordering::Relaxed) {
            true => Err(status::outnumbered()),
            false => self.check_source_has_auth(),
        }
    }

    /// Whether the operator has asked for authentication, and it is off.
    pub(crate) fn is_auth_pending(&self) -> bool {
        self.requires_auth && !self.auth.is_enforced()
    }

    /// Fails if the operator has asked for authentication, and only the source could enable it.
    pub(in crate::service) fn check_source_has_auth(&self) -> Result<(), Status> {
        // A former primary has served before, so its operator has turned authentication off since.
        let was_primary = || self.moving.mark().was_primary();
        match self.is_auth_pending() && !self.has_own_users() && !was_primary() {
            true => Err(status::source_lacks_auth()),
            false => Ok(()),
        }
    }
}
