//! Makes sure that no member of etcd still holds a write that had no answer.
//!
//! A member that has taken a write passes it on whenever it can, whatever the call's deadline: a
//! follower when its disk returns, and a former leader when it wakes. Each keeps its proposals in
//! order, and only in memory. So it holds none once it has committed a later one, or has stopped.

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
}

impl Unanswered {
    /// Covers every write that a quorum has allowed by now.
    pub(super) fn until_now(session: &Session) -> Self {
        let expiry = Instant::now() + DEADLINE + session.proposer.timeout();
        Self { expiry }
    }

    /// Succeeds once none of them can take effect any more.
    pub(super) async fn settle(self, guarding: &Guarding, etcd: &Connection) -> Result<()> {
        if Instant::now() < self.expiry {
            return Err(Error::HeldBack(
                "the leader outwaits earlier writes that had no answer",
            ));
        }
        let (link, voters) = (guarding.session.link()?, etcd.voters().await?);
        let clear = async |position| -> Result<Option<u64>> {
            let member = link.running_member(position).await?;
            let Some(voter) = member.filter(|it| voters.iter().any(|v| v.id == it.member_id))
            else {
                return Ok(None);
            };
            // etcd reads its alarms through the log, also behind the fence.
            fence::alarms(&voter).await?;
            Ok(Some(voter.member_id))
        };
        let outcomes = join_all((0..link.source.endpoints.len()).map(clear)).await;
        let is_cleared = |id| outcomes.iter().flatten().any(|it| *it == Some(id));
        if voters.iter().all(|it| is_cleared(it.id)) {
            return Ok(());
        }
        if let Some(position) = outcomes.iter().position(Result::is_err) {
            return Err(Error::Unsettled(link.source.endpoints[position].clone()));
        }
        // Reverse replication goes on, because a late write then only closes the window, and
        // `move back` reads through every member before it compares the hashes.
        match *guarding.steering.lock() {
            Steering::CatchingUp { is_forced } | Steering::Rehearsing { is_forced }
                if !is_forced =>
            {
                Err(Error::HeldBack(
                    "a member is down or missing from --follow, and may hold an earlier write",
                ))
            }
            _ => Ok(()),
        }
    }
}
