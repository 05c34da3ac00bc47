//! Moves long work off the threads that serve connections.

pub(crate) mod beside;
pub(crate) mod inline_time;
