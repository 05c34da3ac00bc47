//! One system through one load: set-up, the measured part, and collecting the outcome.

use std::{
    cell::{OnceCell, RefCell},
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use crate::{
    Error, Result,
    compare::{loaded::address, system::System},
    flags::OverloadFlags,
    overload::{
        light::Light,
        loads,
        monitor::Monitor,
        outcome::{Outcome, Tally},
        scenario::{Load, Scenario},
        testbed::{Confinement, Testbed},
    },
    progress::note,
    ready, usage,
};

/// How long the measured part may take up to scale 1; longer in proportion above it.
const LOAD_MAX: Duration = Duration::from_secs(120);

/// Seconds between set-up and load, for checkpoints to end and freed memory to be returned.
const REST_SECONDS: f64 = 2.0;

/// Seconds that the measurement goes on after the load, to see late elections and growth.
const AFTER_SECONDS: f64 = 1.0;

/// A stall ends after a step in which no member's growth rose by [`STEADY_BYTES`].
const STALL_STEP_SECONDS: f64 = 3.0;
const STALL_STEPS_MAX: usize = 10;
const STEADY_BYTES: u64 = 8 << 20;

/// Time between two looks at the monitor's alarm.
const LOOK: Duration = Duration::from_millis(20);

/// Runs `scenario` on a fresh cluster of `system`. Must run inside a `LocalSet`.
///
/// # Errors
/// The memory cgroups cannot be created or the cluster does not start. Later failures are part
/// of the outcome.
pub async fn run(system: &System, scenario: Scenario, flags: &OverloadFlags) -> Result<Outcome> {
    let mut confinement = Confinement::new(flags.memory_limit)?;
    let mut skipped = scenario.obstacle();
    if skipped.is_none() && scenario.load == Load::SlowFollower {
        let added = confinement.add_disk(scenario.data_bytes());
        skipped = added.err().map(|error| format!("no slow disk: {error}"));
    }
    if skipped.is_some() {
        return Ok(Outcome {
            skipped,
            ..Outcome::default()
        });
    }
    let mut testbed = Testbed::start(system, &scenario, confinement).await?;
    let trial = Trial {
        scenario,
        testbed: &testbed,
        heavy: Heavy::default(),
        remark: RefCell::default(),
        monitor: Monitor::spawn(&testbed.pids, flags.stop_at << 20)?,
        measuring: OnceCell::new(),
    };
    let result = tokio::select! {
        result = trial.run_load() => result,
        problem = trial.interruption() => Err(Error::Check(problem)),
    };
    let mut outcome = trial.finish(result).await;
    outcome.killed_count = testbed.killed_count();
    Ok(outcome)
}

/// The tally that all heavy clients share.
#[derive(Clone, Debug, Default)]
pub(super) struct Heavy(Rc<RefCell<Tally>>);

impl Heavy {
    /// Counts a call and returns whether it completed. Wrong data is passed on as an error.
    pub(super) fn record(&self, result: Result<()>) -> Result<bool> {
        match result {
            Ok(()) => self.0.borrow_mut().completed_count += 1,
            Err(Error::Call(failure)) => {
                self.0.borrow_mut().refuse(&failure.to_string());
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Counts calls that the clients gave up.
    pub(super) fn abandon(&self, count: u64) {
        self.0.borrow_mut().abandoned_count += count;
    }
}

/// What exists from the start of the measured part.
#[derive(Debug)]
struct Measuring {
    since: Instant,
    term: u64,
    light: Light,
}

/// What a load works with.
#[derive(Debug)]
pub(super) struct Trial<'a> {
    pub(super) scenario: Scenario,
    pub(super) testbed: &'a Testbed,
    pub(super) heavy: Heavy,
    /// An observation of the load, for the report.
    pub(super) remark: RefCell<Option<String>>,
    monitor: Monitor,
    measuring: OnceCell<Measuring>,
}

impl Trial<'_> {
    /// Ends the set-up and starts measuring. Returns the leader, which takes the load.
    pub(super) async fn begin(&self) -> Result<SocketAddr> {
        let cluster = &self.testbed.cluster;
        let revision = ready::revision(self.testbed.leader().await?).await?;
        for position in cluster.running() {
            ready::caught_up(address(cluster, position)?, revision, || Ok(())).await?;
        }
        if self.scenario.data_bytes() > 10_000_000 {
            // Write-back of the set-up would otherwise delay the light client's syncs.
            usage::flush(&cluster.member(0)?.data)?;
        }
        sleep(self.scenario.pause(REST_SECONDS)).await;
        let leader = self.testbed.leader().await?;
        let term = self.testbed.term().await;
        self.monitor.begin()?;
        let light = Light::spawn(leader).await?;
        let since = Instant::now();
        self.measuring
            .get_or_init(|| Measuring { since, term, light });
        note("    set-up done, the load begins");
        Ok(leader)
    }

    /// Waits while clients read nothing, until the members stop growing. A fixed time would
    /// favour a server that is slow to build its replies.
    pub(super) async fn stall(&self) {
        for _ in 0..STALL_STEPS_MAX {
            let before = self.monitor.growth_bytes();
            sleep(self.scenario.pause(STALL_STEP_SECONDS)).await;
            if self.monitor.growth_bytes() < before + STEADY_BYTES {
                return;
            }
        }
    }

    async fn run_load(&self) -> Result<()> {
        let result = loads::run(self).await;
        if let Some(measuring) = self.measuring.get() {
            sleep(self.scenario.pause(AFTER_SECONDS)).await;
            measuring.light.drain().await;
        }
        result
    }

    /// Resolves when the load must be ended from outside, with the reason.
    async fn interruption(&self) -> String {
        let limit = LOAD_MAX.mul_f64(self.scenario.scale.max(1.0));
        loop {
            sleep(LOOK).await;
            if let Some(alarm) = self.monitor.alarm() {
                return alarm;
            }
            let measuring = self.measuring.get();
            if measuring.is_some_and(|measuring| measuring.since.elapsed() > limit) {
                return format!("the load did not end within {} s", limit.as_secs());
            }
        }
    }

    async fn finish(self, result: Result<()>) -> Outcome {
        let is_cut_short = self.monitor.alarm().is_some();
        let problem = result.err().map(|error| error.to_string());
        let Some(measuring) = self.measuring.get() else {
            return Outcome {
                problem: problem.map(|problem| format!("set-up: {problem}")),
                ..Outcome::default()
            };
        };
        let light = measuring.light.waits();
        let (growth_bytes, peak_bytes) = self.monitor.finish();
        // Stopped members do not answer.
        let term = if is_cut_short {
            0
        } else {
            self.testbed.term().await
        };
        Outcome {
            is_measured: true,
            growth_bytes,
            peak_bytes,
            is_cut_short,
            elections_count: term.max(light.term).saturating_sub(measuring.term),
            heavy: self.heavy.0.take(),
            remark: self.remark.take(),
            problem: light.wrong.clone().or(problem),
            light,
            ..Outcome::default()
        }
    }
}
