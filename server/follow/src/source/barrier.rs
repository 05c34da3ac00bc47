//! Makes sure that no member of etcd still holds a proposal that had no answer.
//!
//! A member that has taken a proposal passes it on whenever it can, whatever the call's deadline: a
//! follower when its disk returns, and a former leader when it wakes. Each keeps its proposals in
//! order, so it holds none once it has committed a later one. A closed port proves nothing, because
//! etcd closes it at SIGTERM, and then waits for its disk.

use futures_util::future::join_all;

use super::{Connection, Link, fence};
use crate::error::Result;

/// A voter that has not committed the barrier.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Missed {
    pub(crate) member_id: u64,
    pub(crate) cause: Cause,
}

/// The worst that an endpoint has shown. One that fails does not tell whose it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// Every endpoint of `--follow` leads to another member.
    Unlisted,
    Down,
    Hung,
}

/// Commits a request through each voter that `etcd` lists.
pub(crate) async fn commit_through_all(link: &Link, etcd: &Connection) -> Result<Option<Missed>> {
    let voters = etcd.voters().await?;
    let commit_at = async |position| {
        let member = link.listening_member(position).await;
        let member = member.map_err(|_| Cause::Hung)?.ok_or(Cause::Down)?;
        if voters.iter().any(|it| it.id == member.member_id) {
            // etcd reads its alarms through the log, also behind the fence.
            fence::alarms(&member).await.map_err(|_| Cause::Hung)?;
        }
        Ok(member.member_id)
    };
    let outcomes = join_all((0..link.source.endpoints.len()).map(commit_at)).await;
    let cause = outcomes.iter().filter_map(|it| it.err()).max();
    let missed = voters.iter().find(|it| !outcomes.contains(&Ok(it.id)));
    Ok(missed.map(|it| Missed {
        member_id: it.id,
        cause: cause.unwrap_or(Cause::Unlisted),
    }))
}
