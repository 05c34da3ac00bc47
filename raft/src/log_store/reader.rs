//! Reading entries back: for apply, for followers, at start.
//!
//! A read that the cache cannot serve goes to the log's files on a blocking
//! thread. Requests for replication are bounded by bytes, and `backlog` bounds those for apply.
//!
//! The log can be truncated or purged while a read waits for its thread. The
//! read then returns what is left of its range, taken from one state of the log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use futures_util::Stream;
use openraft::RaftLogReader;
use quoin_failpoint::failpoint;

use super::{LogStore, Shared, cipher};
use crate::error::Error;
use crate::protocol::entry_codec;
use crate::protocol::types::{Entry, TypeConfig, Vote};

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.read(self.present(bounded(&range)), usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.state.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let range = self.present(start..end);
        let mut entries = self.read(range, REQUEST_BYTES_MAX).await?;
        // openraft would send later entries as if they followed the purged `start - 1`.
        if !begins_at(&entries, start) {
            entries.clear();
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let asked = bounded(&range);
        self.backlog(asked.start..self.present(asked).end)
    }
}

impl LogStore {
    /// The part of `range` that the log holds.
    fn present(&self, range: Range<u64>) -> Range<u64> {
        let state = self.shared.state.lock();
        let next = state.last.map_or(0, |id| id.index + 1);
        range.start.max(state.first)..range.end.min(next)
    }

    /// The first entries of `range` that the log holds; none only if it holds none.
    pub(super) async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let cached = self
            .shared
            .state
            .lock()
            .cache
            .read(range.clone(), bytes_max);
        if let Some(entries) = cached {
            self.shared.metrics.cache_hits.add(1);
            return Ok(entries);
        }
        self.shared.metrics.cache_misses.add(1);
        let shared = Arc::clone(&self.shared);
        let blocking = shared.blocking.clone();
        let read = blocking.run(move || read_files(&shared, range, bytes_max));
        read.await.map_err(io::Error::other)?
    }
}

impl Shared {
    /// Reads the first entries of `range` that the write-ahead log holds at this moment. May
    /// block, on any thread.
    pub(super) fn read_held(
        &self,
        mut range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<quoin_wal::Entry>, Error> {
        loop {
            let read = self.reads.time(|| {
                failpoint!("raft-read-before-log");
                self.wal.read(range.clone(), bytes_max)
            });
            match read {
                // Each round narrows the range, and an empty range is never refused.
                Err(quoin_wal::Error::OutOfRange { first, next, .. })
                    if range.start < first || range.end > next =>
                {
                    range = range.start.max(first)..range.end.min(next);
                }
                result => {
                    let open = |entry| cipher::open(self.cipher.as_ref(), entry);
                    return result?.into_iter().map(open).collect();
                }
            }
        }
    }
}

fn bounded(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

pub(super) fn begins_at(entries: &[Entry], index: u64) -> bool {
    let first = entries.first();
    first.is_some_and(|entry| entry.log_id.index == index)
}

fn read_files(shared: &Shared, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
    let entries = shared
        .read_held(range, bytes_max)
        .map_err(io::Error::other)?;
    let decoded = entries.into_iter().map(entry_codec::from_wal);
    decoded
        .collect::<Result<_, _>>()
        .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

/// Bytes per replication request: one frame, sent in a few milliseconds.
const REQUEST_BYTES_MAX: usize = 1 << 20;
