//! Supplies the pieces of transfers, for all streams in turn.
//!
//! One read is out at a time, beside the one for watchers that catch up, so that neither waits for
//! the other. Recent pieces and sizes are cached: watchers that are sent the same revision fall
//! into step behind the first of them, and the store is read once for all.

use std::collections::VecDeque;
use std::sync::Arc;

use quoin_base::revision::Revision;

use super::config::Config;
use super::history::{History, HistoryError};
use super::piece::{Piece, Selection};
use super::queue::{Effects, StreamQueue};
use super::transfer::Examined;

/// Entries of each cache.
const CACHED_COUNT_MAX: usize = 16;
/// Requests answered from the cache in one step of the worker.
const HITS_PER_STEP: usize = 256;

/// The worker's side of all transfers.
#[derive(Debug)]
pub(super) struct Loader {
    /// Streams that want a piece.
    pub(super) waiting: VecDeque<Arc<StreamQueue>>,
    /// Recent pieces by where they begin, the oldest first.
    pieces: VecDeque<(Selection, Revision, Arc<Piece>)>,
    /// Bytes of recently measured selections, the oldest first.
    sizes: VecDeque<(Selection, usize)>,
    piece_bytes: usize,
    cache_bytes_max: usize,
    /// The compact revision under which the caches were filled.
    compact_revision: i64,
    is_reading: bool,
    /// The store was replaced while the read was out.
    is_read_stale: bool,
}

/// One read of a piece.
#[derive(Debug)]
pub(super) struct PieceJob {
    stream: Arc<StreamQueue>,
    selection: Selection,
    start: Revision,
    bytes_max: usize,
}

/// A [`PieceJob`] and its result.
#[derive(Debug)]
pub(super) struct PieceRead(PieceJob, Result<Piece, HistoryError>);

impl PieceJob {
    /// Reads. Blocks.
    pub(super) fn run(self, history: &dyn History) -> PieceRead {
        let result = self.selection.read(self.start, self.bytes_max, history);
        PieceRead(self, result)
    }
}

impl Loader {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            waiting: VecDeque::new(),
            pieces: VecDeque::new(),
            sizes: VecDeque::new(),
            piece_bytes: config.piece_bytes,
            cache_bytes_max: config.piece_cache_bytes_max,
            compact_revision: 0,
            is_reading: false,
            is_read_stale: false,
        }
    }

    /// Serves streams from the cache, up to the first one that needs a read.
    pub(super) fn next_job(
        &mut self,
        history: &dyn History,
        effects: &mut Effects,
    ) -> Option<PieceJob> {
        if !self.has_work() {
            return None;
        }
        // No response may begin from the cache whose rest cannot be read any more.
        let compact_revision = history.compact_revision();
        if std::mem::replace(&mut self.compact_revision, compact_revision) != compact_revision {
            self.forget();
        }
        for _ in 0..HITS_PER_STEP {
            let stream = self.waiting.pop_front()?;
            let Some((selection, start)) = stream.wanted_piece(&self.sizes, effects) else {
                continue;
            };
            let mut pieces = self.pieces.iter();
            let Some((.., piece)) = pieces.find(|(of, at, _)| *at == start && *of == selection)
            else {
                (self.is_reading, self.is_read_stale) = (true, false);
                return Some(PieceJob {
                    stream,
                    selection,
                    start,
                    bytes_max: self.piece_bytes,
                });
            };
            let piece = Arc::clone(piece);
            if self.deliver(&stream, &selection, &piece, effects) {
                // Not to the front: it would run ahead, and push out what the others need next.
                self.waiting.push_back(stream);
            }
        }
        None
    }

    /// Hands a piece to its stream.
    ///
    /// # Errors
    /// The stream, and why its piece could not be read.
    pub(super) fn finish_job(
        &mut self,
        PieceRead(job, result): PieceRead,
        effects: &mut Effects,
    ) -> Result<(), (Arc<StreamQueue>, HistoryError)> {
        self.is_reading = false;
        if self.is_read_stale {
            self.waiting.push_front(job.stream);
            return Ok(());
        }
        let piece = match result {
            Ok(piece) => Arc::new(piece),
            Err(error) => return Err((job.stream, error)),
        };
        if self.deliver(&job.stream, &job.selection, &piece, effects) {
            self.waiting.push_back(job.stream);
        }
        self.pieces.push_back((job.selection, job.start, piece));
        while self.pieces.len() > CACHED_COUNT_MAX
            || (self.pieces.len() > 1 && self.cached_bytes() > self.cache_bytes_max)
        {
            self.pieces.pop_front();
        }
        Ok(())
    }

    /// Empties the caches, and disregards the read that is out.
    pub(super) fn forget(&mut self) {
        self.pieces.clear();
        self.sizes.clear();
        self.is_read_stale = true;
    }

    /// Whether [`Self::next_job`] would do something.
    pub(super) fn has_work(&self) -> bool {
        !self.is_reading && !self.waiting.is_empty()
    }

    /// Returns whether the stream wants another piece at once.
    fn deliver(
        &mut self,
        stream: &Arc<StreamQueue>,
        selection: &Selection,
        piece: &Arc<Piece>,
        effects: &mut Effects,
    ) -> bool {
        match stream.offer_piece(piece, effects) {
            Some(Examined::Passed) => true,
            Some(Examined::Measured(bytes)) => {
                if self.sizes.len() == CACHED_COUNT_MAX {
                    self.sizes.pop_front();
                }
                self.sizes.push_back((selection.clone(), bytes));
                true
            }
            Some(Examined::Wanted | Examined::Mismatch) | None => false,
        }
    }

    fn cached_bytes(&self) -> usize {
        let pieces = self.pieces.iter();
        pieces.map(|(.., piece)| piece.memory_bytes()).sum()
    }
}
