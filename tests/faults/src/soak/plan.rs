//! A seeded plan of faults.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::fault::Fault;

/// When a fault of a plan begins and ends, after the start of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planned {
    /// What is done.
    pub fault: Fault,
    /// A number that chooses whom it meets, and how hard.
    pub choice: usize,
    /// When it begins.
    pub from: Duration,
    /// When it ends.
    pub to: Duration,
}

/// Something to do at a moment of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Moment {
    /// A fault begins.
    Begin,
    /// The next thing that it does.
    Step(u32),
    /// It is put right.
    End,
}

/// Choices are below this: a multiple of all small numbers.
pub(super) const CHOICES: usize = 5040;

/// Longest pause before the next fault begins; some begin before the last one ends,
/// and in some pauses the cluster has the time to become whole.
const PAUSE_MAX: Duration = Duration::from_millis(4000);

/// Faults from `kinds`, as many as begin within `length`. The same seed plans the
/// same.
#[must_use]
pub fn plan(seed: u64, kinds: &[Fault], length: Duration) -> Vec<Planned> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut planned: Vec<Planned> = Vec::new();
    let mut at = Duration::from_millis(500);
    while at < length {
        let Some(fault) = kinds.choose(&mut random).copied() else {
            break;
        };
        let lasts = random.random_range(fault.lasts());
        planned.push(Planned {
            fault,
            choice: random.random_range(0..CHOICES),
            from: at,
            to: at + lasts,
        });
        let overlaps = random.random_bool(0.3);
        let pause = random.random_range(Duration::ZERO..PAUSE_MAX);
        at += if overlaps {
            lasts.mul_f64(0.5)
        } else {
            lasts + pause
        };
    }
    planned
}

/// Each of `kinds` once, one after the other, with time for a cluster to become
/// whole between them.
#[must_use]
pub fn tour(seed: u64, kinds: &[Fault]) -> Vec<Planned> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut at = Duration::from_millis(500);
    let mut next = |fault: &Fault| {
        let lasts = fault.lasts();
        let from = at;
        let to = at + (lasts.start + lasts.end) / 2;
        at = to + PAUSE_MAX / 2;
        Planned {
            fault: *fault,
            choice: random.random_range(0..CHOICES),
            from,
            to,
        }
    };
    kinds.iter().map(&mut next).collect()
}

/// Everything that a plan has to do, in the order of time: with when it is due and
/// the position of its fault in the plan.
pub(super) fn moments(plan: &[Planned]) -> Vec<(Duration, Moment, usize)> {
    let mut moments = Vec::new();
    for (position, planned) in plan.iter().enumerate() {
        let steps_count = planned.fault.steps_count();
        let lasts = planned.to.saturating_sub(planned.from);
        moments.push((planned.from, Moment::Begin, position));
        for step in 0..steps_count {
            let share = f64::from(step + 1) / f64::from(steps_count + 1);
            let at = planned.from + lasts.mul_f64(share);
            moments.push((at, Moment::Step(step), position));
        }
        moments.push((planned.to, Moment::End, position));
    }
    moments.sort_unstable();
    moments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_repeat() {
        let length = Duration::from_secs(60);
        let one = plan(7, &Fault::ALL, length);
        assert_eq!(one, plan(7, &Fault::ALL, length));
        assert_ne!(one, plan(8, &Fault::ALL, length));
        assert!(one.len() > 10 && one.iter().all(|planned| planned.from < planned.to));
        assert!(plan(7, &[], length).is_empty());
    }

    #[test]
    fn a_fault_begins_takes_its_steps_and_ends() {
        let planned = Planned {
            fault: Fault::Learner,
            choice: 0,
            from: Duration::from_secs(1),
            to: Duration::from_secs(3),
        };
        let seconds = [1, 2, 3].map(Duration::from_secs);
        let moments = moments(&[planned]);
        let [begin, step, end] = moments.as_slice() else {
            panic!("{moments:?}")
        };
        assert_eq!([begin.0, step.0, end.0], seconds);
        assert_eq!(step.1, Moment::Step(0));
        let tour = tour(3, &Fault::ALL);
        assert_eq!(tour.len(), Fault::ALL.len());
        assert!(tour.windows(2).all(|pair| pair[0].to < pair[1].from));
    }
}
