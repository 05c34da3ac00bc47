//! Whole members in one process: election, proposals, reads, restarts,
//! snapshots and faults, over memory and over TCP.

mod backpressure;
mod clones;
mod cluster;
mod disk;
mod durability;
mod entry_codec;
mod examination;
mod faults;
mod forks;
mod frame;
mod full;
pub(crate) mod harness;
mod installs;
mod membership;
mod minorities;
pub(crate) mod register;
mod repair;
mod rpc;
mod single;
mod snapshots;
