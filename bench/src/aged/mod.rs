//! The `aged` command: one member whose keys were written and updated in random order, beside etcd.
//!
//! `session` has each system's `member` take the `updates` of the `objects`. Then it measures
//! `reads`, `starts`, and the start of a real `api_server`. The members take short turns, because
//! a shared machine's speed can halve within minutes.

mod api_server;
mod member;
mod objects;
mod reads;
mod session;
mod starts;
mod updates;

pub use session::{Flags, run};
