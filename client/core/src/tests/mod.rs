//! The client against members that fail at chosen points.
//!
//! [`fake`] is a member in this process: the real wire protocol over loopback,
//! a store just large enough, and switches for what goes wrong next.

mod calls;
mod failover;
pub(crate) mod fake;
mod fake_auth;
mod fake_watch;
mod history;
mod late_replies;
mod lease;
mod lock;
mod stm;
mod token;
mod watch;
