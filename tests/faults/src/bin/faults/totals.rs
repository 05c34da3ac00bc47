//! What many rounds came to.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use quoin_faults::{
    record::Figures,
    soak::{by_fault::ByFault, round::Outcome, workloads::Workload},
};

/// A kind of fault that was done so often and never had an effect is broken.
pub(crate) const OFTEN: u64 = 10;

/// What many rounds came to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    /// Rounds.
    pub(crate) rounds_count: u64,
    /// Rounds with violations.
    pub(crate) violated_count: u64,
    /// Calls that were answered.
    pub(crate) answered_count: usize,
    /// Calls whose outcome stayed open.
    pub(crate) open_count: usize,
    /// Events that a watch was told.
    pub(crate) events_count: usize,
    /// Rounds by workload.
    pub(crate) workloads: BTreeMap<Workload, u64>,
    /// What each kind of fault came to.
    pub(crate) by_fault: ByFault,
    /// How long the rounds took, added up.
    pub(crate) took: Duration,
}

impl Totals {
    /// One more round.
    pub(crate) fn add(&mut self, outcome: &Outcome, took: Duration) {
        self.took += took;
        let verdict = &outcome.verdict;
        self.rounds_count += 1;
        self.violated_count += u64::from(!verdict.violations.is_empty());
        self.answered_count += verdict.answered_count;
        self.open_count += verdict.open_count;
        self.events_count += verdict.events_count;
        *self.workloads.entry(outcome.workload).or_default() += 1;
        self.by_fault.add(&outcome.spans, &outcome.recoveries);
    }

    /// An exit status that tells of violations, and of faults that were none.
    pub(crate) fn status(&self) -> ExitCode {
        let is_good = self.violated_count == 0 && self.by_fault.toothless(OFTEN).is_empty();
        ExitCode::from(u8::from(!is_good))
    }

    /// For the record.
    pub(crate) fn figures(&self) -> Figures {
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let served = self.by_fault.0.iter();
        let served = served.map(|(fault, figure)| (fault.to_string(), figure.served.clone()));
        let faults = self.by_fault.0.iter();
        // One that had no effect was none.
        let faults = faults.map(|(fault, figure)| (fault.to_string(), figure.bitten_count));
        let workloads = self.workloads.iter();
        let workloads = workloads.map(|(one, count)| (one.to_string(), *count));
        Figures {
            violations: self.violated_count,
            cluster_seconds: self.took.as_secs(),
            rounds: self.rounds_count,
            histories: self.rounds_count,
            operations: count(self.answered_count),
            open: count(self.open_count),
            faults: faults.collect(),
            by_name: workloads.collect(),
            served_ms: served.collect(),
            ..Figures::default()
        }
    }
}
