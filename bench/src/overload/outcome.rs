//! The measurements of one system under one load, checked against the bounds of that load.

use std::{collections::BTreeMap, time::Duration};

use crate::overload::scenario::Load;

/// The light client's kinds of calls, in the order of [`Waits::worst`].
pub const PROBES: [&str; 5] = ["put", "get", "watch", "renewal", "health"];

/// Calls by how they ended.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// Calls that were answered in full.
    pub completed_count: u64,
    /// Calls that the client itself gave up, as part of the load.
    pub abandoned_count: u64,
    /// Refused calls by status.
    pub refused: BTreeMap<String, u64>,
}

impl Tally {
    /// Counts one refusal.
    pub fn refuse(&mut self, status: &str) {
        // gRPC percent-encodes messages; a bar would end a cell of the report.
        let status = status.replace("%20", " ").replace(['|', '\n', '\r'], " ");
        *self
            .refused
            .entry(status.chars().take(100).collect())
            .or_default() += 1;
    }

    /// Refusals of all statuses.
    #[must_use]
    pub fn refused_count(&self) -> u64 {
        self.refused.values().sum()
    }
}

/// What the light client saw.
#[derive(Clone, Debug, Default)]
pub struct Waits {
    /// The longest wait of each of [`PROBES`].
    pub worst: [Duration; PROBES.len()],
    /// From the reply to each put of the watch probe until its event.
    pub event_delays: Vec<Duration>,
    /// All its calls.
    pub calls: Tally,
    /// The highest Raft term in a reply.
    pub term: u64,
    /// The first reply that contradicted an acknowledged write.
    pub wrong: Option<String>,
}

impl Waits {
    /// The 99th percentile of `event_delays`.
    #[must_use]
    pub fn event_delay(&self) -> Duration {
        let mut delays = self.event_delays.clone();
        delays.sort_unstable();
        delays
            .get(delays.len() * 99 / 100)
            .copied()
            .unwrap_or_default()
    }
}

/// The result of one trial.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Why the load was not run.
    pub skipped: Option<String>,
    /// False if the trial ended during set-up.
    pub is_measured: bool,
    /// The largest rise of a member's resident memory over its level before the load.
    pub growth_bytes: u64,
    /// The largest resident memory of a member during the load.
    pub peak_bytes: u64,
    /// True if the benchmark ended the load because a member grew too far.
    pub is_cut_short: bool,
    /// Raft terms that began during the load.
    pub elections_count: u64,
    /// Members whose process ended.
    pub killed_count: usize,
    /// The light client.
    pub light: Waits,
    /// The heavy clients.
    pub heavy: Tally,
    /// What the load itself observed.
    pub remark: Option<String>,
    /// Why the load did not finish, or the check that failed.
    pub problem: Option<String>,
}

impl Outcome {
    /// The bounds of `load` that were missed.
    #[must_use]
    pub fn misses(&self, load: Load) -> Vec<&'static str> {
        let is_late = |wait: &Duration| *wait > load.wait_max();
        let is_starved = self.is_measured && self.heavy.completed_count == 0;
        let checks = [
            (self.growth_bytes > load.growth_bytes_max(), "growth"),
            (self.elections_count > 0, "election"),
            (self.killed_count > 0, "member killed"),
            (self.light.worst.iter().any(is_late), "wait"),
            (self.light.calls.refused_count() > 0, "light client refused"),
            (
                load == Load::BusyPrefix && self.light.event_delay().as_millis() > 100,
                "event delay",
            ),
            (is_starved, "no heavy call completed"),
            (self.problem.is_some(), "not finished"),
        ];
        let missed = checks.into_iter().filter(|(is_missed, _)| *is_missed);
        missed.map(|(_, what)| what).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_depend_on_the_load_and_refusing_everything_is_a_miss() {
        let mut outcome = Outcome {
            is_measured: true,
            growth_bytes: 600 << 20,
            ..Outcome::default()
        };
        outcome.light.worst[2] = Duration::from_millis(1500);
        outcome.heavy.refuse("status 8: too many requests");
        assert_eq!(
            outcome.misses(Load::MassDelete),
            ["no heavy call completed"]
        );
        outcome.heavy.completed_count = 1;
        assert!(outcome.misses(Load::MassDelete).is_empty());
        assert_eq!(outcome.misses(Load::TxnReads), ["growth", "wait"]);
        outcome.light.calls.refuse("no answer");
        (outcome.elections_count, outcome.killed_count) = (1, 1);
        assert_eq!(outcome.misses(Load::MassDelete).len(), 3);
    }
}
