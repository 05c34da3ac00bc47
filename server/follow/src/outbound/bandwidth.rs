//! Keeps the replay from filling a slow link. Lease renewals queue behind its bytes, and a lease
//! that runs out in an unfenced etcd ends the rollback.

use std::time::Duration;

use tokio::time::Instant;

use super::backlog::Revision;
use crate::error::Result;
use crate::member::Local;
use crate::source::{Connection, path};

/// The time for which one batch may occupy the link. etcd's shortest lease leaves 1.3 s.
const QUEUE_MAX: Duration = Duration::from_millis(300);
const WINDOW_BYTES_MIN: usize = 4 << 10;
/// All copies of the largest batch.
const WINDOW_BYTES_MAX: usize = 512 << 10;

/// The largest request that times the link. Less than this in all is not worth a measurement.
pub(super) const PROBE_BYTES_MAX: usize = 64 << 10;
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// The bytes that the copies of one batch may have together, like a congestion window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SendWindow(usize);

impl SendWindow {
    pub(super) const FIRST: Self = Self(2 * WINDOW_BYTES_MIN);

    /// The window for a link on which a byte takes so long.
    pub(super) fn of(byte_seconds: f64) -> Self {
        let bytes = (QUEUE_MAX.as_secs_f64() / byte_seconds) as usize;
        Self(bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX))
    }

    /// Takes a batch that was answered `delay` later than a small call.
    pub(super) fn adapt(&mut self, sent_bytes: usize, delay: Duration) {
        let fitting = Self::of(delay.as_secs_f64() / sent_bytes as f64).0;
        self.0 = match delay > QUEUE_MAX {
            true => self.0.min(fitting),
            // A shaper lets a short burst pass at once.
            false => self.0.max(fitting.min(4 * sent_bytes)),
        };
    }

    /// The first `revisions` that fit; at least one.
    pub(super) fn limit(self, revisions: &[Revision]) -> &[Revision] {
        let fitting =
            (2..=revisions.len()).take_while(|it| sent_bytes(&revisions[..*it]) <= self.0);
        &revisions[..fitting.last().unwrap_or(1)]
    }
}

/// Each copy has the whole batch.
pub(super) fn sent_bytes(batch: &[Revision]) -> usize {
    batch.len() * batch.iter().map(|it| it.bytes).sum::<usize>()
}

/// The time that a byte takes on the link to etcd, by requests of growing size.
pub(super) async fn byte_seconds(local: &Local, etcd: &Connection) -> Result<f64> {
    if let Some((at, seconds)) = *local.upload_pace.lock()
        && at.elapsed() < PROBE_INTERVAL
    {
        return Ok(seconds);
    }
    let (round_trip, mut bytes) = (time_upload(etcd, 0).await?, WINDOW_BYTES_MIN);
    let seconds = loop {
        let delay = time_upload(etcd, bytes).await?.saturating_sub(round_trip);
        if bytes == PROBE_BYTES_MAX || delay > QUEUE_MAX / 2 {
            break delay.as_secs_f64() / bytes as f64;
        }
        bytes *= 2;
    };
    *local.upload_pace.lock() = Some((Instant::now(), seconds));
    Ok(seconds)
}

/// The time of a call of this size that etcd does not commit.
pub(super) async fn time_upload(etcd: &Connection, bytes: usize) -> Result<Duration> {
    // etcd skips the unknown field.
    let (padding, mut least) = (vec![0_u8; bytes], Duration::MAX);
    // One call alone may have met a stall.
    for _ in 0..2 {
        let began = Instant::now();
        etcd.call::<()>(path::STATUS, &padding).await?;
        least = least.min(began.elapsed());
    }
    Ok(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_follow_the_bandwidth() {
        let revision = |number| Revision {
            number,
            records: Vec::new(),
            bytes: 500,
        };
        let (backlog, mut window) = (Vec::from_iter((0..32).map(revision)), SendWindow::FIRST);
        for (bytes_per_second, count) in [(125e3, 8), (125e6, 32), (12e3, 2), (125e3, 8)] {
            for _ in 0..20 {
                let bytes = sent_bytes(window.limit(&backlog));
                window.adapt(
                    bytes,
                    Duration::from_secs_f64(bytes as f64 / bytes_per_second),
                );
            }
            assert_eq!(window.limit(&backlog).len(), count, "{bytes_per_second}");
        }
    }
}
