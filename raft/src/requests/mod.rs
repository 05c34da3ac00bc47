//! Serves proposals, linearizable reads and the requests of peers.

pub(crate) mod forward;
pub(crate) mod incoming;
mod read_index;
