//! The quoin server: sockets, services, background tasks, and the start and stop of a member.
//!
//! The crates `quoin-base`, `quoin-store`, `quoin-state` and `quoin-offline` hold the layers below.

pub mod bootstrap;
#[doc(hidden)]
pub mod fuzzing;
pub mod listener;
pub mod local;
pub mod ops;
pub mod process;
pub mod proxy;
pub mod service;

mod console;
mod exports;
mod gateway;
mod peer;

pub use exports::*;
#[doc(hidden)]
pub use quoin_state::proposal::Coalescing;
