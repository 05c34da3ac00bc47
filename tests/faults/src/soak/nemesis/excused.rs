//! Who may end by itself although nothing is wrong any more, and who has to.
//!
//! A member that has met an error may end for it when the error is over. That is
//! forgiven to the process that has met it: whoever has been started anew since has no
//! such reason, and its end is a crash like any other.

use std::{collections::BTreeMap, time::Duration};

use quoin_tests::{interpose::Felt, wait};

use super::Nemesis;
use crate::Result;

/// What is expected of a member that has met an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    /// It may end.
    May,
    /// It has to: what it could not sync may be lost.
    Must,
}

/// Members that have met an error since they were started.
#[derive(Debug, Default)]
pub(super) struct Excused(BTreeMap<usize, Due>);

impl Excused {
    /// A member has met an error; the worst one counts.
    fn add(&mut self, member: usize, due: Due) {
        let worst = self.0.entry(member).or_insert(due);
        *worst = due.max(*worst);
    }

    /// A member is started anew.
    pub(super) fn forget(&mut self, member: usize) {
        self.0.remove(&member);
    }

    /// Whether a member may end by itself.
    pub(super) fn has(&self, member: usize) -> bool {
        self.0.contains_key(&member)
    }
}

impl Nemesis {
    /// A member runs on after an error that is over, although it had its time to end.
    pub(super) fn excuse(&mut self, member: usize, due: Due) {
        // Other faults may have kept it from that: it is waited for in the end.
        let is_late = due == Due::Must && self.open.is_empty();
        if is_late {
            self.accuse(member);
        }
        let due = if is_late { Due::May } else { due };
        self.excused.add(member, due);
    }

    /// All faults are over: starts members that had a right to end, and have, and waits
    /// for those that have to.
    pub(super) async fn settle_excused(&mut self) -> Result<()> {
        for (member, due) in self.excused.0.clone() {
            let Ok(process) = self.cluster.process(member) else {
                continue;
            };
            let within = match due {
                Due::May => Duration::ZERO,
                Due::Must => wait::DEADLINE,
            };
            if process.wait_ended(within).await.is_ok() {
                self.cluster.kill(member)?;
                self.start(member)?;
            } else if due == Due::Must {
                self.accuse(member);
                self.excused.0.insert(member, Due::May);
            }
        }
        Ok(())
    }

    /// What a member owes that has felt this since a fault began.
    pub(super) fn due(&mut self, member: usize, before: &Felt, felt: &Felt) -> Due {
        match self.cluster.process(member) {
            Ok(process) if has_failed_to_sync(process.id(), before, felt) => Due::Must,
            _ => Due::May,
        }
    }

    /// A member had to end, and runs.
    fn accuse(&mut self, member: usize) {
        let process = self.cluster.process(member);
        let output = process.map_or_else(|_| String::new(), |process| process.output());
        if !has_lost_a_snapshot(&output) {
            self.problems.push(format!(
                "m{member} still runs {:?} after a sync of its files failed",
                wait::DEADLINE
            ));
        }
    }
}

/// Whether a sync of this process has failed, and not one of a process before it.
fn has_failed_to_sync(process: u32, before: &Felt, felt: &Felt) -> bool {
    let is_the_same = [before.process, felt.process] == [u64::from(process); 2];
    is_the_same && felt.syncs_failed_count > before.syncs_failed_count
}

/// Whether a member says that it could not keep a snapshot that it received: that sync
/// may have been the one that failed, and nobody relied on it.
fn has_lost_a_snapshot(output: &str) -> bool {
    output.lines().any(|line| {
        line.contains("cannot close a state that was received in part")
            || line.contains("gave up receiving a snapshot")
                && !line.contains("the sender went away")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_excused_until_it_is_started_anew() {
        let mut excused = Excused::default();
        excused.add(1, Due::Must);
        excused.add(1, Due::May);
        assert_eq!(excused.0.get(&1), Some(&Due::Must));
        assert!(excused.has(1) && !excused.has(2));
        excused.forget(1);
        assert!(!excused.has(1));
    }

    #[test]
    fn who_has_failed_to_sync_has_to_end_and_not_who_came_after() {
        let felt = |process, syncs_failed_count| Felt {
            process,
            syncs_failed_count,
            ..Felt::default()
        };
        assert!(has_failed_to_sync(7, &felt(7, 2), &felt(7, 3)));
        assert!(!has_failed_to_sync(7, &felt(7, 3), &felt(7, 3)));
        assert!(!has_failed_to_sync(8, &felt(7, 2), &felt(8, 3)));
    }

    #[test]
    fn a_snapshot_that_could_not_be_kept_is_no_loss() {
        let gave_up = |reason: &str| format!("ready\ngave up receiving a snapshot: {reason}\n");
        assert!(has_lost_a_snapshot(&gave_up("engine sled cannot commit")));
        assert!(!has_lost_a_snapshot(&gave_up("the sender went away")));
        assert!(!has_lost_a_snapshot("ready"));
    }
}
