//! Calls from any member to the leader, outside the log: leases and changes of the membership.

pub(crate) mod calls;
pub(crate) mod reconfigure_call;
pub(crate) mod reconfigurer;
