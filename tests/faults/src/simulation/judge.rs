//! All judges over one run, at its end.

use super::changes::Changes;
use super::clients::Shared;
use super::leases::{LeaseRun, NANOSECONDS};
use crate::checker::lease::{self, Extensions, LeaseHistory};
use crate::checker::replay::{self, Log};
use crate::checker::{register, watch};

/// What a lease may be late or early by.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// When the run ended, milliseconds.
    pub(super) ended: u64,
    /// Since when there was no trouble and one leader, milliseconds.
    pub(super) calm: u64,
    /// Seconds of the fastest clock in 1000 true ones.
    pub(super) fastest: u64,
}

/// The first promise that was broken.
///
/// # Errors
/// It.
pub(super) fn judge(shared: &Shared, times: Times, is_searched: bool) -> Result<(), String> {
    let log = shared.oracle.changes(Changes::log)?;
    let history = shared.history.lock();
    if let Err(broken) = replay::check(&history, &log) {
        return Err(format!("replay: {}", broken.join("; ")));
    }
    if is_searched {
        let searched = register::check_keys(&replay::happened(&history, &log));
        searched.map_err(|broken| format!("linearizability: {broken}"))?;
    }
    watches(shared, &log)?;
    for key in shared.forbidden_keys.lock().iter() {
        if shared.oracle.changes(|changes| changes.is_there(key)) {
            return Err(format!("{key:?} was written against the permissions"));
        }
    }
    for run in shared.leases.lock().iter() {
        leases(shared, run, times)?;
    }
    Ok(())
}

fn watches(shared: &Shared, log: &Log) -> Result<(), String> {
    for watched in shared.watched.lock().iter() {
        let checked = watch::check(watched, log);
        checked.map_err(|broken| format!("watch from {}: {broken}", watched.from))?;
    }
    Ok(())
}

/// A lease is not over before its time by the fastest clock, and not long after it
/// once there is one leader.
fn leases(shared: &Shared, run: &LeaseRun, times: Times) -> Result<(), String> {
    let mut history = run.history.clone();
    history.ttl = run.history.ttl / times.fastest * 1000;
    let not_early = |history: &LeaseHistory| {
        let checked = lease::check(history, &within(u64::MAX / 2));
        checked.map_err(|broken| format!("{broken}; {history:?}"))
    };
    // Whoever is told that it is gone gives up what stands on it.
    history.gone = run.missed;
    not_early(&history)?;
    if !run.is_attached {
        return Ok(());
    }
    let key = run.key.as_bytes();
    let (gone, is_there) = shared
        .oracle
        .changes(|changes| (changes.gone(key), changes.is_there(key)));
    if gone.is_none() && !is_there {
        return Err(format!("{} was put and never was there", run.key));
    }
    history.gone = gone.map(|gone| gone * MILLISECOND);
    // It was there until then.
    history.seen = vec![history.gone.unwrap_or(times.ended * MILLISECOND)];
    not_early(&history)?;
    // What happened in times of trouble, or under an older leader, may take longer.
    let calm = times.calm * MILLISECOND;
    history.ttl = run.history.ttl;
    history.gone = None;
    for renewal in &mut history.renewals {
        renewal.ended = renewal.ended.max(calm);
        renewal.confirmed = renewal.confirmed.map(|at| at.max(calm));
    }
    lease::check(&history, &within(LATE_MAX))
}

fn within(late_max: u64) -> Extensions {
    Extensions {
        late_max,
        ..Extensions::default()
    }
}

/// In nanoseconds.
const MILLISECOND: u64 = NANOSECONDS / 1000;
/// What a new leader adds to every lease, how often it looks, and the way through the
/// log.
const LATE_MAX: u64 = 3 * NANOSECONDS;
