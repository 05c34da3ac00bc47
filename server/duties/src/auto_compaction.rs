//! The leader compacts what is older than the configured retention.
//!
//! Source: etcd 3.7. Mode `revision` keeps a number of revisions and looks every
//! five minutes. Mode `periodic` keeps a span of time: every member samples the
//! revision ten times per period of at most an hour, the first time at its start.
//! The first compaction comes when the whole span has passed, the next ones a
//! period after the last that succeeded; one that failed is tried again at the next
//! sample. Members that do not lead sample too, so a new leader goes on at once.
//!
//! Beyond etcd, restarts and changes of leader do not put compactions off. A member that starts
//! takes the ages of earlier revisions from the time marks, and reads only its monotonic clock
//! from then on. A new leader looks after a few seconds, without waiting for the next interval.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use quoin_base::config::AutoCompaction;
use quoin_proto::{etcdserverpb::CompactionRequest, quoinpb::command::Request};
use quoin_state::{
    proposal::{ApplyError, ProposalError},
    replica::{Phases, Replica},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// How often mode `revision` looks.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Longest time between two compactions of mode `periodic`.
const PERIOD_MAX: Duration = Duration::from_secs(60 * 60);
/// Samples per period of mode `periodic`.
const SAMPLES_PER_PERIOD: u32 = 10;
/// etcd compacts at the revision one interval older than the retention, but for the
/// first time, as seen with a retention of one minute.
const RETAINED_MORE: u32 = 1;
/// How long a new leader lets watchers reconnect before it looks.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);
/// A pause between two time marks counts for this part of the retention at most.
const MARK_STEP_DIVISOR: u32 = 4;

/// Compacts as configured while this member leads. Runs until dropped;
/// returns at once where automatic compaction is off.
pub(super) async fn run(replica: Replica, mode: AutoCompaction) {
    let Some(mut plan) = Plan::new(mode) else {
        return;
    };
    // The marks may still be in the log, or in a snapshot that is on its way.
    if replica.gate.pass_across_elections().await.is_err() {
        return;
    }
    if let AutoCompaction::Periodic(retention) = mode {
        let (now, timeline) = (replica.time().await, replica.cluster.timeline());
        plan.inherit(&timeline.ages(now, retention / MARK_STEP_DIVISOR));
    }
    let (began, interval, plan) = (Instant::now(), plan.interval(), Mutex::new(plan));
    let sampled = watch::Sender::new(replica.store.revision());
    plan.lock().sample(Duration::ZERO, *sampled.borrow());
    let sampling = async {
        loop {
            sleep(interval).await;
            let revision = replica.store.revision();
            plan.lock().sample(began.elapsed(), revision);
            sampled.send_replace(revision);
        }
    };
    let lead = |_term| async {
        let mut samples = sampled.subscribe();
        let _ = timeout(TAKEOVER_DELAY, samples.changed()).await;
        loop {
            let revision = *samples.borrow_and_update();
            let target = plan.lock().target(began.elapsed(), revision);
            if let Some(target) = target.filter(|it| *it > replica.store.compact_revision())
                && compact(&replica, target).await
            {
                plan.lock().compacted(began.elapsed(), target);
            }
            // The sender outlives this task.
            let _ = samples.changed().await;
        }
    };
    let terms = replica.terms(Phases::Writable);
    tokio::select! {
        biased;
        () = sampling => {}
        () = terms.while_leading("auto compaction", lead) => {}
    }
}

/// Returns whether `revision` is compacted.
pub(super) async fn compact(replica: &Replica, revision: i64) -> bool {
    tracing::info!(revision, "starting auto compaction");
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    match replica.proposer.propose(Request::Compaction(request)).await {
        Ok(_) | Err(ProposalError::Apply(ApplyError::Compacted)) => {
            tracing::info!(revision, "completed auto compaction");
            true
        }
        Err(error) => {
            tracing::warn!(revision, %error, "failed auto compaction");
            false
        }
    }
}

/// Decides when and where to compact. Knows no clock: times are given, since the
/// start of the member.
#[derive(Debug)]
struct Plan {
    mode: Mode,
    /// Revision of the last compaction that succeeded; 0 for none.
    last: i64,
}

#[derive(Debug)]
enum Mode {
    /// Keep this many revisions.
    Revision { kept: i64 },
    /// Keep what is younger than the newest sample that is due.
    Periodic(Periodic),
}

#[derive(Debug)]
struct Periodic {
    retention: Duration,
    /// Time between two compactions.
    period: Duration,
    /// Revisions, oldest first, each with the time from which it may be compacted at.
    samples: VecDeque<(i64, Duration)>,
    /// No compaction comes before this time.
    not_before: Duration,
}

impl Plan {
    /// `None` where nothing is to be compacted.
    fn new(mode: AutoCompaction) -> Option<Self> {
        let mode = match mode {
            AutoCompaction::Off => return None,
            AutoCompaction::Revision(kept) => Mode::Revision { kept },
            AutoCompaction::Periodic(retention) => Mode::Periodic(Periodic {
                retention,
                period: retention.min(PERIOD_MAX),
                samples: VecDeque::new(),
                not_before: Duration::ZERO,
            }),
        };
        Some(Self { mode, last: 0 })
    }

    fn interval(&self) -> Duration {
        match &self.mode {
            Mode::Revision { .. } => REVISION_INTERVAL,
            Mode::Periodic(periodic) => periodic.period / SAMPLES_PER_PERIOD,
        }
    }

    /// Takes over revisions from before the start, newest first, with their ages at the start.
    fn inherit(&mut self, ages: &[(i64, Duration)]) {
        if let Mode::Periodic(periodic) = &mut self.mode {
            for (revision, age) in ages {
                let due = periodic.retention.saturating_sub(*age);
                // An older revision is of use only if it is due earlier.
                if periodic.samples.front().is_none_or(|newer| due < newer.1) {
                    periodic.samples.push_front((*revision, due));
                }
            }
        }
    }

    /// Notes the revision at the beginning of an interval.
    fn sample(&mut self, now: Duration, current: i64) {
        let more = self.interval() * RETAINED_MORE;
        if let Mode::Periodic(periodic) = &mut self.mode {
            let from = if now.is_zero() { now } else { now + more };
            let due = from.saturating_add(periodic.retention);
            periodic.samples.push_back((current, due));
            periodic.forget_superseded(now);
        }
    }

    /// The revision to compact at, if it is time. `current` is the last sample.
    fn target(&mut self, now: Duration, current: i64) -> Option<i64> {
        let revision = match &mut self.mode {
            Mode::Revision { kept } => current - *kept,
            Mode::Periodic(periodic) => periodic.target(now)?,
        };
        (revision > 0 && revision != self.last).then_some(revision)
    }

    fn compacted(&mut self, now: Duration, revision: i64) {
        self.last = revision;
        if let Mode::Periodic(periodic) = &mut self.mode {
            periodic.not_before = now + periodic.period;
        }
    }
}

impl Periodic {
    /// Keeps only the newest of the samples that are due.
    fn forget_superseded(&mut self, now: Duration) {
        while self.samples.get(1).is_some_and(|(_, due)| *due <= now) {
            self.samples.pop_front();
        }
    }

    fn target(&mut self, now: Duration) -> Option<i64> {
        self.forget_superseded(now);
        let (revision, due) = *self.samples.front()?;
        (now >= due.max(self.not_before)).then_some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a plan on a clock of its own for `intervals`, one revision per interval;
    /// gives what it asks for and when, in intervals. `fails` says which fail.
    fn compactions(
        plan: &mut Plan,
        intervals: std::ops::Range<u32>,
        fails: impl Fn(u32) -> bool,
    ) -> Vec<(u32, i64)> {
        let mut asked = Vec::new();
        for number in intervals {
            plan.sample(plan.interval() * number, i64::from(number) + 1);
            let now = plan.interval() * (number + 1);
            if let Some(revision) = plan.target(now, i64::from(number) + 2) {
                asked.push((number + 1, revision));
                if !fails(number + 1) {
                    plan.compacted(now, revision);
                }
            }
        }
        asked
    }

    fn periodic(seconds: u64) -> Plan {
        Plan::new(AutoCompaction::Periodic(Duration::from_secs(seconds))).unwrap()
    }

    #[test]
    fn mode_revision_keeps_the_newest_and_asks_for_nothing_twice() {
        let mut plan = Plan::new(AutoCompaction::Revision(100)).unwrap();
        assert_eq!(plan.interval(), Duration::from_secs(300));
        let now = Duration::from_secs(300);
        assert_eq!(plan.target(now, 100), None);
        assert_eq!(plan.target(now, 150), Some(50));
        // It failed: again five minutes later.
        assert_eq!(plan.target(now * 2, 150), Some(50));
        plan.compacted(now * 2, 50);
        assert_eq!(plan.target(now * 3, 150), None);
        assert_eq!(plan.target(now * 4, 151), Some(51));
        assert!(Plan::new(AutoCompaction::Off).is_none());
    }

    #[test]
    fn mode_periodic_begins_after_the_retention_and_goes_on_once_per_period() {
        let mut plan = periodic(600);
        assert_eq!(plan.interval(), Duration::from_secs(60));
        let asked = compactions(&mut plan, 0..40, |_| false);
        assert_eq!(asked, [(10, 1), (20, 10), (30, 20), (40, 30)]);
    }

    #[test]
    fn long_retentions_are_sampled_every_six_minutes_and_compacted_every_hour() {
        let mut plan = periodic(3 * 3600);
        assert_eq!(plan.interval(), Duration::from_secs(360));
        let asked = compactions(&mut plan, 0..55, |_| false);
        assert_eq!(asked, [(30, 1), (40, 10), (50, 20)]);
    }

    #[test]
    fn what_failed_is_tried_again_at_the_next_sample() {
        let mut plan = periodic(600);
        let asked = compactions(&mut plan, 0..23, |number| number == 10 || number == 11);
        assert_eq!(asked, [(10, 1), (11, 1), (12, 2), (22, 12)]);
    }

    #[test]
    fn an_idle_cluster_is_compacted_once() {
        let mut plan = periodic(600);
        let mut asked = 0;
        for number in 1..=100_u32 {
            plan.sample(plan.interval() * (number - 1), 7);
            let now = plan.interval() * number;
            if let Some(revision) = plan.target(now, 7) {
                assert_eq!(revision, 7);
                plan.compacted(now, revision);
                asked += 1;
            }
        }
        assert_eq!(asked, 1);
    }

    #[test]
    fn revisions_from_before_the_start_are_compacted_when_they_are_old_enough() {
        let (mut plan, seconds) = (periodic(600), Duration::from_secs);
        let ages = [
            (90, 0),
            (80, 100),
            (70, 550),
            (60, 20),
            (50, 700),
            (40, 900),
        ];
        plan.inherit(&ages.map(|(revision, age)| (revision, seconds(age))));
        plan.sample(Duration::ZERO, 95);
        let targets = [5, 49, 50, 499, 500, 599, 600].map(|now| plan.target(seconds(now), 95));
        assert_eq!(targets, [50, 50, 70, 70, 80, 80, 95].map(Some));
    }

    #[test]
    fn a_new_leader_goes_on_with_what_it_sampled_before() {
        let mut plan = periodic(600);
        // Another member leads: this one only samples.
        (0..25).for_each(|number| plan.sample(plan.interval() * number, i64::from(number) + 1));
        let revision = plan.target(plan.interval() * 25, 26);
        assert_eq!(revision, Some(15));
    }
}
