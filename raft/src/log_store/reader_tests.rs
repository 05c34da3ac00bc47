//! Reads that a truncation or a purge overtakes on their way to the log's files.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use quoin_wal::storage::MemoryStorage;

use super::LogStore;
use crate::protocol::types::{Entry, EntryBody, Tag, log_id};
use crate::{Blocking, Config, WalConfig};

/// Entries 0..100, none of them cached. On the paused clock a read stops after it has clamped
/// its range, and reaches the files only when the test awaits it.
async fn log() -> LogStore {
    let mut config = Config::new(1, 1, Vec::new(), WalConfig::new("/wal".into()));
    config.wal.segment_bytes = 1 << 20;
    config.cache_bytes_max = 0;
    config.blocking = Blocking::InPlace(Arc::new(|| Duration::from_secs(1)));
    let mut log = LogStore::open_on(Arc::new(MemoryStorage::new()), &config).unwrap();
    let body = || EntryBody::new(Tag::Normal, Bytes::from_static(b"entry"));
    let entries = (0..100).map(|index| Entry::new(log_id(1, index), body()));
    log.blocking_append(entries).await.unwrap();
    log
}

#[derive(Clone, Copy)]
enum Cut {
    TruncateAfter(u64),
    PurgeTo(u64),
}

/// Starts `read`, cuts the log, and lets `read` finish.
async fn overtaken<T>(log: &LogStore, cut: Cut, read: impl Future<Output = T>) -> T {
    let mut read = pin!(read);
    assert!(read.as_mut().now_or_never().is_none());
    let mut log = log.clone();
    match cut {
        Cut::TruncateAfter(index) => log.truncate_after(Some(log_id(1, index))).await.unwrap(),
        Cut::PurgeTo(index) => log.purge(log_id(1, index)).await.unwrap(),
    }
    read.await
}

fn assert_entries(entries: &[Entry], expected: Range<u64>) {
    let indexes: Vec<_> = entries.iter().map(|entry| entry.log_id.index).collect();
    assert_eq!(indexes, expected.collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_plain_read_returns_what_is_left() {
    for (cut, left) in [
        (Cut::TruncateAfter(29), 10..30),
        (Cut::TruncateAfter(5), 0..0),
        (Cut::PurgeTo(29), 30..50),
        (Cut::PurgeTo(200), 0..0),
    ] {
        let (log, range) = (log().await, 10..50);
        let read = overtaken(&log, cut, log.clone().try_get_log_entries(range)).await;
        assert_entries(&read.unwrap(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn replication_gets_entries_from_the_start_of_its_range_or_none() {
    for (cut, left) in [
        (Cut::TruncateAfter(29), 10..30),
        (Cut::TruncateAfter(5), 0..0),
        (Cut::PurgeTo(9), 10..50),
        (Cut::PurgeTo(29), 0..0),
    ] {
        let log = log().await;
        let read = overtaken(&log, cut, log.clone().limited_get_log_entries(10, 50)).await;
        assert_entries(&read.unwrap(), left.clone());
        let again = log.clone().limited_get_log_entries(10, 50).await;
        assert_entries(&again.unwrap(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn apply_never_skips_an_entry() {
    let first = async |mut log: LogStore| {
        let mut entries = pin!(log.entries_stream(10..50).await);
        entries.next().await.unwrap()
    };
    let log = log().await;
    let read = overtaken(&log, Cut::TruncateAfter(49), first(log.clone())).await;
    assert_eq!(read.unwrap().log_id.index, 10);
    let raced = overtaken(&log, Cut::PurgeTo(29), first(log.clone())).await;
    for read in [raced, first(log.clone()).await] {
        let error = read.unwrap_err().to_string();
        assert_eq!(error, "entry 11 left the log before it was applied");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_stays_in_the_log_until_apply_reaches_it() {
    let mut log = log().await;
    let body = |index| EntryBody::new(Tag::Normal, vec![index as u8; 256 << 10].into());
    let written = Vec::from_iter((100..200).map(|it| Entry::new(log_id(1, it), body(it))));
    log.blocking_append(written.clone()).await.unwrap();
    // The second round shows that apply has given the room back.
    for _ in 0..2 {
        let mut backlog = Vec::new();
        for range in [100..150, 150..200] {
            let entries = log.entries_stream(range).await.map(Result::unwrap);
            backlog.extend(entries.collect::<Vec<_>>().await);
        }
        let held = backlog.iter().map(|entry| entry.body.bytes.len());
        assert_eq!(held.sum::<usize>(), 4 << 20);
        for batch in backlog.chunks_mut(40) {
            log.restore_payloads(batch).await.unwrap();
        }
        assert_eq!(backlog, written);
    }
}
