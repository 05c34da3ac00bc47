//! Replication around openraft.
//!
//! Adds to openraft what it leaves to its user: a log on `quoin_wal` with
//! pooled entry buffers, a framed TCP transport between members, snapshots
//! in verified chunks, forwarding from followers to the leader and batched
//! linearizable reads. The server sees [`Node`], implements [`StateMachine`]
//! and [`LeaderHandler`], and never names openraft.
//!
//! Absences: no key, no protobuf, no gRPC. Payloads are bytes.

mod acknowledged;
mod announce;
mod answers;
mod applier;
mod blocking;
mod cipher;
mod config;
mod contact;
mod conversions;
mod core;
mod disk_watch;
mod error;
mod failover;
mod followers;
mod forward;
#[doc(hidden)]
pub mod fuzzing;
mod heartbeats;
mod incoming;
mod leader_handler;
mod log_store;
mod member;
mod membership;
mod metrics;
mod network;
mod node;
mod origin;
mod probes;
mod read_index;
mod repair;
mod rpc;
mod run;
mod shared;
mod snapshot;
mod stages;
mod standing;
mod state_machine;
pub mod transport;
mod types;

#[cfg(test)]
mod tests;

pub use blocking::Blocking;
pub use cipher::Cipher;
pub use config::{Config, Placement, WalConfig};
pub use error::{
    Error, ForwardError, MembershipError, ProposeError, ReadIndexError, ReplaceError,
    StateMachineError, StopReason, TransferError,
};
pub use leader_handler::LeaderHandler;
pub use log_store::entry_pool::{EntryBuffer, EntryPool};
pub use log_store::{Durable, Entries, LogExamination, LogStore, Quorums};
pub use member::{Member, MembershipChange};
pub use metrics::{Counter, Metrics, PeerMetrics};
pub use node::{Node, Status};
pub use origin::Origin;
/// Version of the log's format that this build writes and reads.
pub use quoin_wal::FORMAT_VERSION as LOG_FORMAT_VERSION;
/// Durations by bucket, and the upper bounds of the buckets in microseconds.
pub use quoin_wal::{DURATION_BUCKET_BOUNDS, Histogram};
/// Works a log without threads, see [`LogStore::open_pumped`], and what it may lie on.
pub use quoin_wal::{Pump, storage};
pub use shared::Leadership;
pub use stages::Stages;
pub use state_machine::{
    Applied, Committed, LogId, Payload, SnapshotSink, SnapshotSource, StateMachine,
};
pub use transport::{Roster, RosterError, answer_during, ask_roster};
