//! The quoin server.

pub mod backend;
pub mod base;
pub mod bbolt;
pub mod config;
pub mod encryption;
pub mod etcd_file;
#[doc(hidden)]
pub mod fuzzing;
pub mod lease;
pub mod listener;
pub mod local;
pub mod mvcc;
pub mod offline;
pub mod ops;
pub mod process;
pub mod proxy;
pub mod service;
pub mod telemetry;
#[doc(hidden)]
pub mod top;
pub mod watch;

mod agreement;
mod alarm;
mod apply;
mod auth;
pub mod bootstrap;
mod cluster;
mod console;
mod duties;
mod gateway;
mod peer;
mod proposal;

#[doc(hidden)]
pub use proposal::Coalescing;
