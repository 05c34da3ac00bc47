//! Parts without domain knowledge that two or more layers use.

pub mod atomic_file;
pub mod blocking;
pub mod budget;
pub mod connection;
pub(crate) mod contained;
pub mod error_chain;
pub(crate) mod hosts;
pub mod interval_map;
pub mod key_range;
pub(crate) mod markers;
pub mod revision;
pub mod sharded_map;
pub mod task_set;
pub mod version;
pub(crate) mod volume;
