//! Tells a call that waits behind a stream's data from a call to a silent member.
//!
//! A buffering proxy on a slow link takes a stream's whole flow-control window at once. Every later
//! reply on that connection waits behind it. If those calls timed out, they would end the session,
//! and the next session would ask for the same data again.

use std::{pin::Pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// A stream's heartbeats are shorter, and the messages of a snapshot have twice this.
const BULK_BYTES_MIN: usize = 16 << 10;
/// Data that arrives this soon after a call may have left a member that has stopped since.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(1);
/// A feed's message of 512 KiB takes this long at 0.3 Mbit/s.
const GAP_MAX: Duration = Duration::from_secs(15);
/// A stream's window of 8 MiB takes about this long at that rate.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// When a stream of one connection has last delivered bulk data. Clones share that time.
#[derive(Clone, Debug, Default)]
pub(super) struct Congestion(Arc<Mutex<Option<Instant>>>);

impl Congestion {
    pub(super) fn note_message(&self, bytes: usize) {
        if bytes >= BULK_BYTES_MIN {
            *self.0.lock() = Some(Instant::now());
        }
    }

    /// Waits for `call` for `limit`, and longer while bulk data arrives ahead of its reply.
    pub(super) async fn wait<T>(
        &self,
        limit: Duration,
        mut call: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let began = Instant::now();
        let mut due = began + limit;
        loop {
            if let Ok(reply) = timeout_at(due, call.as_mut()).await {
                return Some(reply);
            }
            let arrived = self.0.lock().filter(|at| *at > began + IN_FLIGHT_MAX)?;
            due = Some((arrived + GAP_MAX).min(began + WAIT_MAX)).filter(|it| *it > due)?;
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
        for (bytes, pause_millis, count, waited_seconds) in [
            (BULK_BYTES_MIN - 1, 2000, 1000, 5),
            (BULK_BYTES_MIN, 500, 1, 5),
            (BULK_BYTES_MIN, 2000, 10, 35),
            (BULK_BYTES_MIN, 2000, 1000, 240),
        ] {
            let (congestion, began) = (Congestion::default(), Instant::now());
            let call = pin!(async {
                for _ in 0..count {
                    sleep(Duration::from_millis(pause_millis)).await;
                    congestion.note_message(bytes);
                }
                pending::<()>().await;
            });
            assert_eq!(congestion.wait(Duration::from_secs(5), call).await, None);
            assert_eq!(began.elapsed().as_secs(), waited_seconds);
        }
    }
}
