//! Runs S3 requests on one thread of their own, and repeats them, for callers that block.
//!
//! The first request starts the thread, which inherits that caller's priority. The runtime is
//! created and dropped on that thread, so a caller may itself be inside another runtime.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, sync::Arc, thread};

use futures_util::future::BoxFuture;
use object_store::aws::AmazonS3;
use parking_lot::Mutex;
use quoin_base::contained;
use tokio::runtime::{Builder, Handle};
use tokio::{sync::oneshot, task::JoinHandle};

use super::failure::{Failure, Kind};
use super::retry::{Limits, Retries, Stage};
use super::{activity::Activity, keys::Keys, refusal};
use crate::storage::waiting;

/// How often a waiting caller asks its supervisor.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// For name lookups and the files of credentials, which may hang.
const BLOCKING_THREADS_MAX: usize = 4;

pub(super) struct Driver {
    client: AmazonS3,
    keys: Arc<Keys>,
    pub(super) limits: Limits,
    /// Whether a request has succeeded since the server was last given up.
    is_proven: AtomicBool,
    /// The runtime, and the sender whose drop ends it.
    running: Mutex<Option<(Handle, oneshot::Sender<()>)>>,
}

impl Driver {
    pub(super) fn new(client: AmazonS3, keys: Arc<Keys>, limits: Limits) -> Self {
        Self {
            client,
            keys,
            limits,
            is_proven: false.into(),
            running: Mutex::default(),
        }
    }

    /// The stage of a request that continues no transfer.
    pub(super) fn stage(&self) -> Stage {
        match self.is_proven.load(Relaxed) {
            true => Stage::Proven,
            false => Stage::Unproven,
        }
    }

    /// A small request, with retries. Each attempt gets a copy of `input`.
    pub(super) fn call<I: Clone, T, F>(
        &self,
        input: &I,
        request: impl Fn(AmazonS3, I) -> F,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        self.retry(self.stage(), self.limits.stall, |timeout| {
            self.attempt(timeout, |s3| request(s3, input.clone()))
        })
    }

    /// Repeats `attempt`, which must be idempotent, and passes it a timeout of `timeout` or more.
    pub(super) fn retry<T>(
        &self,
        stage: Stage,
        timeout: Duration,
        mut attempt: impl FnMut(Duration) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut retries = Retries::new(self.limits, stage);
        loop {
            let failure = match attempt(timeout * retries.timeout_factor) {
                Err(failure) if failure.kind != Kind::NoKey => failure,
                answer => {
                    self.is_proven.store(true, Relaxed);
                    return answer;
                }
            };
            if failure.kind == Kind::Credentials && !self.keys.renew() {
                return Err(failure);
            }
            let Some(retry) = retries.after(&failure, Instant::now()) else {
                if matches!(
                    failure.kind,
                    Kind::Unreachable | Kind::Stalled | Kind::Credentials
                ) {
                    self.is_proven.store(false, Relaxed);
                }
                return Err(failure);
            };
            if let Some(left) = retry.warning {
                waiting::warn(&failure.text, left.as_secs());
            }
            pause(retry.pause)?;
        }
    }

    /// Waits for `request`, and cancels it when it has moved no byte for `timeout`.
    pub(super) fn attempt<T, F>(
        &self,
        timeout: Duration,
        request: impl FnOnce(AmazonS3) -> F,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let (activity, (result_tx, result_rx)) = (Activity::new(), mpsc::sync_channel(1));
        let request = activity.clone().observe(request(self.client.clone()));
        let task = self.spawn(Box::pin(async move { drop(result_tx.send(request.await)) }));
        let task = task.map_err(as_final)?;
        loop {
            match result_rx.recv_timeout(CHECK_INTERVAL) {
                Ok(result) => return result.map_err(|error| refusal::describe(&error)),
                Err(RecvTimeoutError::Timeout) => {
                    let verdict = waiting::check()
                        .map_err(as_final)
                        .and(activity.check(timeout));
                    verdict.inspect_err(|_| task.abort())?;
                }
                Err(RecvTimeoutError::Disconnected) => {
                    let text = "the S3 client failed on an invalid answer";
                    return Err(Failure::new(Kind::Final, text));
                }
            }
        }
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> io::Result<JoinHandle<()>> {
        let mut running = self.running.lock();
        let started = running.take().map_or_else(start, Ok)?;
        Ok(running.insert(started).0.spawn(task))
    }
}

fn pause(mut left: Duration) -> Result<(), Failure> {
    loop {
        waiting::check().map_err(as_final)?;
        if left.is_zero() {
            return Ok(());
        }
        thread::sleep(left.min(CHECK_INTERVAL));
        left = left.saturating_sub(CHECK_INTERVAL);
    }
}

fn as_final(error: io::Error) -> Failure {
    Failure::new(Kind::Final, error.to_string())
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
