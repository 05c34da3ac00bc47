//! An operator's accidents, combined with the ordinary faults.
//!
//! They fork the history, so these runs have their own `workload` and oracle (`histories`). An
//! `estate` has several sites, each a cluster on its own network. The accidents are in `volumes`,
//! `set_aside`, `clusters` and `conditions`, and `restores` checks the archive.

mod clusters;
mod conditions;
mod estate;
mod restores;
mod run;
mod set_aside;
mod volumes;
mod workload;

pub(super) use run::run;
