//! Puts a member together, in the order in which its parts may be opened, and
//! takes it apart again.
//!
//! Order: sockets (a port conflict must leave no data directory behind), WAL,
//! backend, mvcc, lessor and small stores, Raft, duties, services. The
//! client port is served once the member has published itself, which takes a
//! leader and a quorum.
//!
//! A stop ends watches and connections, hands leadership over, stops the tasks and Raft, and writes
//! a last checkpoint.

mod archive;
mod audit_metrics;
mod backend_upkeep;
mod budget_metrics;
mod core;
mod data;
mod data_access;
mod discovery;
mod encryption;
mod enrolment;
mod file_check;
mod follow;
mod forced;
mod founding;
mod halt;
mod identity;
mod join;
mod leadership;
mod log_mark;
mod managed;
mod metrics;
mod mixed_up;
mod probe;
mod redials;
mod registry;
mod root_user;
mod running_quorum;
mod self_repair;
mod server;
mod simulated;
mod start_error;
mod start_files;
mod stores;
mod tls;
#[cfg(test)]
mod trace_tests;
mod volume_limits;
mod volumes;
mod voters;
mod watchdog;
mod witness;

#[doc(hidden)]
pub use enrolment::retire;
#[doc(hidden)]
pub use managed::{Applicant, Enrolment};
#[doc(hidden)]
pub use quoin_duties::archive::{ArchiveKeys, ArchiveTarget};
pub use quoin_offline::identity_error::IdentityError;
#[doc(hidden)]
pub use quoin_offline::redundancy::{Contents, KeepReason};
#[doc(hidden)]
pub use server::{Embedding, start_embedded};
pub use server::{MemberEnd, Server, start};
#[doc(hidden)]
pub use simulated::{ArchiveHealth, Ground, Observer, Seen, SimulatedMember};
pub use start_error::StartError;
