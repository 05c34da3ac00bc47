//! The leader copies the source into the log: a snapshot first, then every change.

mod ancestry;
mod batches;
mod follow;
mod lease_order;
pub(crate) mod old_copy;
mod polls;
mod restored_etcd;
pub(crate) mod room;
mod seed;
mod snapshot;
mod superseded;
mod user_polls;

pub(crate) use ancestry::{is_own_successor, is_restored_source};
pub(crate) use follow::{Following, run};
pub(crate) use polls::Polls;
pub(crate) use restored_etcd::vet;
pub(crate) use snapshot::bumps_of;
