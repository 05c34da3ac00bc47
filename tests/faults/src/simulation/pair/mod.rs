//! Runs of two clusters, of which one follows the other.
//!
//! Each is a `World` with its own network, faults and oracle. They share the time, the `ledger`,
//! the `link`, and clients that call members of both.

mod clusters;
mod lease_ids;
mod old_volumes;
mod operator;
mod promotion;
mod run;
mod survivor;

pub(super) use clusters::Pair;
