//! After a cut from etcd, the leader keeps etcd fenced, and replays its changes for a rollback.

mod backlog;
mod bandwidth;
mod bypass;
mod guard;
pub(crate) mod last_shared;
mod leases;
mod lookout;
mod mirror;
mod outlook;
mod renewals;
mod settling;
mod strays;
mod transaction;
mod window;
mod writes;

pub(crate) use guard::{FENCE_UNCONFIRMED, closing, is_fence_unconfirmed, run};
pub(crate) use outlook::Pace;
pub(crate) use renewals::{renew_before_fence, renewals_in_flight};
pub(crate) use window::{Guarding, Steering};
