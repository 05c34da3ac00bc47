//! Makes sure that no member of etcd still holds a write that had no answer.
//!
//! A member that has taken a write passes it on whenever it can, whatever the call's deadline: a
//! follower when its disk returns, and a former leader when it wakes. Each keeps its proposals in
//! order, so it holds none once it has committed a later one. A closed port proves nothing, because
//! etcd closes it at SIGTERM, and then waits for its disk.

use futures_util::future::join_all;
use tokio::time::Instant;

use super::window::{Guarding, Steering};
use super::writes::DEADLINE;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::source::{Connection, fence};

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
        let (link, voters) = (guarding.session.link()?, etcd.voters().await?);
        let clear = async |position| -> Result<Option<u64>> {
            let Some(member) = link.listening_member(position).await? else {
                return Ok(None);
            };
            if voters.iter().any(|it| it.id == member.member_id) {
                // etcd reads its alarms through the log, also behind the fence.
                fence::alarms(&member).await?;
            }
            Ok(Some(member.member_id))
        };
        let outcomes = join_all((0..link.source.endpoints.len()).map(clear)).await;
        let is_cleared = |id| outcomes.iter().flatten().any(|it| *it == Some(id));
        let Some(missed) = voters.iter().find(|it| !is_cleared(it.id)) else {
            return Ok(None);
        };
        self.is_unlikely = outcomes.iter().all(Result::is_ok);
        let is_unlisted = outcomes.iter().all(|it| matches!(it, Ok(Some(_))));
        if is_unlisted && guarding.is_forced() {
            return Ok(None);
        }
        match self.stops_replay(guarding) {
            true => Err(Error::Unsettled(missed.id)),
            false => Ok(Some(self)),
        }
    }
}
