//! Limits how long a slow reader may hold up a compaction.
//!
//! A reply that is read as the client takes it holds an `mvcc::HistoryPin`, and history piles up
//! behind that pin. Nobody knows how much of the new data a compaction would remove, so all growth
//! of the store during the wait counts. A reader beside few writes therefore keeps its pin for as
//! long as it makes progress. The archive's history hold has the same limit.

use std::time::Duration;

use quoin_base::blocking;
use quoin_store::{backend::Backend, mvcc::Store};
use tokio::time::{Instant, sleep, timeout};

use super::{CompactionWatch, HoldPressure};
use crate::alarm::Alarms;

/// What the limit is derived from.
#[derive(Debug, Clone)]
pub struct PinLimit {
    /// Reports the space that pins keep.
    pub backend: Backend,
    /// The active alarms.
    pub alarms: Alarms,
    /// `None` without a quota.
    pub quota_bytes: Option<u64>,
    /// `--memory-limit`.
    pub memory_bytes: u64,
}

impl PinLimit {
    /// Waits until no reader holds up the compaction, and revokes pins that exceed the limit.
    pub(super) async fn wait_for_readers(&self, store: &Store, watch: &CompactionWatch) {
        // The leader of the move limits that hold, and no reader is to blame for its growth.
        while store.is_compaction_held_for_rollback() {
            sleep(CHECK_INTERVAL).await;
        }
        let (began, before) = (Instant::now(), self.backend.sizes());
        let report = |is_over| {
            watch.set_hold_pressure(match (store.is_compaction_held(), is_over) {
                (false, _) => HoldPressure::None,
                (true, false) => HoldPressure::Waiting,
                (true, true) => HoldPressure::OverLimit,
            })
        };
        report(false);
        let is_released = async || timeout(CHECK_INTERVAL, store.views_gone()).await.is_ok();
        if is_released().await {
            return;
        }
        let backend = self.backend.clone();
        let free = blocking::spawn(move || backend.available_bytes()).await;
        let free_bytes = free.ok().and_then(Result::ok).unwrap_or(u64::MAX);
        let room_bytes = (self.quota_bytes.unwrap_or(u64::MAX))
            .saturating_sub(self.backend.charged_bytes())
            .min(free_bytes);
        let growth_bytes_max = (room_bytes / ROOM_DIVISOR).min(self.memory_bytes / MEMORY_DIVISOR);
        loop {
            let in_use_bytes = self.backend.sizes().in_use_bytes;
            let growth_bytes = in_use_bytes.saturating_sub(before.in_use_bytes);
            let is_needed = watch.is_awaited() || self.alarms.no_space();
            let is_late = is_needed && began.elapsed() >= GRACE;
            let is_over = growth_bytes > growth_bytes_max || is_late;
            report(growth_bytes > growth_bytes_max.max(HOLD_GROWTH_BYTES_MIN) || is_late);
            if is_over && store.revoke_pins() {
                tracing::warn!(
                    waited = ?began.elapsed(),
                    growth_bytes,
                    growth_bytes_max,
                    "ended replies to slow clients that held up a compaction"
                );
            }
            // Views are not revoked: they end at the speed of the disk, not of a client.
            if is_released().await {
                return;
            }
        }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long pins may delay a physical compaction, or one under the NOSPACE alarm. Below the 5 s
/// that the command-line clients wait.
const GRACE: Duration = Duration::from_secs(3);
/// A quarter, because the next compaction may wait for another reader while the space of this one
/// is not free yet.
const ROOM_DIVISOR: u64 = 4;
/// The index takes about as many bytes for a revision as the smallest record does.
const MEMORY_DIVISOR: u64 = 8;

/// At the quota there is no room left, but a time mark must not cost the archive a gap.
const HOLD_GROWTH_BYTES_MIN: u64 = 64 << 10;
