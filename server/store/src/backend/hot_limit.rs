//! The bound on records that are in memory alone, because no checkpoint has them yet.
//!
//! Above it this member's own proposals wait. A quarter above it apply waits too, which bounds
//! what other members' proposals add. The margin lets the entries through that were under way, so
//! that reads go on while a member only holds back its own clients.

use std::sync::atomic::Ordering;

use super::error::Error;
use super::handle::Backend;

impl Backend {
    /// Whether records waiting for a checkpoint exceed `hot_bytes_max`.
    pub fn over_hot_limit(&self) -> bool {
        let shared = self.shared();
        shared.unwritten_bytes.load(Ordering::Acquire) > shared.config.hot_bytes_max
    }

    /// Whether they exceed it by so much that apply must wait for
    /// [`Self::wait_below_hot_limit`].
    pub fn over_apply_limit(&self) -> bool {
        let shared = self.shared();
        let bytes_max = shared.config.hot_bytes_max;
        shared.unwritten_bytes.load(Ordering::Acquire) > bytes_max.saturating_add(bytes_max / 4)
    }

    /// Waits until records waiting for a checkpoint are within `hot_bytes_max`.
    /// Cancel-safe.
    ///
    /// # Errors
    ///
    /// The checkpoint thread failed or was closed, so that they never will be.
    pub async fn wait_below_hot_limit(&self) -> Result<(), Error> {
        let shared = self.shared();
        loop {
            let changed = shared.below_hot_limit.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if !self.over_hot_limit() {
                return Ok(());
            }
            shared.running()?;
            changed.await;
        }
    }
}
