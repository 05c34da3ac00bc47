//! Runs all futures of one connection in one task, and sends what they have written in one piece.
//!
//! hyper spawns one future for the socket and one for each call. As tasks they would run on several
//! threads, and spend their time on waking each other and on the one lock of the connection. And h2
//! flushes after most frames, which would be up to three system calls and packets for one call.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::unconstrained;

use crate::preface::Transport;

/// Bytes that wait for the socket, beside those that are being written.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// The futures may wake each other this often before their bytes are sent and other tasks run.
const ROUNDS_MAX: usize = 8;

/// The queue has at most two futures for each call that a caller has begun.
#[derive(Clone)]
pub(crate) struct OneTask(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

impl OneTask {
    /// Also returns the stream that the futures use in place of `socket`. The task ends when all
    /// clones are dropped and all futures have ended.
    pub(crate) fn spawn(socket: impl Transport + 'static) -> (Self, impl Transport + 'static) {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let futures = async move {
            let mut running = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    Some(future) = queue.recv() => running.push(future),
                    Some(()) = running.next() => {}
                    else => break,
                }
            }
        };
        let (reader, writer) = tokio::io::split(socket);
        let (inlet, outlet) = tokio::io::duplex(PIECE_BYTES_MAX);
        // Busy futures use up the task's budget, which must not hold their bytes back.
        tokio::spawn(drive(futures, unconstrained(send(outlet, writer))));
        (Self(sender), tokio::io::join(reader, inlet))
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for OneTask {
    fn execute(&self, future: F) {
        // It fails only after the runtime has ended, and hyper then fails the call.
        let _ = self.0.send(Box::pin(future));
    }
}

/// h2 learns of a failure from its next read of the socket, or from the closed pipe.
async fn send(mut pipe: DuplexStream, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut piece = Vec::with_capacity(PIECE_BYTES_MAX);
    while pipe.read_buf(&mut piece).await? > 0 {
        socket.write_all(&piece).await?;
        socket.flush().await?;
        piece.clear();
    }
    socket.shutdown().await
}

/// Polls `futures` until they rest, and `sending` after that. Ends with the former.
async fn drive(futures: impl Future<Output = ()>, sending: impl Future) {
    let (mut futures, mut sending) = (pin!(futures), pin!(sending.fuse()));
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    poll_fn(|task| {
        wakes.task.take();
        let (mut context, mut ended) = (Context::from_waker(&waker), Poll::Pending);
        for _ in 0..ROUNDS_MAX {
            wakes.is_woken.swap(false, Ordering::SeqCst);
            ended = futures.as_mut().poll(&mut context);
            if ended.is_ready() || !wakes.is_woken.load(Ordering::SeqCst) {
                break;
            }
        }
        let _ = sending.as_mut().poll(&mut context);
        wakes.task.register(task.waker());
        if wakes.is_woken.load(Ordering::SeqCst) {
            wakes.task.wake();
        }
        ended
    })
    .await;
}

/// Keeps the wakes during a poll from tokio, which would rouse another thread for each.
#[derive(Default)]
struct Wakes {
    is_woken: AtomicBool,
    /// Empty during a poll.
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;

    use super::*;

    #[tokio::test]
    async fn all_bytes_reach_a_slow_reader_in_order_and_the_socket_closes() {
        let (socket, mut server) = tokio::io::duplex(1000);
        let (executor, mut stream) = OneTask::spawn(socket);
        let sent = Vec::from_iter((0..251).cycle().take(5 * PIECE_BYTES_MAX));
        let (mut received, bytes) = (vec![0; sent.len()], sent.clone());
        executor.execute(async move { stream.write_all(&bytes).await.unwrap() });
        server.read_exact(&mut received).await.unwrap();
        assert_eq!(received, sent);
        drop(executor);
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn futures_that_wake_each_other_rest_before_anything_is_sent() {
        for (wakes_count, sends_count) in [(ROUNDS_MAX - 1, 1), (ROUNDS_MAX, 2)] {
            let (mut wakes, mut sends) = (0..wakes_count, 0);
            let futures = poll_fn(|context| match wakes.next() {
                Some(_) => {
                    context.waker().wake_by_ref();
                    Poll::Pending
                }
                None => Poll::Ready(()),
            });
            let sending = poll_fn(|_| {
                sends += 1;
                Poll::<()>::Pending
            });
            drive(futures, sending).await;
            assert_eq!(sends, sends_count);
        }
    }
}
