//! An archive as the source of a command.

mod connected;
mod dating;
mod descent;
mod past;
pub(crate) mod point;
mod refill;
pub(crate) mod source;

pub(crate) use past::{ArchivedPast, Pairs, State};
