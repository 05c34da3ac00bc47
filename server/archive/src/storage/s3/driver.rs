//! Runs S3 requests on one thread of their own, for callers that block.
//!
//! The first request starts the thread, which inherits that caller's priority. The runtime is
//! created and dropped on that thread, so a caller may itself be inside another runtime.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::{io, thread, time::Duration};

use futures_util::future::BoxFuture;
use object_store::aws::AmazonS3;
use parking_lot::Mutex;
use quoin_base::contained;
use tokio::runtime::{Builder, Handle};
use tokio::{sync::oneshot, task::JoinHandle};

use super::failure;

/// For a small request with its retries, and for the next bytes of a download.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// For name lookups and the files of credentials, which may hang.
const BLOCKING_THREADS_MAX: usize = 4;

pub(super) struct Driver {
    client: AmazonS3,
    /// The runtime, and the sender whose drop ends it.
    running: Mutex<Option<(Handle, oneshot::Sender<()>)>>,
}

impl Driver {
    pub(super) fn new(client: AmazonS3) -> Self {
        let running = Mutex::default();
        Self { client, running }
    }

    /// Waits for `request`, and cancels it after `timeout`.
    pub(super) fn call<T, F>(
        &self,
        timeout: Duration,
        request: impl FnOnce(AmazonS3) -> F,
    ) -> io::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let (result_tx, result_rx) = mpsc::sync_channel(1);
        let request = request(self.client.clone());
        let task = self.spawn(Box::pin(async move { drop(result_tx.send(request.await)) }))?;
        match result_rx.recv_timeout(timeout) {
            Ok(result) => result.map_err(|error| failure::describe(&error)),
            Err(RecvTimeoutError::Timeout) => {
                task.abort();
                let text = format!("S3 has not answered for {timeout:?}; check the network");
                Err(io::Error::new(io::ErrorKind::TimedOut, text))
            }
            Err(RecvTimeoutError::Disconnected) => Err(io::Error::other(
                "the S3 client failed on an invalid answer",
            )),
        }
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> io::Result<JoinHandle<()>> {
        let mut running = self.running.lock();
        let started = running.take().map_or_else(start, Ok)?;
        Ok(running.insert(started).0.spawn(task))
    }
}

fn start() -> io::Result<(Handle, oneshot::Sender<()>)> {
    let (handle_tx, handle_rx) = mpsc::sync_channel(1);
    let (stop_tx, stop_rx) = oneshot::channel();
    thread::Builder::new()
        .name("archive-s3".into())
        .spawn(move || {
            let mut builder = Builder::new_current_thread();
            builder.max_blocking_threads(BLOCKING_THREADS_MAX);
            match builder.enable_all().build() {
                Ok(runtime) => {
                    let _ = handle_tx.send(Ok(runtime.handle().clone()));
                    // `object_store` panics if a deletion's answer names an unknown key. That
                    // must end the request's task, and not the member.
                    let _ = contained::run(|| runtime.block_on(stop_rx));
                }
                Err(error) => drop(handle_tx.send(Err(error))),
            }
        })?;
    Ok((handle_rx.recv().map_err(io::Error::other)??, stop_tx))
}
