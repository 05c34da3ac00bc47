//! [`Leadership`] is what a member knows of its leader; a [`ReadRequest`] has a quorum confirm it.

use tokio::sync::oneshot;

use crate::state_machine::LogId;

/// Who leads, as far as this member knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader.
    pub leader: Option<u64>,
    /// The term this member is in.
    pub term: u64,
    /// True while this member leads.
    pub is_leader: bool,
}

/// Readers that wait for one index together.
pub(crate) struct ReadRequest {
    pub(crate) reply: oneshot::Sender<LogId>,
    /// How many they are.
    pub(crate) readers_count: u32,
}
