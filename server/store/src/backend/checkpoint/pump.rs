//! A backend without its thread: its owner says when checkpoints are made.
//!
//! For simulations, where one thread and one seed decide everything; the log has the
//! same (`quoin_raft::Pump`). What the checkpoint thread does is a future here, run
//! as a task, which gives way where the thread would sleep: for an order, for the
//! log, for the disk. Dropped there, it leaves what a crash leaves. The code, the
//! order of its steps and every error are those of the thread.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::shared::Shared;
use super::thread::{Orders, Stop};
use crate::backend::config::Durability;
use crate::backend::engine::simulated_disk::SimulatedDisk;
use crate::backend::error::Error;

/// What a simulation gives a backend to stand on.
#[derive(Clone)]
pub struct Ground {
    /// Files and engines.
    pub disk: SimulatedDisk,
    /// Up to which entry the log is durable.
    pub durable: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Has the log write what waits, at once; false if it has failed.
    pub urge_log: Arc<dyn Fn() -> bool + Send + Sync>,
    /// How long the disk takes for the commit that begins now.
    pub delay: Arc<dyn Fn() -> Duration + Send + Sync>,
}

/// Runs the checkpoints of a pumped backend. Clones share it.
#[derive(Clone)]
pub struct Pump(Arc<Inner>);

struct Inner {
    ground: Ground,
    /// `None` once it has ended. Held for a poll.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Of whoever runs the pump.
    runner: AtomicWaker,
    ordered: Notify,
    /// Somebody who cannot give way waits: only the log is waited for.
    is_urgent: AtomicBool,
}

impl Pump {
    pub(crate) fn new(ground: Ground) -> Self {
        Self(Arc::new(Inner {
            ground,
            future: Mutex::default(),
            runner: AtomicWaker::new(),
            ordered: Notify::new(),
            is_urgent: AtomicBool::new(false),
        }))
    }

    pub(crate) fn start(&self, checkpoints: impl Future<Output = ()> + Send + 'static) {
        *self.0.future.lock() = Some(Box::pin(checkpoints));
    }

    /// The log as the thread would wait for it; nobody waits like that here.
    pub(crate) fn durability(&self) -> Arc<dyn Durability> {
        struct Unasked;
        impl Durability for Unasked {
            fn wait_durable(&self, _: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
                Err("a pumped backend waits for its log in its own way".into())
            }
        }
        Arc::new(Unasked)
    }

    /// Makes checkpoints until the backend is closed or has failed.
    pub async fn run(self) {
        poll_fn(|context| {
            self.0.runner.register(context.waker());
            self.poll(context)
        })
        .await;
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut future = self.0.future.lock();
        let poll = future
            .as_mut()
            .map_or(Poll::Ready(()), |future| future.as_mut().poll(context));
        if poll.is_ready() {
            *future = None;
        }
        poll
    }

    /// Goes on for one who must not give way, until there is an answer.
    ///
    /// # Errors
    ///
    /// The backend has ended without one.
    pub(super) fn urge_until<T>(
        &self,
        mut answer: impl FnMut() -> Option<Result<T, Error>>,
    ) -> Result<T, Error> {
        self.0.is_urgent.store(true, Ordering::Relaxed);
        let mut context = Context::from_waker(Waker::noop());
        let mut result = Err(Error::Closed);
        for _ in 0..URGES_MAX {
            let has_ended = self.poll(&mut context).is_ready();
            if let Some(answer) = answer() {
                result = answer;
                break;
            }
            if has_ended || !(self.0.ground.urge_log)() {
                break;
            }
        }
        self.0.is_urgent.store(false, Ordering::Relaxed);
        // Nobody was told of what was polled here.
        self.0.runner.wake();
        result
    }

    pub(crate) fn stop(&self, stop: Stop) {
        if stop == Stop::AfterCheckpoint {
            let _: Result<(), Error> = self.urge_until(|| None);
        }
        // Outside of the lock: engines close with it.
        let future = self.0.future.lock().take();
        drop(future);
    }

    fn is_urgent(&self) -> bool {
        self.0.is_urgent.load(Ordering::Relaxed)
    }

    async fn pause(&self, time: Duration) {
        let mut sleep = pin!(tokio::time::sleep(time));
        poll_fn(|context| match self.is_urgent() {
            true => Poll::Ready(()),
            false => sleep.as_mut().poll(context),
        })
        .await;
    }

    async fn wait_for_order(&self, until: Option<Instant>) {
        let time = until.map(|until| until.saturating_duration_since(Instant::now()));
        let mut sleep = pin!(tokio::time::sleep(time.unwrap_or(Duration::MAX).max(TICK)));
        let mut ordered = pin!(self.0.ordered.notified());
        poll_fn(|context| {
            if ordered.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            match time.is_some() && !self.is_urgent() {
                true => sleep.as_mut().poll(context),
                false => Poll::Pending,
            }
        })
        .await;
    }
}

impl Shared {
    /// Lets the thread know that something has changed.
    pub(super) fn signal(&self, orders: &mut Orders) {
        orders.is_signalled = true;
        self.ordered.notify_one();
        if let Some(pump) = &self.pump {
            pump.0.ordered.notify_one();
        }
    }

    /// Sleeps until something has changed since the last sleep, or until then.
    pub(super) async fn wait_for_order(&self, until: Option<Instant>) {
        if let Some(pump) = &self.pump {
            return pump.wait_for_order(until).await;
        }
        let mut orders = self.orders.lock();
        while !orders.is_signalled {
            match until {
                Some(until) if self.ordered.wait_until(&mut orders, until).timed_out() => break,
                Some(_) => {}
                None => self.ordered.wait(&mut orders),
            }
        }
        orders.is_signalled = false;
    }

    /// Lets entries be applied between what a checkpoint covers and its commit, as they
    /// are beside the thread.
    pub(super) async fn give_way(&self) {
        if let Some(pump) = &self.pump {
            pump.pause((pump.0.ground.delay)().max(TICK)).await;
        }
    }

    /// Waits until the log has this entry durably.
    ///
    /// # Errors
    ///
    /// The log failed.
    pub(super) async fn wait_durable(&self, log_index: u64) -> Result<(), Error> {
        if let Some(pump) = &self.pump {
            while (pump.0.ground.durable)() < log_index {
                pump.pause(TICK).await;
                if pump.is_urgent() {
                    // Whoever urges has the log write.
                    tokio::task::yield_now().await;
                }
            }
            pump.pause((pump.0.ground.delay)()).await;
            return Ok(());
        }
        let waited = self.durability.wait_durable(log_index);
        waited.map_err(|source| Error::NotDurable {
            log_index,
            source: source.into(),
        })
    }
}

impl fmt::Debug for Pump {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Pump")
    }
}

impl fmt::Debug for Ground {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Ground")
    }
}

/// How often the log is asked, and what a wait takes at least: clocks have no finer
/// steps in a simulation.
const TICK: Duration = Duration::from_millis(1);
/// Far more than one answer needs.
const URGES_MAX: usize = 10_000;
