//! Runs the streams of one HTTP/2 connection in the connection's own task.
//!
//! A stream that is a task of its own wakes the connection once per reply, and
//! the connection then writes that reply alone: one system call each. In one
//! task, all requests that arrived together are answered before the connection
//! looks at its socket again, and so are all replies that one committed entry
//! or one read-index round sets free; they leave in one write.
//!
//! The price is that streams of one connection never run in parallel. What
//! takes long must therefore yield (`tokio::task::yield_now`) now and then.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::stream::{FuturesUnordered, Stream};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;

use super::{
    cork::Cork,
    intake::{BULK_TURN_BYTES_MAX, LIGHT_TURN_BYTES_MAX, Pace},
    schedule::{Backlog, Entrance, Sliced, with_slice},
    turn::Turn,
};

type StreamFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Takes the streams that hyper opens. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct StreamQueue {
    /// Opened since the connection was last polled. Held for a push or a take.
    opened: Arc<Mutex<Vec<StreamFuture>>>,
}

impl<F> hyper::rt::Executor<F> for StreamQueue
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, stream: F) {
        self.opened.lock().push(Box::pin(stream));
    }
}

/// A connection together with its streams: ends with the connection, and
/// drops the streams that are left then.
pub(super) struct WithStreams<C, T> {
    members: Members<C, T>,
    turn: Turn,
    pace: Pace,
    entrance: Entrance,
    /// The next turn passes the bulk gate.
    is_bulk: bool,
    /// The last turn ran out of time. One such turn may only mean that the thread was preempted.
    was_late: bool,
}

struct Members<C, T> {
    connection: C,
    cork: Cork<T>,
    queue: StreamQueue,
    streams: FuturesUnordered<Sliced>,
    backlog: Backlog,
}

impl<C, T> WithStreams<C, T> {
    /// `connection` opens its streams through `queue`, writes behind `cork`
    /// and reads at `pace`; its bulk turns pass `entrance`.
    pub(super) fn new(
        connection: C,
        cork: Cork<T>,
        queue: StreamQueue,
        pace: Pace,
        entrance: Entrance,
    ) -> Self {
        let members = Members {
            connection,
            cork,
            queue,
            streams: FuturesUnordered::new(),
            backlog: Backlog::default(),
        };
        Self {
            members,
            turn: Turn::new(),
            pace,
            entrance,
            is_bulk: false,
            was_late: false,
        }
    }

    /// The connection itself.
    pub(super) fn connection(&mut self) -> &mut C {
        &mut self.members.connection
    }
}

impl<C, T> Members<C, T>
where
    C: Future + Unpin,
    T: AsyncWrite + Unpin,
{
    /// Runs the connection and every stream that can go on, until none of
    /// them has ended: those that did left something to write.
    fn poll_round(&mut self, context: &mut Context<'_>) -> Poll<C::Output> {
        loop {
            let connection = Pin::new(&mut self.connection).poll(context);
            // Also when the connection has ended: each stream holds the queue, and left in
            // there it would keep itself for ever.
            self.streams.extend(
                self.queue
                    .opened
                    .lock()
                    .drain(..)
                    .map(|it| self.backlog.add(it)),
            );
            if connection.is_ready() {
                return connection;
            }
            let mut ended = false;
            while let Poll::Ready(Some(())) = Pin::new(&mut self.streams).poll_next(context) {
                ended = true;
            }
            // A stream that dropped its request early has queued the task that discards the rest.
            if !ended && self.queue.opened.lock().is_empty() {
                return Poll::Pending;
            }
        }
    }

    /// Writes what the rounds have left.
    fn uncork(&mut self, context: &mut Context<'_>) {
        if self.cork.uncork(context) {
            // The connection is told at its next call, and ends.
            context.waker().wake_by_ref();
        }
    }
}

impl<C, T> Future for WithStreams<C, T>
where
    C: Future + Unpin,
    T: AsyncWrite + Unpin,
{
    type Output = C::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<C::Output> {
        let Self {
            members,
            turn,
            pace,
            entrance,
            is_bulk,
            was_late,
        } = &mut *self;
        let _permit = match *is_bulk {
            true => ready!(entrance.poll_enter(context)),
            false => None,
        };
        pace.begin_turn(match (members.backlog.is_empty(), *is_bulk) {
            (false, _) => 0,
            (true, false) => LIGHT_TURN_BYTES_MAX,
            (true, true) => BULK_TURN_BYTES_MAX,
        });
        let (polled, is_late) =
            with_slice(|| turn.run(context, members, Members::poll_round, Members::uncork));
        *is_bulk = pace.was_bulk() || (is_late && *was_late);
        *was_late = is_late;
        if polled.is_pending() && pace.end_turn() {
            // Unlike a plain wake, this lets the runtime poll its other sockets and timers first.
            let _ = pin!(tokio::task::yield_now()).poll(context);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::RefCell,
        future::{pending, poll_fn, ready},
        rc::Rc,
    };

    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;

    use super::*;
    use crate::listener::{cork::cork, schedule::BulkGate};

    fn entrance() -> Entrance {
        BulkGate::new(1).entrance(Arc::default())
    }

    /// A connection that opens `streams` at once and notes each poll.
    fn connection(
        queue: StreamQueue,
        mut streams: Vec<StreamFuture>,
        polls: Rc<RefCell<u32>>,
    ) -> impl Future<Output = ()> + Unpin {
        poll_fn(move |_context| {
            *polls.borrow_mut() += 1;
            for stream in streams.drain(..) {
                queue.execute(stream);
            }
            Poll::Pending
        })
    }

    #[tokio::test(start_paused = true)]
    async fn streams_that_end_together_cost_one_look_at_the_connection() {
        let (queue, polls) = (StreamQueue::default(), Rc::default());
        let streams = (0..50)
            .map(|_| Box::pin(async {}) as StreamFuture)
            .collect();
        let connection = connection(queue.clone(), streams, Rc::clone(&polls));
        let mut both = WithStreams::new(
            connection,
            cork(tokio::io::empty()).1,
            queue,
            Pace::default(),
            entrance(),
        );
        poll_fn(|context| {
            assert!(Pin::new(&mut both).poll(context).is_pending());
            Poll::Ready(())
        })
        .await;
        assert_eq!(*polls.borrow(), 2, "one to open them, one to write");
    }

    #[tokio::test]
    async fn streams_are_dropped_with_their_connection() {
        let queue = StreamQueue::default();
        let (alive, dropped) = oneshot::channel::<()>();
        queue.execute(async move {
            let _alive = alive;
            pending::<()>().await;
        });
        let (close, closed) = oneshot::channel::<()>();
        let cork = cork(tokio::io::empty()).1;
        let both = WithStreams::new(closed, cork, queue, Pace::default(), entrance());
        let close = async { close.send(()).unwrap() };
        let (ended, ()) = tokio::join!(both, close);
        ended.unwrap();
        dropped.await.unwrap_err();
    }

    #[tokio::test]
    async fn a_stream_that_opens_while_its_connection_ends_is_dropped_too() {
        let queue = StreamQueue::default();
        let (alive, mut dropped) = oneshot::channel::<()>();
        // As hyper's streams do.
        let held = (alive, queue.clone());
        queue.execute(async move {
            let _held = held;
            pending::<()>().await;
        });
        WithStreams::new(
            ready(()),
            cork(tokio::io::empty()).1,
            queue,
            Pace::default(),
            entrance(),
        )
        .await;
        let left = dropped.try_recv();
        assert_eq!(left, Err(oneshot::error::TryRecvError::Closed));
    }
}
