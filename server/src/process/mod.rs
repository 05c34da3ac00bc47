//! The process around a server: what it says at start, how it is told to end.
//!
//! Used by `main` only. Nothing here knows the server's inside.

mod announce;
mod descriptors;
mod etcd_data;
mod memory_lock;
mod readiness;

pub use announce::announce;
pub use descriptors::{DescriptorsError, raise_limit};
pub use etcd_data::{EtcdDataError, refuse_etcd_data};
pub use memory_lock::lock_memory;
pub use quoin_base::signals::{Signals, TerminationSignal, end_at_once_while};
pub use readiness::notify_ready;
