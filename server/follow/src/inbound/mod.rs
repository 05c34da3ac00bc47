//! The leader copies the source into the log: a snapshot first, then every change.

mod batches;
mod follow;
mod polls;
mod seed;
mod snapshot;
mod superseded;

pub(crate) use follow::{Following, run};
pub(crate) use polls::Polls;
