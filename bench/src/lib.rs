//! Load generator for any endpoint that speaks the etcd v3 API, and a
//! side-by-side comparison with etcd itself.
//!
//! It shares the machine with the servers it measures, so its own cost per
//! request is kept low and reported: [`connection`] speaks HTTP/2 directly and
//! sends messages framed once; [`load`] runs clients on single-threaded
//! runtimes; [`recorder`] keeps one histogram per thread. [`workload`] says
//! what a client does, [`arrivals`] when. [`usage`] reads what each server
//! process spent. [`compare`] starts two systems in turn and [`report`] writes
//! what came out. [`overload`] runs heavy clients beside a light one, and [`field`]
//! everyday loads over delayed links and disks. [`archive`] measures the continuous backup,
//! [`moving`] a live move, [`large`] a store of millions of keys, [`aged`] one that was written
//! in random order, and [`threads`] how a member uses more processors.

pub mod aged;
pub mod archive;
pub mod arrivals;
mod binaries;
pub mod clients;
pub mod commands;
pub mod compaction;
pub mod compare;
pub mod connection;
pub mod dataset;
pub mod error;
pub mod field;
pub mod flags;
pub mod large;
pub mod load;
pub mod machine;
pub mod moving;
pub mod overload;
pub mod progress;
pub mod random;
pub mod ready;
pub mod recorder;
pub mod report;
pub mod scrape;
pub mod threads;
pub mod usage;
pub mod verbs;
pub mod workload;

pub use error::{Error, Result};
