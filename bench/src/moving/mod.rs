//! The `move` command: what a live move costs etcd and its clients.
//!
//! `follow` and `cut` each start their own clusters on the `testbed` and return rows of the page,
//! which `session` writes. `writer` observes the pauses.

mod cut;
mod follow;
mod session;
mod testbed;
mod writer;

pub use session::run;
