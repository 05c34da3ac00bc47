//! Serves proposals, linearizable reads and the requests of peers.

mod appends;
pub(crate) mod forward;
pub(crate) mod incoming;
mod read_index;
mod votes;
