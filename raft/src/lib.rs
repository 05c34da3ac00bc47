//! Replication around openraft.
//!
//! Adds to openraft what it leaves to its user: a log on `quoin_wal` with
//! pooled entry buffers, a framed TCP transport between members, snapshots
//! in verified chunks, forwarding from followers to the leader and batched
//! linearizable reads. The server sees [`Node`], implements [`StateMachine`]
//! and [`LeaderHandler`], and never names openraft.
//!
//! Absences: no key, no protobuf, no gRPC. Payloads are bytes.

mod blocking;
mod cipher;
mod conditions;
mod config;
mod core;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod history;
mod leader_handler;
mod leader_view;
mod leadership;
mod log_store;
mod member;
mod metrics;
mod node;
mod origin;
mod protocol;
mod replication;
mod requests;
mod run;
mod shared;
mod snapshot;
mod stages;
mod state_machine;
pub mod transport;
mod witness;

#[cfg(test)]
mod tests;

pub use blocking::Blocking;
pub use cipher::Cipher;
pub use conditions::{Links, PeerLink};
pub use config::{Config, Placement, WalConfig};
pub use error::{
    Error, ForwardError, MembershipError, ProposeError, ReadIndexError, ReplaceError,
    StateMachineError, StopReason, TransferError,
};
pub use leader_handler::{Delays, LeaderHandler};
pub use log_store::{Durable, Entries, LogExamination, LogStore, Quorums};
pub use member::{Member, MembershipChange, is_quorum};
pub use metrics::{Counter, Metrics, PeerMetrics};
pub use node::{Node, Status};
pub use origin::Origin;
pub use protocol::entry_pool::{EntryBuffer, EntryPool};
pub use protocol::report::DEFAULT_PRIORITY;
/// Version of the log's format that this build writes and reads.
pub use quoin_wal::FORMAT_VERSION as LOG_FORMAT_VERSION;
/// Durations by bucket, and the upper bounds of the buckets in microseconds.
pub use quoin_wal::{DURATION_BUCKET_BOUNDS, Histogram};
/// Works a log without threads, see [`LogStore::open_pumped`], and what it may lie on.
pub use quoin_wal::{Error as WalError, Pump, is_log_file, storage};
pub use shared::Leadership;
pub use stages::Stages;
pub use state_machine::{
    Applied, Committed, LogId, Payload, SnapshotSink, SnapshotSource, StateMachine,
};
pub use transport::{Roster, RosterError, answer_during, ask_roster};
pub use witness::Witness;
