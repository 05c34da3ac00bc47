//! The matrix: the catalogue's steps of a move, and the faults that apply to each.

use std::fmt;

use quoin_failpoint::POINTS;

/// One fault at one step.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The step's failpoint.
    pub point: &'static str,
    /// What happens while the step is paused.
    pub fault: Fault,
}

/// What happens while a step is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Quoin's leader is killed, and stays down until the move has recovered.
    KillQuoin,
    /// The same for etcd's leader.
    KillEtcd,
    /// The link between the clusters delivers nothing for longer than a call's timeout.
    CutLink,
    /// An operator disarms etcd's alarms.
    Lift,
    /// The same, and a client then writes to etcd.
    LiftAndWrite,
    /// Two of Quoin's three members are killed.
    LoseQuorum,
    /// An operator aborts the cut.
    Abort,
}

/// The part of a move that reaches a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Seed,
    Follow,
    Cut,
    Promote,
    /// An operator has disarmed the fence after the cut.
    Guard,
    Back,
    /// A call that raises the fence arrives after the return.
    LateFence,
}

/// Every step in the catalogue, with each fault that applies to it.
#[must_use]
pub fn all_cases() -> Vec<Case> {
    let names = POINTS.iter().map(|point| point.name);
    let steps = names.filter(|name| name.starts_with("move-") && *name != "move-service-status");
    let cases = steps.flat_map(|point| {
        let faults = [Fault::KillQuoin, Fault::KillEtcd, Fault::CutLink].iter();
        let faults = faults.chain(step(point).1);
        faults.map(move |&fault| Case { point, fault })
    });
    cases.collect()
}

/// A step's stage and its additional faults. A step that is missing here fails as not reached,
/// unless every follower passes it.
fn step(point: &str) -> (Stage, &'static [Fault]) {
    use Fault::{Abort, Lift, LiftAndWrite, LoseQuorum};
    match point.trim_start_matches("move-") {
        "before-snapshot" | "before-seed-batch" | "before-seeded" => (Stage::Seed, &[]),
        "before-intent" | "before-fence" => (Stage::Cut, &[Abort]),
        "before-drain" | "before-check" | "before-open" => {
            (Stage::Cut, &[Lift, LiftAndWrite, LoseQuorum, Abort])
        }
        "before-retire" => (Stage::Cut, &[Lift, LiftAndWrite]),
        "before-promote" => (Stage::Promote, &[]),
        "back-before-refence" => (Stage::Guard, &[LiftAndWrite]),
        "back-before-lift" => (Stage::Back, &[Lift, LiftAndWrite]),
        // The leader itself has lifted the fence at these three.
        "back-before-revision" | "back-before-hold" => (Stage::Back, &[LiftAndWrite]),
        "back-before-return" => (Stage::Back, &[LiftAndWrite, LoseQuorum]),
        "before-unfence" => (Stage::LateFence, &[Lift, LiftAndWrite, LoseQuorum]),
        _ => (Stage::Follow, &[]),
    }
}

impl Case {
    pub(super) fn stage(self) -> Stage {
        step(self.point).0
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&format!("{}:{}", self.point, self.fault.name()))
    }
}

impl Fault {
    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::KillQuoin => "kill-quoin",
            Self::KillEtcd => "kill-etcd",
            Self::CutLink => "cut-link",
            Self::Lift => "lift-only",
            Self::LiftAndWrite => "lift-and-write",
            Self::LoseQuorum => "lose-quorum",
            Self::Abort => "abort",
        }
    }
}
