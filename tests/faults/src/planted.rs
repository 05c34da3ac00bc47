//! Bugs that are there on purpose, and runs that look for them.
//!
//! The switches are in the product ([`quoin_failpoint::PLANTS`]); nothing here knows
//! what a bug does. Beside them are the faults of what the simulation puts below the
//! product ([`Plant`]).

use std::{path::Path, time::Duration};

use quoin_failpoint::{Listed, PLANTS, VARIABLE};

use crate::{
    Result,
    simulation::{Plant, Settings, Situation, run_apart},
    soak::{
        client::PAUSE_MAX,
        fault::Fault,
        live::Live,
        means::Means,
        round::{self, Settings as RoundSettings, Target},
        workloads::Workload,
    },
};

/// A bug that is looked for.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// Its name.
    pub name: String,
    /// What it is.
    pub says: &'static str,
    settings: Settings,
}

/// Every bug.
#[must_use]
pub fn hunts() -> Vec<Hunt> {
    let around = Plant::ALL.into_iter().map(around);
    around.chain(PLANTS.iter().map(hunt)).collect()
}

/// A fault of what the simulation puts below the product.
fn around(plant: Plant) -> Hunt {
    let value = clap::ValueEnum::to_possible_value(&plant);
    let name = value.as_ref().map_or("", |value| value.get_name());
    Hunt {
        name: format!("simulated-{name}"),
        says: "a fault of the simulation itself",
        settings: Settings {
            plant: Some(plant),
            ..Settings::default()
        },
    }
}

fn hunt(listed: &Listed) -> Hunt {
    Hunt {
        name: listed.name.to_owned(),
        says: listed.says,
        settings: Settings {
            armed: format!("{}=on", listed.name),
            situation: situation_of(listed.name),
            ..Settings::default()
        },
    }
}

/// What must happen before `bug` can show, where too few seeds draw it.
fn situation_of(bug: &str) -> Option<Situation> {
    match bug {
        "raft-read-without-quorum" | "apply-expiry-of-old-leader" => Some(Situation::StaleLeader),
        "raft-fork-unnoticed" => Some(Situation::RolledBackVolumes),
        "move-poll-undoes-lease" => Some(Situation::MoveFromEtcd),
        _ => None,
    }
}

impl Hunt {
    /// Whether real processes have it too.
    #[must_use]
    pub fn is_of_product(&self) -> bool {
        !self.settings.armed.is_empty()
    }

    /// A simulated run with the bug in: what was seen of it, if anything. `binary` is
    /// `faults`.
    ///
    /// # Errors
    /// The run could not be made.
    pub fn simulate(&self, binary: &Path, seed: u64) -> Result<Option<String>> {
        Ok(run_apart(binary, seed, &self.settings)?.violation)
    }

    /// A round on real processes with the bug in, with every fault and workload there
    /// is: what was seen of it, if anything. What the same round shows without the bug
    /// is nothing, and so is a round that cannot be run.
    pub async fn soak(&self, seed: u64) -> Option<String> {
        let armed = vec![(VARIABLE.to_owned(), self.settings.armed.clone())];
        let seen = violation(seed, armed).await?;
        match violation(seed, Vec::new()).await {
            Some(_) => None,
            None => Some(seen),
        }
    }
}

/// The first violation of a round of members with these variables.
async fn violation(seed: u64, variables: Vec<(String, String)>) -> Option<String> {
    let means = Means {
        variables,
        ..Means::default()
    };
    let settings = RoundSettings {
        seed,
        faults: Fault::ALL.to_vec(),
        workloads: Workload::ALL.to_vec(),
        length: ROUND,
        pause_max: PAUSE_MAX,
        target: Target::Own(means),
        live: Live::default(),
    };
    let outcome = round::run(&settings).await.ok()?;
    outcome.verdict.violations.into_iter().next()
}

/// How long faults begin in a round.
const ROUND: Duration = Duration::from_secs(15);
