//! A runtime whose clock goes only when it is told to, step by step.
//!
//! Entering a runtime costs more than most steps have to do, and tokio does not tell when
//! its next timer is due. So one that nobody has woken may sleep through steps, and its
//! clock jumps over them: timers fire late by the slack, as on a busy machine. What comes
//! from outside is never late.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeMetrics};
use tokio::time::{Instant, advance, sleep_until};

/// The tasks of a member, or of all clients. Dropping it drops them where they stand.
pub(super) struct SteppedRuntime {
    runtime: Runtime,
    metrics: RuntimeMetrics,
    /// Where its clock is.
    clock: Instant,
    /// Time of the steps that it has slept through, which its clock does not show yet.
    slept: Duration,
}

impl SteppedRuntime {
    pub(super) fn new() -> std::io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        Ok(Self {
            clock: runtime.block_on(async { Instant::now() }),
            metrics: runtime.metrics(),
            slept: Duration::ZERO,
            runtime,
        })
    }

    /// Lets `time` pass; false if it has slept through that, which it does for less than
    /// `slack` on end.
    pub(super) fn step(&mut self, time: Duration, slack: Duration) -> bool {
        // Whatever is spawned or woken from outside waits in that queue.
        if self.slept + time < slack && self.metrics.global_queue_depth() == 0 {
            self.slept += time;
            return false;
        }
        let slept = std::mem::take(&mut self.slept);
        if !slept.is_zero() {
            let _entered = self.runtime.enter();
            // The first poll moves the clock; the rest would only give way to tasks.
            advance(slept).now_or_never();
        }
        self.clock += slept + time;
        let clock = self.clock;
        self.runtime.block_on(async { sleep_until(clock).await });
        true
    }

    /// Moves the clock at once, as after a suspension.
    pub(super) fn jump(&mut self, time: Duration) {
        self.clock += time;
        self.runtime.block_on(advance(time));
    }

    /// Where its clock is.
    pub(super) fn clock(&self) -> Instant {
        self.clock
    }

    pub(super) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    const STEP: Duration = Duration::from_millis(1);
    const SLACK: Duration = Duration::from_millis(20);

    /// In how many steps a task that awaits `event` ends, and what its clock shows then, in
    /// steps; `outside` is called before each.
    fn ends(
        slack: Duration,
        event: impl Future<Output = ()> + Send + 'static,
        mut outside: impl FnMut(u32),
    ) -> (u32, u128) {
        let mut runtime = SteppedRuntime::new().unwrap();
        let began = runtime.clock();
        let task = runtime.handle().spawn(event.map(move |()| began.elapsed()));
        let last = (1..100).find(|step| {
            outside(*step);
            runtime.step(STEP, slack);
            task.is_finished()
        });
        let shown = task.now_or_never().unwrap().unwrap();
        (last.unwrap(), shown.as_millis())
    }

    #[test]
    fn a_timer_is_late_by_the_slack_at_most() {
        let timer = || async { tokio::time::sleep(5 * STEP).await };
        assert_eq!(ends(Duration::ZERO, timer(), drop), (6, 5));
        assert_eq!(ends(SLACK, timer(), drop), (21, 20));
    }

    #[test]
    fn who_is_woken_from_outside_runs_at_once_and_knows_the_time() {
        for slack in [Duration::ZERO, SLACK] {
            let (sender, woken) = oneshot::channel::<()>();
            let mut sender = Some(sender);
            let wake = |step| drop(sender.take_if(|_| step == 8));
            assert_eq!(ends(slack, woken.map(drop), wake), (8, 7));
        }
    }
}
