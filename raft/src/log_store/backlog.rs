//! Keeps committed entries that wait for apply in the log, and out of memory.
//!
//! openraft reads all of them ahead of apply, whatever their size. So it gets payloads only up to
//! a limit, and beyond that the log ids alone. Apply reads those payloads when it reaches them.

use std::{io, ops::Range};

use futures_util::{Stream, TryStreamExt, stream};

use super::{LogStore, reader::begins_at};
use crate::protocol::types::{Entry, Tag};

/// Entries in one read of the log.
const CHUNK_ENTRIES_MAX: u64 = 1024;
/// Bytes in one read of the log, and of the payloads that openraft holds.
const BYTES_MAX: usize = 4 << 20;

impl LogStore {
    /// The entries of `range`. Apply passes each through [`Self::restore_payloads`].
    pub(super) fn backlog(&self, range: Range<u64>) -> impl Stream<Item = io::Result<Entry>> {
        let end = range.end;
        let chunks = stream::try_unfold(range.start, move |start| async move {
            if start >= end {
                return io::Result::Ok(None);
            }
            let mut chunk = self.read_committed(start..end).await?;
            self.withhold_payloads(&mut chunk);
            let next = start + chunk.len() as u64;
            Ok(Some((stream::iter(chunk.into_iter().map(Ok)), next)))
        });
        chunks.try_flatten()
    }

    fn withhold_payloads(&self, entries: &mut [Entry]) {
        let mut state = self.shared.state.lock();
        for Entry { body, .. } in entries {
            // openraft decodes a membership itself.
            if state.read_ahead_bytes >= BYTES_MAX && body.tag == Tag::Normal {
                body.withheld_bytes = std::mem::take(&mut body.bytes).len();
            }
            state.read_ahead_bytes += body.bytes.len();
        }
    }

    /// Makes consecutive `entries` whole, just before they are applied.
    pub(crate) async fn restore_payloads(&self, entries: &mut [Entry]) -> io::Result<()> {
        let held_bytes = entries.iter().map(|entry| entry.body.bytes.len()).sum();
        let end = entries.last().map_or(0, |last| last.log_id.index + 1);
        while let Some(first) = entries.iter().position(|it| it.body.withheld_bytes > 0) {
            let stored = self
                .read_committed(entries[first].log_id.index..end)
                .await?;
            for (entry, stored) in entries[first..].iter_mut().zip(stored) {
                assert_eq!(
                    entry.log_id, stored.log_id,
                    "a committed entry was replaced"
                );
                *entry = stored;
            }
        }
        let mut state = self.shared.state.lock();
        // The replay at a start reads its entries by another way.
        state.read_ahead_bytes = state.read_ahead_bytes.saturating_sub(held_bytes);
        state.cache.note_read(end);
        Ok(())
    }

    /// The first entries of `range`, at least one.
    async fn read_committed(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let end = range.end.min(range.start.saturating_add(CHUNK_ENTRIES_MAX));
        let chunk = self.read(range.start..end, BYTES_MAX).await?;
        if !begins_at(&chunk, range.start) {
            let index = range.start + 1;
            let text = format!("entry {index} left the log before it was applied");
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        Ok(chunk)
    }
}
