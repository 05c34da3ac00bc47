//! The lowest layer of the server: settings ([`config`]), logs, metrics and traces
//! ([`telemetry`]), and small types without domain knowledge that two or more layers use.

pub mod atomic_file;
pub mod backoff;
pub mod blocking;
pub mod budget;
pub mod cluster_clock;
pub mod config;
pub mod connection;
pub mod contained;
pub mod error_chain;
pub mod hosts;
pub mod interval_map;
pub mod key_range;
pub mod markers;
pub mod revision;
pub mod sharded_map;
pub mod signals;
pub mod stalls;
pub mod stopwatch;
pub mod task_set;
pub mod telemetry;
pub mod version;
pub mod volume;
pub mod wall_time;
