//! Tracks when a request last moved a byte, so that a slow one is not taken for a stalled one.
//!
//! `object_store` passes no context with a part, so the transport finds this in its task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::failure::{Failure, Kind};

tokio::task_local! {
    static CURRENT: Activity;
}

/// Clones share the time, and the name of the peer that is waited for.
#[derive(Clone)]
pub(super) struct Activity(Arc<Mutex<(Instant, String)>>);

impl Activity {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new((Instant::now(), "S3".to_owned()))))
    }

    pub(super) fn current() -> Self {
        CURRENT
            .try_with(Self::clone)
            .unwrap_or_else(|_| Self::new())
    }

    /// Makes this the current one of `request`.
    pub(super) async fn observe<F: Future>(self, request: F) -> F::Output {
        CURRENT.scope(self, request).await
    }

    pub(super) fn wait_for(&self, peer: &str) {
        *self.0.lock() = (Instant::now(), peer.to_owned());
    }

    pub(super) fn note_progress(&self) {
        self.0.lock().0 = Instant::now();
    }

    pub(super) fn check(&self, timeout: Duration) -> Result<(), Failure> {
        let (moved, peer) = &*self.0.lock();
        if moved.elapsed() < timeout {
            return Ok(());
        }
        let text = format!("{peer} has not answered for {timeout:.0?}; check the network");
        Err(Failure::new(Kind::Stalled, text))
    }
}
