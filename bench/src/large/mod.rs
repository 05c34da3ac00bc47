//! The `large` command: one member with millions of keys, beside etcd.
//!
//! `session` loads a `testbed` for each system in turn. The parts in `starts`, `snapshot`,
//! `compaction` and `serial` work on it, and record their figures in a table.

mod compaction;
mod serial;
mod session;
mod snapshot;
mod starts;
mod testbed;

pub use session::run;
