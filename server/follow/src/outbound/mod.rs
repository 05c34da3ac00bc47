//! After a cut from etcd, the leader keeps etcd fenced, and for a time current.

mod guard;
mod mirror;
mod renewals;
mod transaction;
mod window;

pub(crate) use guard::run;
pub(crate) use window::{Guarding, Steering};
