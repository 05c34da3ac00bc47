//! The replicated state machine: [`proposal`] puts commands into the log, and [`apply`] runs the
//! committed ones against the store and the other modules here. A [`replica`] runs tasks on them.
//!
//! Those other modules do not use each other, and none opens a socket.

pub mod agreement;
pub mod alarm;
pub mod apply;
pub mod auth;
pub mod cluster;
pub mod lease;
pub mod moving;
pub mod proposal;
pub mod replica;
pub mod top;
pub mod watch;
