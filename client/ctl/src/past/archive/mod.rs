//! An archive as the source of a command.

mod connected;
mod descent;
mod past;
pub(crate) mod point;
pub(crate) mod source;

pub(crate) use past::{ArchivedPast, Pairs, State};
