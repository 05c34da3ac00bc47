//! The heavy clients. Each load writes its data, calls `Trial::begin`, puts its load on the
//! leader, and checks everything that it reads.

mod crowd;
mod follower;
mod lists;
mod puts;
mod reply;
mod watchers;

use crate::{
    Result,
    overload::{scenario::Load, trial::Trial},
};

/// Runs the trial's load, set-up included.
pub(super) async fn run(trial: &Trial<'_>) -> Result<()> {
    match trial.scenario.load {
        Load::SparseList => lists::sparse(trial).await,
        Load::StalledReaders => lists::stalled(trial).await,
        Load::TxnReads => lists::in_txn(trial).await,
        Load::LeaseLists => lists::leases(trial).await,
        Load::MassDelete => watchers::mass_delete(trial).await,
        Load::LargePuts => puts::run(trial).await,
        Load::SlowFollower => follower::run(trial).await,
        Load::BusyPrefix => crowd::run(trial).await,
        Load::StalledWatchers => watchers::stalled(trial).await,
    }
}
