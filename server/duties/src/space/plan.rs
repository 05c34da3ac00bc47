//! Decides how much history a filling store gives up. It knows no clock, and counts samples.

use std::{collections::VecDeque, time::Duration};

pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The history that stays, in looks: for watchers that reconnect, and for lists in pages.
const KEPT_LOOKS: usize = 40;
/// What stays if the store would be full before that time has passed.
const KEPT_LOOKS_MIN: usize = 4;
/// An alarm is cleared after so many looks that found room.
const CALM_LOOKS: usize = 20;

/// From this share of the quota, each round gives up the older half of the revisions.
const PRESSURE_PERCENT: u64 = 80;
/// A follower begins later, and so only if it has less room than its leader.
const FOLLOWER_PERCENT: u64 = 85;
/// From this share, a round gives up all that it may, and an alarm stays.
const FULL_PERCENT: u64 = 90;
/// From this share, writes come before the archive and a rollback to etcd.
const HOLD_PERCENT_MAX: u64 = 95;

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) revision: i64,
    pub(super) used_bytes: u64,
    /// Some member has raised NOSPACE.
    pub(super) is_refusing: bool,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) leads: bool,
    percent_bytes: u64,
    /// The newest first.
    samples: VecDeque<Sample>,
    /// After a round that freed next to nothing, the store must grow beyond this for another.
    resume_bytes: u64,
    /// A full store also gets another after so many looks, because a deletion hardly adds to it.
    resume_looks: usize,
    /// The least size that this process has seen. It does not know the rounds of the last one.
    least_bytes: u64,
}

impl Plan {
    pub(super) fn new(quota_bytes: u64) -> Self {
        Self {
            leads: true,
            percent_bytes: (quota_bytes / 100).max(1),
            samples: VecDeque::new(),
            resume_bytes: 0,
            resume_looks: 0,
            least_bytes: u64::MAX,
        }
    }

    pub(super) fn sample(&mut self, sample: Sample) {
        self.samples.truncate(KEPT_LOOKS);
        self.samples.push_front(sample);
        self.resume_looks = self.resume_looks.saturating_sub(1);
        self.least_bytes = self.least_bytes.min(sample.used_bytes);
        self.resume_bytes = self
            .resume_bytes
            .min(sample.used_bytes + self.percent_bytes);
    }

    /// The revision to compact at. The archive or a rollback needs those after `held`.
    pub(super) fn target(&self, compacted: i64, held: i64) -> Option<i64> {
        let now = self.samples.front()?;
        let percent = now.used_bytes / self.percent_bytes;
        // Another member may have less room than this one.
        let is_stuck = self.lasts(KEPT_LOOKS, |it| it.is_refusing)
            || now.is_refusing && percent >= FULL_PERCENT;
        let begin_percent = if self.leads {
            PRESSURE_PERCENT
        } else {
            FOLLOWER_PERCENT
        };
        let is_repeated = now.used_bytes < self.resume_bytes;
        let is_futile = is_repeated && (percent < FULL_PERCENT || self.resume_looks > 0);
        if !is_stuck && (percent < begin_percent || is_futile) {
            return None;
        }
        let steps = self.samples.iter().zip(self.samples.iter().skip(1));
        let growth =
            steps.map(|(later, earlier)| later.used_bytes.saturating_sub(earlier.used_bytes));
        let is_racing = now.used_bytes + growth.sum::<u64>() >= 100 * self.percent_bytes;
        let kept_looks = if is_racing {
            KEPT_LOOKS_MIN
        } else {
            KEPT_LOOKS
        };
        let mut target = self.samples.get(kept_looks)?.revision;
        if !is_stuck && percent < FULL_PERCENT {
            target = target.min(compacted.max(0).midpoint(now.revision));
        }
        // A store that refuses writes grows no further.
        // A round that is repeated without growth may free nothing, so it is not worth a gap.
        let has_grown = !is_repeated && now.used_bytes >= self.least_bytes + self.percent_bytes;
        let is_pressed = percent >= HOLD_PERCENT_MAX && (is_stuck || has_grown);
        if !is_pressed && !self.lasts(KEPT_LOOKS, |it| it.is_refusing) {
            target = target.min(held);
        }
        (target > compacted.max(1)).then_some(target)
    }

    /// Notes the size of the store before and after a round.
    pub(super) fn compacted(&mut self, before_bytes: u64, after_bytes: u64) {
        self.resume_bytes = match before_bytes < after_bytes + self.percent_bytes {
            true => before_bytes + self.percent_bytes,
            false => 0,
        };
        self.resume_looks = KEPT_LOOKS;
    }

    pub(super) fn has_room(&self) -> bool {
        self.lasts(CALM_LOOKS, |it| {
            it.used_bytes / self.percent_bytes < FULL_PERCENT
        })
    }

    fn lasts(&self, looks_count: usize, holds: impl Fn(&Sample) -> bool) -> bool {
        self.samples.iter().take_while(|it| holds(it)).count() > looks_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A quota of 100 bytes, and one revision for each look, up to 1000.
    fn plan(used_bytes: impl Fn(i64) -> u64, is_refusing: bool) -> Plan {
        let mut plan = Plan::new(100);
        for revision in 1..=1000 {
            plan.sample(Sample {
                revision,
                used_bytes: used_bytes(revision),
                is_refusing,
            });
        }
        plan
    }

    #[test]
    fn a_fuller_store_gives_up_more() {
        let grown_to = |bytes| plan(|revision| bytes - u64::from(revision == 1), false);
        let targets = |held| [79, 80, 90, 95].map(|it| grown_to(it).target(200, held));
        assert_eq!(targets(i64::MAX), [None, Some(600), Some(960), Some(960)]);
        assert_eq!(targets(300), [None, Some(300), Some(300), Some(960)]);
        assert_eq!(targets(200), [None, None, None, Some(960)]);
        assert_eq!(plan(|_| 92, true).target(200, 200), Some(960));
    }

    #[test]
    fn a_restart_at_a_full_store_is_no_reason_for_a_gap() {
        assert_eq!(plan(|_| 97, false).target(200, 300), Some(300));
        assert_eq!(plan(|_| 97, true).target(200, 300), Some(960));
    }

    #[test]
    fn the_last_ten_seconds_go_only_if_they_would_fill_the_store() {
        let rising = |from| plan(|revision| if revision < 990 { from } else { 91 }, false);
        assert_eq!(rising(88).target(960, i64::MAX), None);
        assert_eq!(rising(70).target(960, i64::MAX), Some(996));
    }

    #[test]
    fn live_data_costs_no_further_history_unless_writes_are_refused() {
        for (is_refusing, expected) in [(false, None), (true, Some(960))] {
            let mut plan = plan(|_| 85, is_refusing);
            plan.compacted(85, 85);
            assert_eq!(plan.target(600, i64::MAX), expected);
        }
    }

    #[test]
    fn only_a_full_store_is_compacted_again_without_growth() {
        for (used_bytes, expected) in [(89, None), (90, Some(1000)), (99, Some(1000))] {
            let mut plan = plan(|_| used_bytes, false);
            plan.compacted(used_bytes, used_bytes);
            for _ in 0..KEPT_LOOKS {
                assert_eq!(plan.target(600, i64::MAX), None);
                plan.sample(plan.samples[0]);
            }
            assert_eq!(plan.target(600, i64::MAX), expected);
            assert_eq!(plan.target(600, 700), expected.map(|_| 700));
        }
    }

    #[test]
    fn a_follower_acts_only_if_its_leader_has_not() {
        let follower = |percent| Plan {
            leads: false,
            ..plan(|_| percent, false)
        };
        assert_eq!(
            [84, 85].map(|it| follower(it).target(200, i64::MAX)),
            [None, Some(600)]
        );
    }

    #[test]
    fn an_alarm_ends_after_five_seconds_with_room() {
        let has_room = |since| plan(|it| if it < since { 90 } else { 89 }, true).has_room();
        assert_eq!([980, 981].map(has_room), [true, false]);
    }
}
