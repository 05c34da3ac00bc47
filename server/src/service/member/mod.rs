//! The running member as handlers see it: its stores, its proposer and its permission checks.

mod admission;
mod authorization;
pub(crate) mod context;
mod following;
pub(crate) mod header;
pub(crate) mod lease_id;
mod reply_room;
