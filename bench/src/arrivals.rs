//! When a client sends its next request.
//!
//! Closed loop: as soon as the last one was answered; latency counts from the
//! sending. Open loop: requests are due at a fixed rate whatever the server
//! does; latency counts from when a request was due, so that a stall is paid
//! by everything that would have been sent during it (no coordinated
//! omission). The timer ticks in milliseconds: what is due in a tick is due at
//! the tick, and being late by no more than the timer's own resolution is not
//! charged to the server.

use std::{
    cell::RefCell,
    collections::VecDeque,
    rc::Rc,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tokio::{
    sync::{Notify, mpsc},
    time::MissedTickBehavior,
};

use crate::{
    random::Random,
    recorder::{Control, Recorder},
};

/// Requests due but not sent, per thread. On full, the arrival is an error:
/// the server is far past saturation and a longer queue would only hide it.
const DUE_MAX: usize = 200_000;

/// The timer's tick.
const TICK: Duration = Duration::from_millis(1);

/// Lateness of a tick that is the timer's, not the server's.
const LATENESS_FORGIVEN: Duration = Duration::from_millis(2);

/// The source of a client's next request; clones share it.
#[derive(Clone, Debug)]
pub enum Arrivals {
    /// The next request follows the last reply.
    Closed(Arc<Control>),
    /// The next request is due at a time.
    Open(Arc<Control>, Rc<Due>),
}

/// Requests that are due and wait for a free client of this thread.
#[derive(Debug, Default)]
pub struct Due {
    times: RefCell<VecDeque<Instant>>,
    arrived: Notify,
}

impl Due {
    fn push(&self, time: Instant, recorder: &RefCell<Recorder>) {
        let mut times = self.times.borrow_mut();
        if times.len() >= DUE_MAX {
            return recorder.borrow_mut().fail("more requests due than fit");
        }
        times.push_back(time);
        self.arrived.notify_one();
    }
}

impl Arrivals {
    /// Waits for the next request; returns when it was due, or `None` at the
    /// end of the run.
    pub async fn next(&self) -> Option<Instant> {
        match self {
            Self::Closed(control) => (!control.is_stopped()).then(Instant::now),
            Self::Open(control, due) => loop {
                if control.is_stopped() {
                    return None;
                }
                let time = due.times.borrow_mut().pop_front();
                if time.is_some() {
                    return time;
                }
                due.arrived.notified().await;
            },
        }
    }
}

/// Makes requests due at `rate` per second until the run stops.
pub async fn pace(rate: f64, control: &Control, due: &Due, recorder: &RefCell<Recorder>) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut owed = 0.0;
    while !control.is_stopped() {
        let tick = ticks.tick().await.into_std();
        let time = counted_from(tick);
        owed += rate * TICK.as_secs_f64();
        while owed >= 1.0 {
            owed -= 1.0;
            due.push(time, recorder);
        }
    }
    due.arrived.notify_waiters();
}

/// Like [`pace`], with independent random intervals. A thread keeps the time, because the
/// timer would send all requests of a tick together.
pub async fn pace_poisson(
    rate: f64,
    mut random: Random,
    control: &Control,
    due: &Due,
    recorder: &RefCell<Recorder>,
) {
    let (tx, mut rx) = mpsc::channel(DUE_MAX);
    thread::spawn(move || {
        let mut time = Instant::now();
        while tx.blocking_send(time).is_ok() {
            time += Duration::from_secs_f64(random.exponential() / rate);
            thread::sleep(time.saturating_duration_since(Instant::now()));
        }
    });
    while let Some(time) = rx.recv().await.filter(|_| !control.is_stopped()) {
        due.push(counted_from(time), recorder);
    }
    due.arrived.notify_waiters();
}

/// When the latency of a request begins that was due at `time`.
fn counted_from(time: Instant) -> Instant {
    let late = time.elapsed();
    if late > LATENESS_FORGIVEN {
        time
    } else {
        time + late
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::Phase;

    #[tokio::test(flavor = "current_thread")]
    async fn the_rate_is_kept_and_the_end_wakes_everyone() {
        let control = Arc::new(Control::default());
        control.enter(Phase::Measure);
        let due = Rc::new(Due::default());
        let recorder = RefCell::new(Recorder::new());
        let arrivals = Arrivals::Open(Arc::clone(&control), Rc::clone(&due));
        let taker = async {
            let mut taken = 0;
            let started = Instant::now();
            while arrivals.next().await.is_some() {
                taken += 1;
                if taken == 500 {
                    control.enter(Phase::Stop);
                }
            }
            (taken, started.elapsed())
        };
        let (_, (taken, elapsed)) = tokio::join!(pace(5_000.0, &control, &due, &recorder), taker);
        assert_eq!(taken, 500);
        assert!(elapsed >= Duration::from_millis(90), "{elapsed:?}");
        assert!(control.is_stopped());
    }
}
