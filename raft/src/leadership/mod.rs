//! Background tasks that detect failures, and keep, take or give up leadership.

pub(crate) mod announce;
pub(crate) mod disk_watch;
pub(crate) mod election;
pub(crate) mod heartbeats;
mod large_probes;
pub(crate) mod priority;
pub(crate) mod probes;
pub(crate) mod rivals;
pub(crate) mod stall;
