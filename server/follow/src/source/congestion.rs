//! Tells a wait behind a stream's data from a wait for a silent member.
//!
//! A buffering proxy on a slow link takes a stream's whole flow-control window at once. Every later
//! reply on that connection waits behind it, and one message can take a minute. If those waits
//! timed out, they would end the session, and the next session would ask for the same data again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::{pin::Pin, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

/// More than the heartbeats of a stream bring within any limit.
const BULK_BYTES_MIN: u64 = 32 << 10;
/// Data that arrives this early in a wait may have left a member that has stopped since.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(1);
/// A stream's window of 8 MiB takes about this long at 0.3 Mbit/s.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// The bytes that the streams of one connection have received. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Congestion(Arc<AtomicU64>);

impl Congestion {
    /// The transport reports bytes as they arrive, before their message is complete.
    pub fn note_received(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Waits for `work` for `limit`, and again for as long as bulk data arrives meanwhile.
    pub(crate) async fn wait<T>(
        &self,
        limit: Duration,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let (began, early) = (Instant::now(), IN_FLIGHT_MAX.min(limit));
        loop {
            if let Ok(done) = timeout(early, work.as_mut()).await {
                return Some(done);
            }
            let before = self.0.load(Ordering::Relaxed);
            if let Ok(done) = timeout(limit - early, work.as_mut()).await {
                return Some(done);
            }
            let bytes = self.0.load(Ordering::Relaxed) - before;
            if bytes < BULK_BYTES_MIN || began.elapsed() >= WAIT_MAX {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_only_while_bulk_data_arrives() {
        for (bytes, count, waited_seconds) in [
            (100, 1000, 5),
            (1 << 20, 1, 5),
            (16 << 10, 20, 20),
            (16 << 10, 1000, 240),
        ] {
            let (congestion, began) = (Congestion::default(), Instant::now());
            let call = pin!(async {
                for _ in 0..count {
                    sleep(Duration::from_millis(700)).await;
                    congestion.note_received(bytes);
                }
                pending::<()>().await;
            });
            assert_eq!(congestion.wait(Duration::from_secs(5), call).await, None);
            assert_eq!(began.elapsed().as_secs(), waited_seconds);
        }
    }
}
