//! Disks and clocks that fail, between a member and its libc.
//!
//! What is wrong with a member at a time follows from the faults that are open, so
//! that the end of one of them leaves the others as they are.

use std::time::Duration;

use quoin_tests::{
    interpose::{Felt, SyncFailure},
    wait,
};

use super::{Begun, Nemesis, Open, Remedy, excused::Due, overload::flood};
use crate::{
    Result,
    soak::{fault::Fault, plan::Planned},
};

/// How long a member that has felt an error may take until it ends. One that has to end
/// gets longer before that is called a problem.
pub(super) const END_DEADLINE: Duration = Duration::from_secs(5);

/// Room that a full disk has left, at most: of a record, or of some of them.
const ROOM_BYTES_MAX: usize = 64 << 10;

/// Clients that fill a disk, and their values.
const WRITERS_COUNT: usize = 8;
const WRITERS_BYTES: usize = 64 << 10;

/// Calls that change files, until one of them is the last one.
const CALLS_MAX: usize = 200;

/// Longest time that a slow sync takes more.
const DELAY_MILLIS_MAX: usize = 500;

/// A sync during `all-disks-slow`: two in a row outlast the default election timeout.
const ALL_SLOW_MILLIS: u64 = 600;

impl Nemesis {
    /// What is counted, or used up, is set here; the rest when the fault is open.
    pub(super) fn begin_interposed(&mut self, planned: &Planned, target: usize) -> Result<Begun> {
        let control = self.cluster.control(target)?;
        let before = control.felt()?;
        let choice = planned.choice;
        let mut remedies = Vec::new();
        match planned.fault {
            Fault::SyncErrorOnce => control.fail_syncs(SyncFailure::Once)?,
            Fault::DiskFull => {
                control.limit_space(Some(bounded(choice, ROOM_BYTES_MAX)))?;
                // The log has room ahead that has to be used up first.
                let load = flood(&self.addresses, WRITERS_COUNT, WRITERS_BYTES);
                remedies.push(Remedy::Stop(load));
            }
            Fault::KillWriting => control.kill_after(1 + bounded(choice, CALLS_MAX))?,
            _ => {}
        }
        remedies.push(Remedy::Interposed(target, planned.fault, before));
        Ok(Begun {
            whom: match planned.fault {
                Fault::AllDisksSlow => "all".to_owned(),
                _ => format!("m{target}"),
            },
            remedies,
            proofs: Vec::new(),
        })
    }

    /// Applies the open faults to every member's disk and clock.
    pub(super) fn interpose_all(&self) -> Result<()> {
        self.positions()
            .try_for_each(|member| self.interpose(member))
    }

    /// Makes a member's disk and clock what the open faults say.
    pub(super) fn interpose(&self, target: usize) -> Result<()> {
        let control = self.cluster.control(target)?;
        let open = || self.open.values().filter(|open| open.member == target);
        let is_open = |fault| open().any(|open| open.planned.fault == fault);
        if is_open(Fault::SyncError) {
            control.fail_syncs(SyncFailure::Always)?;
        } else if !is_open(Fault::SyncErrorOnce) {
            control.fail_syncs(SyncFailure::None)?;
        }
        if !is_open(Fault::DiskFull) {
            control.limit_space(None)?;
        }
        if !is_open(Fault::KillWriting) {
            control.kill_after(0)?;
        }
        control.hang_syncs(is_open(Fault::HungSync))?;
        let slow = open().filter(|open| open.planned.fault == Fault::SlowSync);
        let delay = slow.map(|open| 20 + bounded(open.planned.choice, DELAY_MILLIS_MAX));
        let mut faults = self.open.values().map(|open| open.planned.fault);
        let are_all_slow = faults.any(|fault| fault == Fault::AllDisksSlow);
        let delay = delay.chain(are_all_slow.then_some(ALL_SLOW_MILLIS)).max();
        control.delay_syncs(delay.map_or(self.delays.sync(), Duration::from_millis))?;
        control.shift_clock(open().map(|open| open.shift_nanoseconds).sum())
    }

    /// Another time of day: further off with each step, before or behind.
    pub(super) fn jump(&mut self, open: &mut Open, step: u32) {
        let second = 1_000_000_000;
        let seconds = match open.planned.fault {
            // From seconds to weeks.
            Fault::ClockOffset => 1 << (open.planned.choice / 2 % 22),
            // Up to an hour, and never the same.
            _ => i64::try_from(open.planned.choice).unwrap_or(0) * i64::from(step + 2) * 7 % 3600,
        };
        let turn = open.planned.choice + usize::try_from(step).unwrap_or(0);
        let is_behind = turn.is_multiple_of(2);
        open.shift_nanoseconds = if is_behind { -seconds } else { seconds } * second;
        open.span.whom = format!("m{}, {}{seconds} s", open.member, sign(is_behind));
    }

    /// The fault is over: the rest stays, and a member that was right to end is
    /// started.
    pub(super) async fn heal(
        &mut self,
        target: usize,
        fault: Fault,
        before: Felt,
    ) -> Result<Option<String>> {
        // Those that hang go on with the next line; what was under way is felt then.
        let hanging_count = self.cluster.control(target)?.felt()?.syncs_hanging_count;
        self.interpose_all()?;
        let felt = self.cluster.control(target)?.felt()?;
        let times = |now: u64, before: u64| now.saturating_sub(before);
        let (count, what) = match fault {
            Fault::SlowSync | Fault::AllDisksSlow => (
                times(felt.syncs_delayed_count, before.syncs_delayed_count),
                "syncs delayed",
            ),
            Fault::HungSync => (hanging_count, "syncs hung"),
            Fault::ClockOffset | Fault::ClockJumps => (
                times(felt.times_shifted_count, before.times_shifted_count),
                "times told wrong",
            ),
            Fault::DiskFull => (
                times(felt.writes_refused_count, before.writes_refused_count),
                "writes refused",
            ),
            // Nobody is killed any more: whoever runs has no excuse.
            Fault::KillWriting => return self.revive(target, None, END_DEADLINE).await,
            _ => (
                times(felt.syncs_failed_count, before.syncs_failed_count),
                "syncs failed",
            ),
        };
        let mut proof = (count > 0).then(|| format!("{count} {what}"));
        let must_say = match fault {
            Fault::DiskFull => Some("make room on this volume"),
            Fault::SyncError | Fault::SyncErrorOnce => Some("Input/output error"),
            _ => None,
        };
        if let (Some(text), Some(proof)) = (must_say, &mut proof) {
            let due = match fault {
                Fault::DiskFull => Due::May,
                _ => self.due(target, &before, &felt),
            };
            let within = match due {
                // Other faults may keep it from that.
                Due::Must if self.open.is_empty() => wait::DEADLINE,
                _ => END_DEADLINE,
            };
            match self.revive(target, Some(text), within).await? {
                Some(ended) => proof.push_str(&ended),
                None => self.excuse(target, due),
            }
        }
        Ok(proof)
    }

    /// Waits until a member that has met an error ends, and starts it again; tells
    /// whether it has ended, and whether it has said why.
    pub(super) async fn revive(
        &mut self,
        member: usize,
        must_say: Option<&str>,
        within: Duration,
    ) -> Result<Option<String>> {
        let Ok(process) = self.cluster.process(member) else {
            return Ok(None);
        };
        if process.wait_ended(within).await.is_err() {
            return Ok(None);
        }
        let output = process.output();
        let said = must_say.filter(|text| output.contains(*text));
        self.cluster.kill(member)?;
        self.start(member)?;
        Ok(Some(match said {
            Some(text) => format!(", ended with {text:?}"),
            None => "ended".to_owned(),
        }))
    }
}

fn bounded(choice: usize, bound: usize) -> u64 {
    // The bounds share no factor with the step.
    let spread = choice.wrapping_mul(7919) % bound.max(1);
    u64::try_from(spread).unwrap_or(0)
}

fn sign(is_behind: bool) -> &'static str {
    if is_behind { "-" } else { "+" }
}
