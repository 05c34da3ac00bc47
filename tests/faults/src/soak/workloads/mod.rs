//! What clients do during a round. Each is judged in its own way, and all of them by
//! the judges of keys, because a last few clients always work on keys.

mod append;
pub(super) mod bank;
pub mod contend;
pub(super) mod embedded;
pub mod informer;
mod kubernetes;
pub mod lease;
mod register;
mod txn;

use std::{fmt, str::FromStr, sync::Arc};

use parking_lot::Mutex;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::task::JoinSet;

use super::client::{Caller, Shared};
use crate::checker::{
    lease::LeaseHistory,
    lock::{Fenced, Hold, Observed},
    operation::Key,
};

/// What clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Single keys: reads, writes, compare-and-set.
    Register,
    /// Lists that grow, by reading, adding, and writing on condition.
    Append,
    /// Transactions over several keys, some within another.
    Txn,
    /// Money between accounts; its sum stays.
    Bank,
    /// Watches of every kind, broken off and taken up again.
    Watch,
    /// Leases: granted, renewed, revoked, left to expire.
    Lease,
    /// Locks on leases, with fencing tokens.
    Lock,
    /// Elections on leases, with proclamations and observers.
    Election,
    /// What Kubernetes does: optimistic updates, lists in pages, caches that follow a
    /// watch, events on leases, compaction by a leader.
    Kubernetes,
    /// The crate `quoin-client` with its recipes, by all endpoints and by one name.
    Client,
}

impl Workload {
    /// All of them.
    pub const ALL: [Self; 10] = [
        Self::Register,
        Self::Append,
        Self::Txn,
        Self::Bank,
        Self::Watch,
        Self::Lease,
        Self::Lock,
        Self::Election,
        Self::Kubernetes,
        Self::Client,
    ];

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Append => "append",
            Self::Txn => "txn",
            Self::Bank => "bank",
            Self::Watch => "watch",
            Self::Lease => "lease",
            Self::Lock => "lock",
            Self::Election => "election",
            Self::Kubernetes => "kubernetes",
            Self::Client => "client",
        }
    }

    /// What it does, in a few words.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Register => "single keys: reads, writes, compare-and-set",
            Self::Append => "lists that grow: read, add, write on condition",
            Self::Txn => "transactions over several keys, some nested",
            Self::Bank => "money between accounts, the sum stays",
            Self::Watch => "watches of every kind, resumed on other members",
            Self::Lease => "leases granted, renewed, revoked, left to expire",
            Self::Lock => "locks on leases; work with and without fencing tokens",
            Self::Election => "elections on leases, proclamations, observers",
            Self::Kubernetes => "optimistic updates, paged lists, caches, compaction",
            Self::Client => "quoin-client: sessions, locks, a cache, dropped calls",
        }
    }

    /// The one of `workloads` that a round of `seed` has.
    #[must_use]
    pub fn draw(seed: u64, workloads: &[Self]) -> Self {
        // Another stream than that of the plan.
        let mut random = StdRng::seed_from_u64(seed.rotate_left(17) ^ 0x5eed);
        workloads.choose(&mut random).copied().unwrap_or(Self::Txn)
    }

    /// Keys with numbers are 0 to this, less one. Few, so that clients meet on them.
    #[must_use]
    pub fn keys_count(self) -> Key {
        match self {
            Self::Register => 5,
            Self::Append => append::KEYS_COUNT,
            Self::Bank => bank::ACCOUNTS_COUNT,
            Self::Kubernetes => kubernetes::OBJECTS_COUNT,
            _ => 12,
        }
    }

    /// Starts its clients.
    pub(super) fn start(self, shared: &Shared, seed: u64, noted: &Noted) -> JoinSet<()> {
        let mut clients = JoinSet::new();
        let mut caller = 0..;
        let mut caller = || {
            let number = caller.next().unwrap_or_default();
            Caller::new(number, shared.clone(), seed)
        };
        let keys_count = self.keys_count();
        match self {
            Self::Register => (0..8).for_each(|_| {
                clients.spawn(register::run(caller(), keys_count));
            }),
            Self::Append => (0..8).for_each(|_| {
                clients.spawn(append::run(caller()));
            }),
            Self::Txn => (0..8).for_each(|_| {
                clients.spawn(txn::run(caller(), keys_count, false));
            }),
            Self::Bank => (0..8).for_each(|_| {
                clients.spawn(bank::run(caller()));
            }),
            Self::Watch => (0..6).for_each(|_| {
                clients.spawn(txn::run(caller(), keys_count, true));
            }),
            Self::Lease => (0..8).for_each(|_| {
                clients.spawn(lease::run(caller(), noted.clone()));
            }),
            Self::Lock | Self::Election => {
                let is_election = self == Self::Election;
                for _ in 0..6 {
                    clients.spawn(contend::run(caller(), is_election, noted.clone()));
                }
                if is_election {
                    clients.spawn(contend::observe(caller(), noted.clone()));
                }
            }
            Self::Client => {
                clients.spawn(embedded::run(
                    shared.clone(),
                    seed,
                    keys_count,
                    noted.clone(),
                ));
            }
            Self::Kubernetes => {
                for _ in 0..4 {
                    clients.spawn(kubernetes::run(caller()));
                }
                for _ in 0..2 {
                    clients.spawn(kubernetes::compact(caller()));
                    clients.spawn(lease::run(caller(), noted.clone()));
                }
            }
        }
        if matches!(self, Self::Lease | Self::Lock | Self::Election) {
            clients.spawn(txn::run(caller(), keys_count, false));
            clients.spawn(register::run(caller(), keys_count));
        }
        clients
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|one| one.name() == name);
        found.ok_or_else(|| format!("no workload is called {name:?}; see `faults list`"))
    }
}

/// What workloads note beside operations on keys. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Noted {
    /// Leases.
    pub leases: Arc<Mutex<Vec<LeaseHistory>>>,
    /// Locks and elections, by name.
    pub holds: Arc<Mutex<Vec<(String, Hold)>>>,
    /// Work that was done with a token and accepted, by lock.
    pub fenced: Arc<Mutex<Vec<(String, Fenced)>>>,
    /// Who was seen to lead.
    pub observed: Arc<Mutex<Vec<Observed>>>,
    /// Counters that were raised under a lock, by their name.
    pub raised: Arc<Mutex<Vec<(String, contend::Raised)>>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_back_and_seeds_draw_all() {
        for one in Workload::ALL {
            assert_eq!(one.name().parse(), Ok(one));
        }
        assert!("noise".parse::<Workload>().is_err());
        let drawn = (0..200).map(|seed| Workload::draw(seed, &Workload::ALL));
        let drawn: std::collections::BTreeSet<_> = drawn.collect();
        assert_eq!(drawn.len(), Workload::ALL.len());
        let named = [Workload::Bank];
        assert_eq!(Workload::draw(3, &named), Workload::Bank);
    }
}
