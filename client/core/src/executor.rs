//! Runs all futures of one connection in one task.
//!
//! hyper spawns one for the socket and one for each call. As tasks they would run on several
//! threads, and spend their time on waking each other and on the one lock of the connection.

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;

/// The queue has at most two futures for each call that a caller has begun.
#[derive(Clone)]
pub(crate) struct OneTask(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

impl OneTask {
    /// The task ends when all clones are dropped and all futures have ended.
    pub(crate) fn spawn() -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut running = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    Some(future) = queue.recv() => running.push(future),
                    Some(()) = running.next() => {}
                    else => break,
                }
            }
        });
        Self(sender)
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for OneTask {
    fn execute(&self, future: F) {
        // It fails only after the runtime has ended, and hyper then fails the call.
        let _ = self.0.send(Box::pin(future));
    }
}
