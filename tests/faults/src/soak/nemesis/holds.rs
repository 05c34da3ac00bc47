//! Who is down and who is stopped, and by how many faults.

use std::collections::BTreeMap;

use super::Nemesis;
use crate::Result;

/// Faults that hold a member, by its position.
#[derive(Debug, Default)]
pub(super) struct Holds {
    down: BTreeMap<usize, u32>,
    stopped: BTreeMap<usize, u32>,
}

impl Holds {
    /// Whether any fault holds a member down.
    pub(super) fn is_down(&self, member: usize) -> bool {
        self.down.contains_key(&member)
    }

    /// Whether exactly one fault holds a member down.
    pub(super) fn is_held_once(&self, member: usize) -> bool {
        self.down.get(&member) == Some(&1)
    }
}

fn add(holds: &mut BTreeMap<usize, u32>, member: usize) {
    *holds.entry(member).or_default() += 1;
}

/// True when it was the last one.
fn take(holds: &mut BTreeMap<usize, u32>, member: usize) -> bool {
    let left = holds.get(&member).copied().unwrap_or(0).saturating_sub(1);
    if left == 0 {
        holds.remove(&member);
    } else {
        holds.insert(member, left);
    }
    left == 0
}

impl Nemesis {
    /// One more fault keeps a member from running.
    pub(super) fn hold_down(&mut self, member: usize) {
        add(&mut self.holds.down, member);
    }

    /// One fault less: the last one starts it.
    pub(super) fn let_up(&mut self, member: usize) -> Result<()> {
        if take(&mut self.holds.down, member) {
            self.start(member)?;
        }
        Ok(())
    }

    /// Starts a member that nobody holds down and that is not gone.
    pub(super) fn start(&mut self, member: usize) -> Result<()> {
        if self.holds.is_down(member) || self.removed.contains(&member) {
            return Ok(());
        }
        self.start_anew(member)
    }

    /// Starts a member that does not run, whoever holds it. What its last process has
    /// met is no reason to end any more.
    pub(super) fn start_anew(&mut self, member: usize) -> Result<()> {
        if self.cluster.process(member).is_err() {
            self.excused.forget(member);
        }
        self.cluster.start_member(member)
    }

    /// One more fault stops a member.
    pub(super) fn hold_still(&mut self, member: usize) -> Result<()> {
        add(&mut self.holds.stopped, member);
        self.cluster.process(member)?.pause()
    }

    /// One fault less: the last one lets it go on. It may have been killed
    /// meanwhile.
    pub(super) fn let_go(&mut self, member: usize) -> Result<()> {
        if take(&mut self.holds.stopped, member)
            && let Ok(process) = self.cluster.process(member)
        {
            process.resume()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_fault_lets_go() {
        let mut holds = Holds::default();
        add(&mut holds.down, 1);
        add(&mut holds.down, 1);
        assert!(!take(&mut holds.down, 1) && holds.is_down(1));
        assert!(take(&mut holds.down, 1) && !holds.is_down(1));
    }
}
