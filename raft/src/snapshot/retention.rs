//! Extra log that the leader keeps for the receivers of snapshots.
//!
//! A receiver continues with the entries after its snapshot. If those are purged before it has
//! them, it needs another snapshot, and under steady writes it never catches up. So the leader
//! keeps them beyond the configured bound, from the first chunk that the receiver has written
//! until the ordinary purge rules suffice for it.
//!
//! The extra bytes are limited twice: to [`SNAPSHOT_MULTIPLE`] times the snapshot bytes sent so
//! far, and to the free space of the log's volume. A receiver that makes no progress loses its
//! reservation.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::Instant as _;
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;

use super::pinned::Pinned;
use crate::log_store::LogStore;
use crate::protocol::types::{LogId, TypeConfig};

type Instant = openraft::alias::InstantOf<TypeConfig>;

/// The reservations of all receivers, by member id.
#[derive(Default)]
pub(crate) struct Retention {
    reservations: Mutex<BTreeMap<u64, Reservation>>,
    /// Notified when one is made.
    pub(crate) reserved: tokio::sync::Notify,
}

/// What a purge is decided from.
pub(crate) struct Review<'a> {
    pub(crate) log: &'a LogStore,
    /// The last entry that would be purged without any snapshot under way.
    pub(crate) ordinary: u64,
    /// The last entry that each follower has acknowledged; empty unless this member leads.
    pub(crate) matched: BTreeMap<u64, Option<LogId>>,
    /// Bytes of entries that may be kept without a reservation.
    pub(crate) kept_bytes_max: u64,
    /// Free space on the log's volume.
    pub(crate) available_bytes: u64,
    /// How long a receiver may make no progress once its transfer has ended.
    pub(crate) timeout: Duration,
}

struct Reservation {
    /// Alive while the snapshot is sent or installed, or its transfer can be resumed.
    pinned: Weak<Pinned>,
    /// The last entry of the snapshot.
    snapshot_index: u64,
    /// The most bytes that one transfer to this receiver has sent.
    snapshot_bytes: u64,
    /// The receiver's acknowledged entry at the last review.
    matched: Option<u64>,
    progressed_at: Instant,
    /// The warning is given once until the receiver has caught up.
    has_warned: bool,
}

impl Retention {
    /// Notes that `receiver` has written another chunk; `bytes` of `pinned` are sent.
    pub(super) fn note_progress(&self, receiver: u64, pinned: &Arc<Pinned>, bytes: u64) {
        let mut all = self.reservations.lock();
        let before = all.get(&receiver);
        let reservation = Reservation {
            pinned: Arc::downgrade(pinned),
            snapshot_index: pinned.index(),
            snapshot_bytes: before.map_or(0, |it| it.snapshot_bytes).max(bytes),
            matched: None,
            progressed_at: TypeConfig::now(),
            has_warned: before.is_some_and(|it| it.has_warned),
        };
        all.insert(receiver, reservation);
        self.reserved.notify_one();
    }

    /// Ends the reservations of receivers that have all that is applied here. A purge could not
    /// tell one that caught up and then failed from one that is still catching up.
    pub(crate) fn release_caught_up(
        &self,
        matched: &BTreeMap<u64, Option<LogId>>,
        applied: Option<LogId>,
    ) {
        let is_behind = |receiver: &u64| matched.get(receiver).is_none_or(|id| *id < applied);
        self.reservations
            .lock()
            .retain(|receiver, _| is_behind(receiver));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reservations.lock().is_empty()
    }

    /// The last entry that the reservations allow to purge; ends those that are over.
    pub(crate) fn purge_limit(&self, review: &Review<'_>) -> u64 {
        let mut all = self.reservations.lock();
        all.retain(|receiver, reservation| reservation.renew(*receiver, review));
        // All snapshots are of one store, so a transfer that has just begun borrows the size.
        let snapshot_bytes = all.values().map(|it| it.snapshot_bytes).max().unwrap_or(0);
        let by_size = snapshot_bytes.saturating_mul(SNAPSHOT_MULTIPLE);
        let extra_bytes_max = by_size.min(review.available_bytes);
        let bytes_max = review.kept_bytes_max.saturating_add(extra_bytes_max);
        let mut limit = review.ordinary;
        for (receiver, reservation) in all.iter_mut() {
            let index = reservation.index();
            let is_purged = index.saturating_add(1) < review.log.first_index();
            if !is_purged && review.log.bytes_after(index) <= bytes_max {
                limit = limit.min(index);
            } else if index < review.ordinary && !reservation.has_warned {
                reservation.has_warned = true;
                review.log.metrics().snapshots_outrun.add(1);
                warn_outrun(*receiver, bytes_max, review.available_bytes < by_size);
            }
        }
        limit
    }
}

impl Reservation {
    /// The receiver needs the entries after this one.
    fn index(&self) -> u64 {
        self.snapshot_index.max(self.matched.unwrap_or(0))
    }

    /// Takes note of the receiver's progress; false if the reservation is over.
    fn renew(&mut self, receiver: u64, review: &Review<'_>) -> bool {
        let Some(matched) = review.matched.get(&receiver) else {
            return false;
        };
        let matched = matched.map(|id| id.index);
        if matched > self.matched || self.pinned.strong_count() > 0 {
            self.progressed_at = TypeConfig::now();
        }
        self.matched = matched;
        matched < Some(review.ordinary) && self.progressed_at.elapsed() < review.timeout
    }
}

fn warn_outrun(receiver: u64, bytes_max: u64, is_short_of_space: bool) {
    let advice = match is_short_of_space {
        true => "make room on the volume of the log, or write less for a while",
        false => "raise --wal-kept-bytes, or write less for a while",
    };
    tracing::warn!(
        peer = %format_args!("{receiver:x}"),
        kept_bytes_max = bytes_max,
        "more was written during a snapshot than the log can keep, so the member needs another \
         snapshot; {advice}"
    );
}

/// With 2, a receiver catches up while the cluster writes less than twice as fast as the
/// snapshot is sent and installed. At a higher rate it could hardly follow the log either.
const SNAPSHOT_MULTIPLE: u64 = 2;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::entry::RaftEntry;
    use openraft::storage::RaftLogStorageExt;
    use quoin_wal::storage::MemoryStorage;

    use super::*;
    use crate::protocol::types::{Entry, EntryBody, SnapshotMeta, Tag, log_id};
    use crate::tests::register::{Disk, Register};
    use crate::{Config, StateMachine, WalConfig};

    const RECEIVER: u64 = 2;
    const SNAPSHOT_INDEX: u64 = 100;
    const ORDINARY: u64 = 900;
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A log of 1000 entries of 1000 bytes, and a snapshot at entry 100.
    async fn log_and_snapshot() -> (LogStore, Arc<Pinned>) {
        let mut config = Config::new(1, 1, Vec::new(), WalConfig::new("/wal".into()));
        config.wal.segment_bytes = 4 << 20;
        let mut log = LogStore::open_on(Arc::new(MemoryStorage::new()), &config).unwrap();
        let body = || EntryBody::new(Tag::Normal, Bytes::from(vec![0; 1000]));
        let entries = (0..1000).map(|index| Entry::new(log_id(1, index), body()));
        log.blocking_append(entries).await.unwrap();
        let meta = SnapshotMeta {
            last_log_id: Some(log_id(1, SNAPSHOT_INDEX)),
            ..SnapshotMeta::default()
        };
        let source = Register::lenient(Disk::default()).snapshot().unwrap();
        (log, Arc::new(Pinned::new(meta, source)))
    }

    fn review(log: &LogStore, matched: u64) -> Review<'_> {
        Review {
            log,
            ordinary: ORDINARY,
            matched: [(RECEIVER, Some(log_id(1, matched)))].into(),
            kept_bytes_max: 100_000,
            available_bytes: u64::MAX,
            timeout: TIMEOUT,
        }
    }

    #[tokio::test]
    async fn extra_log_is_bounded_by_the_snapshot_and_by_free_space() {
        let (log, pinned) = log_and_snapshot().await;
        let retention = Retention::default();
        assert_eq!(retention.purge_limit(&review(&log, 5)), ORDINARY);
        retention.note_progress(RECEIVER, &pinned, 500_000);
        assert_eq!(retention.purge_limit(&review(&log, 5)), SNAPSHOT_INDEX);
        assert_eq!(log.metrics().snapshots_outrun.value(), 0);
        let nearly_full = Review {
            available_bytes: 500_000,
            ..review(&log, 5)
        };
        assert_eq!(retention.purge_limit(&nearly_full), ORDINARY);
        retention.note_progress(RECEIVER, &pinned, 500_000);
        assert_eq!(retention.purge_limit(&nearly_full), ORDINARY);
        assert_eq!(log.metrics().snapshots_outrun.value(), 1, "warns once");

        let retention = Retention::default();
        retention.note_progress(RECEIVER, &pinned, 300_000);
        assert_eq!(retention.purge_limit(&review(&log, 5)), ORDINARY);
    }

    #[tokio::test]
    async fn a_reservation_follows_its_receiver_and_ends() {
        let (log, pinned) = log_and_snapshot().await;
        tokio::time::pause();
        let [caught_up, deposed, stalled] = [(); 3].map(|()| {
            let retention = Retention::default();
            retention.note_progress(RECEIVER, &pinned, 500_000);
            retention
        });
        assert_eq!(caught_up.purge_limit(&review(&log, 400)), 400);
        assert_eq!(caught_up.purge_limit(&review(&log, ORDINARY)), ORDINARY);
        assert!(caught_up.is_empty());

        let idle = Retention::default();
        idle.note_progress(RECEIVER, &pinned, 500_000);
        idle.release_caught_up(&review(&log, 400).matched, Some(log_id(1, 401)));
        assert!(!idle.is_empty());
        idle.release_caught_up(&review(&log, 401).matched, Some(log_id(1, 401)));
        assert!(idle.is_empty());

        let mut following = review(&log, 400);
        following.matched.clear();
        assert_eq!(deposed.purge_limit(&following), ORDINARY);

        assert_eq!(stalled.purge_limit(&review(&log, 5)), SNAPSHOT_INDEX);
        tokio::time::advance(TIMEOUT).await;
        let installing = stalled.purge_limit(&review(&log, 5));
        assert_eq!(installing, SNAPSHOT_INDEX);
        drop(pinned);
        tokio::time::advance(TIMEOUT).await;
        assert_eq!(stalled.purge_limit(&review(&log, 400)), 400);
        tokio::time::advance(TIMEOUT).await;
        assert_eq!(stalled.purge_limit(&review(&log, 400)), ORDINARY);
    }
}
