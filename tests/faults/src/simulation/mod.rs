//! Deterministic simulation: several members in one thread, one seed deciding all.
//!
//! The code under test is the real one: openraft, `quoin_raft` with its transport, log
//! store and snapshots, `quoin_wal` with its recovery, and of the server everything
//! below the sockets: services, proposals, apply, MVCC, backend, watches, leases and
//! duties. Underneath are a network ([`network`]), disks (`disk`,
//! `quoin_raft::storage::FaultyStorage`), clocks (`stepped`: a tokio runtime with paused time
//! per member) and chance ([`process`]) that belong to the seed. Above are clients, and an
//! oracle that looks at every step. A run that breaks a promise ends there; its seed
//! repeats it.
//!
//! The backend's engine is redb on a simulated file in some seeds, and rows in memory
//! whose commit is atomic in the others. Outside: gRPC and its connections, TCP itself,
//! sled, and the threads of log and checkpoints, which pumps stand for.

mod accident;
mod apart;
mod archive;
mod asking;
mod changes;
mod churn;
mod clients;
mod disk;
#[cfg(test)]
mod failover;
mod field;
mod histories;
mod hosts;
mod image;
mod judge;
mod leases;
mod ledger;
mod link;
mod managed;
mod member;
mod misdirected;
mod nemesis;
pub mod network;
mod oracle;
mod pair;
pub mod process;
pub mod random;
pub mod record;
mod reverts;
mod seat;
mod side;
mod situation;
#[cfg(test)]
mod staged;
mod stepped;
mod strike;
mod surroundings;
mod tenants;
mod watching;
mod wire;
mod world;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use apart::run_apart;
pub use situation::Situation;

/// Of a simulated cluster; its follower has the next.
const CLUSTER_ID: u64 = 7;

/// A fault of the simulation itself, to prove that it would be seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, clap::ValueEnum)]
pub enum Plant {
    /// One sync in four is answered and not done.
    LyingDisk,
    /// After a crash a member finds its disk as it was one crash earlier: it forgets
    /// votes and entries.
    OldDisk,
    /// A checkpoint says that it covers more than it holds.
    AppliedAheadOfData,
    /// Reads do not ask a quorum.
    UncheckedRead,
}

impl Plant {
    /// All of them.
    pub const ALL: [Self; 4] = [
        Self::LyingDisk,
        Self::OldDisk,
        Self::AppliedAheadOfData,
        Self::UncheckedRead,
    ];
}

/// How a run is made; with the seed it decides everything.
#[derive(Clone, Debug)]
pub struct Settings {
    /// A fault of the simulation itself.
    pub plant: Option<Plant>,
    /// Failpoints and planted bugs of the product that are armed in all members, as in
    /// `quoin_failpoint::VARIABLE`; for the process of the run.
    pub armed: String,
    /// A rare situation to force.
    pub situation: Option<Situation>,
    /// Three members and no faults.
    pub is_calm: bool,
    /// Simulated seconds with faults, at most; at least half of it.
    pub trouble_seconds: u64,
    /// Keep every event as a line.
    pub is_told: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            plant: None,
            armed: String::new(),
            situation: None,
            is_calm: false,
            trouble_seconds: 24,
            is_told: false,
        }
    }
}

/// What a run was.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Its seed.
    pub seed: u64,
    /// Hash of all events, in hexadecimal.
    pub hash: String,
    /// Number of events.
    pub events: u64,
    /// Simulated time.
    pub simulated_ms: u64,
    /// Processor time of the process.
    pub cpu_ms: u64,
    /// Acknowledged writes.
    pub writes: u64,
    /// Answered reads.
    pub reads: u64,
    /// Events and observed situations, by kind.
    pub by_kind: BTreeMap<String, u64>,
    /// The first promise that was broken.
    pub violation: Option<String>,
    /// The events, if they were kept.
    pub lines: Vec<String>,
}

/// Runs a seed in this process. It repeats exactly in a process that simulates (see
/// [`process`]) and has run nothing before; [`run_apart`] makes one.
///
/// # Errors
/// The system gave no runtime, or what is to be armed is not in this build.
pub fn run(seed: u64, settings: &Settings) -> std::io::Result<Outcome> {
    arm(&settings.armed)?;
    let is_free = !settings.is_calm && settings.plant.is_none();
    let drawn = Situation::of_seed(seed).filter(|_| is_free && process::time().is_some());
    Ok(match settings.situation.or(drawn) {
        Some(situation) if Situation::OF_A_PAIR.contains(&situation) => {
            pair::Pair::new(seed, settings, situation)?.run(settings)
        }
        Some(first) if Situation::ACCIDENTS.contains(&first) => {
            accident::run(seed, settings, first)?
        }
        situation => {
            let settings = &Settings {
                situation,
                ..settings.clone()
            };
            world::World::new(seed, settings)?.run(settings)
        }
    })
}

#[cfg(debug_assertions)]
fn arm(armed: &str) -> std::io::Result<()> {
    quoin_failpoint::arm_all(armed).map_err(|error| std::io::Error::other(error.to_string()))
}

#[cfg(not(debug_assertions))]
fn arm(armed: &str) -> std::io::Result<()> {
    match armed.is_empty() {
        true => Ok(()),
        false => Err(std::io::Error::other(
            "this build has no failpoints and no planted bugs: build it with --profile faults",
        )),
    }
}
