//! Sockets: bound early, served later, closed in order.
//!
//! Binding happens before anything is opened on disk, so that a taken port is
//! reported by itself; serving starts when the member is ready. One client port
//! carries gRPC (HTTP/2 with prior knowledge) and HTTP/1.1, in plain text, in
//! TLS or both, told apart by the first bytes of a connection.
//!
//! One task reads a client's connection, runs its streams and writes their replies (`streams`,
//! `cork`): requests that arrived together, or whose replies become ready with one entry, are
//! answered in one system call. The calls that make up the load (Range, Put, DeleteRange, Txn,
//! LeaseGrant) and the lists of leases are decoded without a copy (`service/grpc/unary`), watch
//! responses are encoded once, at their size (`service/grpc/streaming`); the rest goes through
//! tonic's generated services.
//!
//! Before h2 reads a client's bytes, `frames` replaces an `:authority` that h2 would refuse.
//! `intake` bounds floods by pausing reads, in place of h2's reset counters, and `linger` drains
//! requests that were answered early. `service/grpc/compression` wraps gzip calls, so handlers see
//! plain messages. `uploads` extends the window of an admitted request beyond the one that h2
//! knows.
//!
//! The TLS handshake runs in the connection's task too, with a deadline. Connections that have not
//! sent a request yet are bounded, and the oldest makes room for a new one
//! (`raft/transport/unfinished`, which peer ports use too).

mod authority;
mod bind;
mod connection;
mod cork;
mod frame_head;
mod frames;
mod intake;
mod linger;
mod lobby;
mod opening;
mod rewind;
mod schedule;
mod serving;
mod streams;
mod turn;
mod uploads;

pub(crate) use bind::Socket;
pub(crate) use bind::bind_metrics;
pub use bind::{BindError, Bound, BoundListeners, Traffic, bind_all};
#[doc(hidden)]
pub use frames::filter_frames;
pub use linger::RequestBody;
pub(crate) use serving::OpenPort;
pub use serving::{Options, Serving};

#[cfg(test)]
mod http2_tests;
#[cfg(test)]
mod tests;
