//! How many entries, or rounds of reads, may be under way at once.
//!
//! A fixed number suits a fast link: what arrives meanwhile shares the next batch. On a long link
//! or a slow disk it would make callers wait for the trip before theirs. So the window grows with
//! the measured delay, and the further batches are paced, so that they spread over a trip.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

/// Returns what a commit takes without queueing: a round trip and a sync.
pub type DelayFn = Arc<dyn Fn() -> Duration + Send + Sync>;

pub(super) struct Window {
    delay: DelayFn,
    /// When the last batch began, and how many requests it had.
    last: (Instant, usize),
}

impl Window {
    pub(super) fn new(delay: DelayFn) -> Self {
        let last = (Instant::now(), 0);
        Self { delay, last }
    }

    pub(super) fn note_batch(&mut self, requests_count: usize) {
        self.last = (Instant::now(), requests_count);
    }

    /// Resolves when a batch may begin beside `in_flight` others, of which `fixed` are always
    /// allowed. Stays pending if one of them must end first. Cancel safe.
    pub(super) async fn open(&self, in_flight: usize, fixed: usize) {
        let Some(further) = in_flight.checked_sub(fixed) else {
            return;
        };
        let delay = (self.delay)();
        let per_trip = delay.as_millis().min(BATCHES_PER_TRIP.into());
        if further as u128 >= per_trip * TRIPS_MAX {
            return std::future::pending().await;
        }
        let (began, count) = self.last;
        let by_load = GAP_PER_REQUEST * u32::try_from(count).unwrap_or(u32::MAX);
        let due = began + by_load.min(LOAD_GAP_MAX).max(delay / BATCHES_PER_TRIP);
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
    }
}

/// Pacing adds about this part of a trip to a request.
const BATCHES_PER_TRIP: u32 = 32;
/// A forwarded entry keeps its place until the leader's answer, two trips; one more is slack.
const TRIPS_MAX: u128 = 3;
/// Above 5,000 requests a second the gaps grow, because then the CPU per batch matters more.
const GAP_PER_REQUEST: Duration = Duration::from_micros(200);
const LOAD_GAP_MAX: Duration = Duration::from_millis(8);

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds until a batch may follow one of `count` requests.
    async fn gap(delay_micros: u64, in_flight: usize, count: usize) -> Option<u128> {
        let mut window = Window::new(Arc::new(move || Duration::from_micros(delay_micros)));
        window.note_batch(count);
        let open = tokio::time::timeout(Duration::from_secs(9), window.open(in_flight, 4));
        open.await.ok()?;
        Some(window.last.0.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_delay_opens_further_places_and_those_are_paced_and_bounded() {
        assert_eq!(gap(300, 3, 500).await, Some(0));
        assert_eq!(gap(300, 4, 1).await, None);
        assert_eq!(gap(64_000, 99, 1).await, Some(2));
        assert_eq!(gap(64_000, 4, 500).await, Some(8));
        assert_eq!(gap(640_000, 100, 1).await, None);
    }
}
