//! Keeps busy connections from delaying Raft and light connections on the same threads.
//!
//! tokio runs tasks in the order in which they woke, so every step of Raft would wait for one
//! turn of every busy connection. Two rules bound that wait:
//!
//! - A turn is short. `intake` limits what it reads, and [`Sliced`] puts off the streams that
//!   have not run when its time is over. Nothing more is read until each new stream has run.
//! - A connection whose last turn reached a limit, and a TLS handshake, pass a [`BulkGate`] before
//!   each turn. The gate lets a few of them at a time into the run queue, first come first served.
//!   Connections whose [`Priority`] is boosted have a queue of their own.

use std::{
    cell::Cell,
    fmt,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::BoxFuture;
use quoin_base::connection::Priority;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// Bulk turns in the run queue of one thread, from each queue. They share one poll of sockets
/// and timers.
const BULK_TURNS_PER_THREAD: usize = 4;
/// Time for the streams of one turn: about 400 puts.
const SLICE: Duration = Duration::from_millis(4);

thread_local! {
    /// When the turn that this thread is running ends, and whether it has put a stream off.
    static TURN: Cell<Option<(Instant, bool)>> = const { Cell::new(None) };
}

/// The queue of the connections that have bulk work. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct BulkGate {
    ordinary: Arc<Semaphore>,
    boosted: Arc<Semaphore>,
}

/// One task's way through the gate.
pub(super) struct Entrance {
    gate: BulkGate,
    priority: Arc<Priority>,
    /// Which queue `waiting` is in.
    is_boosted: bool,
    waiting: Option<BoxFuture<'static, Option<OwnedSemaphorePermit>>>,
}

/// A stream that runs only while its connection's turn has time left.
pub(super) struct Sliced {
    stream: BoxFuture<'static, ()>,
    /// Dropped when the stream first runs.
    backlog: Option<Backlog>,
}

/// Counts the streams of a connection that have not run yet, by their clones of it.
#[derive(Clone, Default)]
pub(super) struct Backlog(Arc<()>);

impl Backlog {
    pub(super) fn add(&self, stream: BoxFuture<'static, ()>) -> Sliced {
        let backlog = Some(self.clone());
        Sliced { stream, backlog }
    }

    pub(super) fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl BulkGate {
    /// A gate for a runtime of `threads_count` threads.
    pub(super) fn new(threads_count: usize) -> Self {
        let permits = BULK_TURNS_PER_THREAD * threads_count.max(1);
        Self {
            ordinary: Arc::new(Semaphore::new(permits)),
            boosted: Arc::new(Semaphore::new(permits)),
        }
    }

    pub(super) fn entrance(&self, priority: Arc<Priority>) -> Entrance {
        Entrance {
            gate: self.clone(),
            priority,
            is_boosted: false,
            waiting: None,
        }
    }

    /// Passes the gate before every poll of `work`.
    pub(super) async fn run<F: Future>(&self, work: F) -> F::Output {
        let (mut work, mut entrance) = (pin!(work), self.entrance(Arc::default()));
        poll_fn(|context| {
            let _permit = ready!(entrance.poll_enter(context));
            work.as_mut().poll(context)
        })
        .await
    }
}

impl Entrance {
    /// Ready when the task may take one turn, for which it keeps the permit.
    pub(super) fn poll_enter(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<OwnedSemaphorePermit>> {
        let is_boosted = self.priority.is_boosted(context.waker());
        if is_boosted && !self.is_boosted {
            self.waiting = None;
        }
        let waiting = self.waiting.get_or_insert_with(|| {
            self.is_boosted = is_boosted;
            let permits = Arc::clone(match is_boosted {
                true => &self.gate.boosted,
                false => &self.gate.ordinary,
            });
            Box::pin(async move {
                let permit = permits.acquire_owned().await.ok();
                // The task holds the permit while it goes round the run queue. Otherwise, on
                // one thread, no task would ever find the permits taken.
                tokio::task::yield_now().await;
                permit
            })
        });
        let permit = ready!(waiting.as_mut().poll(context));
        self.waiting = None;
        Poll::Ready(permit)
    }
}

impl fmt::Debug for Entrance {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.gate.fmt(formatter)
    }
}

/// Runs one turn of a connection. Also returns whether any of its streams was put off.
pub(super) fn with_slice<T>(turn: impl FnOnce() -> T) -> (T, bool) {
    TURN.set(Some((Instant::now() + SLICE, false)));
    let result = turn();
    (result, TURN.take().is_some_and(|(_, is_over)| is_over))
}

impl Future for Sliced {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match TURN.get() {
            Some((end, _)) if Instant::now() >= end => {
                TURN.set(Some((end, true)));
                context.waker().wake_by_ref();
                Poll::Pending
            }
            _ => {
                self.backlog = None;
                self.stream.as_mut().poll(context)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Waker;

    use futures_util::FutureExt as _;

    use super::*;
    use quoin_base::{budget::Client, connection::Connections};

    #[tokio::test]
    async fn a_light_task_waits_for_a_few_bulk_turns_however_many_are_ready() {
        let (gate, turns) = (BulkGate::new(1), Arc::new(AtomicUsize::new(0)));
        for _ in 0..1000 {
            let (gate, turns) = (gate.clone(), Arc::clone(&turns));
            let busy = poll_fn(move |context| {
                turns.fetch_add(1, Ordering::Relaxed);
                context.waker().wake_by_ref();
                Poll::<()>::Pending
            });
            tokio::spawn(async move { gate.run(busy).await });
        }
        let light = async move {
            let mut before = 0;
            while before < 5000 {
                tokio::task::yield_now().await;
                let now = turns.load(Ordering::Relaxed);
                assert!(now - before <= 2 * BULK_TURNS_PER_THREAD, "{before} {now}");
                before = now;
            }
        };
        tokio::spawn(light).await.unwrap();
    }

    #[tokio::test]
    async fn a_boost_takes_a_waiting_connection_past_the_others() {
        let (gate, connections) = (BulkGate::new(1), Connections::default());
        let open = connections.open(None);
        let turns = u32::try_from(BULK_TURNS_PER_THREAD).unwrap();
        let _others = gate.ordinary.try_acquire_many(turns).unwrap();
        let mut entrance = gate.entrance(Arc::clone(&open.priority));
        let entered = tokio::spawn(poll_fn(move |context| entrance.poll_enter(context)));
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert!(!entered.is_finished());
        let (user, connection) = (0, open.id);
        let boost = connections.boost(Client { user, connection });
        assert!(entered.await.unwrap().is_some());
        drop(boost);
        assert!(!open.priority.is_boosted(Waker::noop()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_put_off_when_the_time_of_the_turn_is_over() {
        let run = || Backlog::default().add(Box::pin(async {})).now_or_never();
        assert_eq!(with_slice(run), (Some(()), false));
        let late = || {
            let _ = tokio::time::advance(SLICE).now_or_never();
            run()
        };
        assert_eq!(with_slice(late), (None, true));
    }
}
