//! The trait through which the server answers requests of other members, outside the log.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

/// For how long the server's slowest step has been under way.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    /// Of the steps for which requests wait.
    pub requests: Duration,
    /// Of those for which they would wait under more load.
    pub background: Duration,
}

/// Answers requests that only the leader may answer, and what a roster needs to
/// know beyond the membership.
pub trait LeaderHandler: Send + Sync + 'static {
    /// Called on the raft thread of the leader: hand over, do not compute.
    fn handle(&self, payload: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Whether `handle` answers this payload also on a member that does not lead.
    fn is_for_any_member(&self, _payload: &[u8]) -> bool {
        false
    }

    /// Answers a process that is no member yet ([`crate::transport::enrolment`]), within a bounded
    /// time. Called on the raft thread of any member.
    fn enrol(&self, _request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async { Bytes::new() })
    }

    /// The name under which a member has published itself; `None` if it has never
    /// run. Called on the raft thread of any member.
    fn published_name(&self, _member: u64) -> Option<String> {
        None
    }

    /// Called on the raft thread of any member, a few times in each election timeout.
    fn delays(&self) -> Delays {
        Delays::default()
    }

    /// Whether leadership must not be handed to a member, because it would not
    /// take it. Called on the raft thread of the leader.
    fn is_unfit(&self, _member: u64) -> bool {
        false
    }
}
