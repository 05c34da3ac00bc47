//! The permission check of a committed command, and the apply of auth commands.
//!
//! The check uses the auth state at the command's log position, so it is the same on every
//! member, and it also covers a command that was proposed before authentication was enabled.

use quoin_proto::{etcdserverpb::alarm_request::AlarmAction, quoinpb::command::Request};

use super::{State, applier::EntryContext};
use crate::{
    auth::{self, AuthCommand, Caller, Mode},
    proposal::{ApplyError, Outcome, Reply},
};

impl State {
    /// Checks that `caller` may make `request`. `is_internal`: a member makes it for itself.
    ///
    /// # Errors
    /// The caller lacks a permission.
    pub fn authorize(
        &self,
        caller: Caller<'_>,
        is_internal: bool,
        request: &Request,
    ) -> Result<(), auth::Error> {
        if !self.auth.is_enforced() {
            return Ok(());
        }
        let auth = self.auth.state();
        let next_key = |lease, from: &[u8]| self.lessor.first_key_from(lease, from);
        match request {
            Request::Put(put) => auth.check_request(caller, put, next_key),
            Request::DeleteRange(delete) => auth.check_request(caller, delete, next_key),
            Request::Txn(txn) => auth.check_request(caller, txn, next_key),
            Request::LeaseGrant(_) => auth.check_authenticated(caller),
            Request::LeaseRevoke(revoke) => {
                auth.check_lease(caller, revoke.id, Mode::Write, next_key)
            }
            Request::Compaction(_) | Request::Alarm(_) if is_internal => Ok(()),
            Request::Alarm(alarm) if alarm.action == AlarmAction::Get as i32 => {
                auth.check_authenticated(caller)
            }
            Request::Compaction(_) | Request::Alarm(_) => auth.check_root(caller),
            // No client call carries one of these.
            Request::LeaseExpiry(_)
            | Request::LeaseCheckpoint(_)
            | Request::MemberAttributes(_)
            | Request::ClusterVersion(_)
            | Request::StateDigest(_)
            | Request::DigestBegin(_)
            | Request::Quarantine(_)
            | Request::StateHashBegin(_)
            | Request::StateHash(_) => Ok(()),
        }
    }
}

/// Applies an auth command and stores its rows with the entry.
pub(super) fn apply(
    state: &State,
    context: &mut EntryContext<'_>,
    caller: Caller<'_>,
    command: &AuthCommand,
) -> Reply {
    let action = command.action.as_ref().ok_or(ApplyError::Unknown)?;
    if !matches!(action, auth::Action::Login(_)) {
        let mark = state.moving.mark();
        if !mark.takes_writes() {
            return Err(ApplyError::Moved);
        }
        if mark.has_way_back() {
            return Err(ApplyError::WayBackOpen);
        }
    }
    for (table, key, value) in state.auth.apply(caller, action, context.index)? {
        match value {
            Some(value) => context.tx.put_row(table, &key, &value),
            None => context.tx.delete_row(table, &key),
        }
    }
    Ok(Outcome::Auth {
        index: context.index,
        revision: context.tx.current(),
    })
}
