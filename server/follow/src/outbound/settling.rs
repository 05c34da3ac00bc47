//! Holds the replay back while an earlier write that had no answer may still take effect.

use tokio::time::Instant;

use super::window::{Guarding, Steering};
use super::writes::DEADLINE;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::source::Connection;
use crate::source::barrier::{self, Cause};

/// Writes to etcd whose outcome is unknown.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unanswered {
    /// From then on etcd refuses their messages, and a sound member has committed the others.
    expiry: Instant,
    /// Only members that are down or missing from `--follow` may still hold one.
    is_unlikely: bool,
}

impl Unanswered {
    /// Covers every write that a quorum has allowed by now.
    pub(super) fn until_now(session: &Session) -> Self {
        Self {
            expiry: Instant::now() + DEADLINE + session.proposer.timeout(),
            is_unlikely: false,
        }
    }

    /// Reverse replication takes a small risk, because a late write then only closes the window.
    pub(super) fn stops_replay(self, guarding: &Guarding) -> bool {
        !self.is_unlikely || !matches!(*guarding.steering.lock(), Steering::Idle)
    }

    /// Succeeds once the replay may go on. Returns what a rollback must still settle.
    pub(super) async fn settle(
        mut self,
        guarding: &Guarding,
        etcd: &Connection,
    ) -> Result<Option<Self>> {
        if Instant::now() < self.expiry {
            return Err(Error::HeldBack(
                "the leader outwaits earlier writes that had no answer",
            ));
        }
        let Some(missed) = barrier::commit_through_all(guarding.session.link()?, etcd).await?
        else {
            return Ok(None);
        };
        if missed.cause == Cause::Unlisted && guarding.is_forced() {
            return Ok(None);
        }
        self.is_unlikely = missed.cause != Cause::Hung;
        match self.stops_replay(guarding) {
            true => Err(Error::Unsettled(missed.member_id)),
            false => Ok(Some(self)),
        }
    }
}
