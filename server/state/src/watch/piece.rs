//! Reading the events of one response from the store, piece by piece.
//!
//! No view is held between two pieces. Stored changes never change, so the pieces of a
//! [`Selection`] always add up to the same bytes, unless compaction removes some of them; the
//! read fails then.

use bytes::Bytes;
use quoin_base::key_range::{KeyRange, KeyRangeUnion};
use quoin_base::revision::Revision;
use quoin_store::mvcc::EventKind;

use super::event;
use super::fragment::encoded_bytes;
use super::history::{ChangesLimits, History, HistoryError};
use super::watcher::Create;

/// Memory of an encoded event beside its bytes: the handle, the shared header, the allocator's.
const EVENT_OVERHEAD_BYTES: usize = 96;

/// The events of one response. Watchers with equal selections share their pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selection {
    /// First revision.
    pub(super) from: i64,
    /// Last revision.
    pub(super) to: i64,
    no_put: bool,
    no_delete: bool,
    previous: bool,
    range: KeyRange,
}

/// Consecutive events of a selection.
#[derive(Debug)]
pub(super) struct Piece {
    /// Encoded `mvccpb.Event`s; may be none.
    pub(super) events: Vec<Bytes>,
    /// Their size as fields of a response.
    pub(super) bytes: usize,
    /// Where the next piece begins.
    pub(super) next: Revision,
}

impl Selection {
    /// What a watcher wants of revisions `from..=to`, with or without `previous` pairs.
    pub(super) fn new(wish: &Create, from: i64, to: i64, previous: bool) -> Self {
        Self {
            from,
            to,
            no_put: wish.no_put,
            no_delete: wish.no_delete,
            previous,
            range: wish.range.clone(),
        }
    }

    /// Reads the piece that begins at `start`: about `bytes_max`, or one event. Blocks.
    ///
    /// # Errors
    /// Compaction has removed an event or a previous pair, or the store failed.
    pub(super) fn read(
        &self,
        start: Revision,
        bytes_max: usize,
        history: &dyn History,
    ) -> Result<Piece, HistoryError> {
        let limits = ChangesLimits {
            revisions_max: usize::MAX,
            bytes_max,
            revision_bytes_max: bytes_max,
        };
        let keys = KeyRangeUnion::new([&self.range]);
        let changes = history.changes(start, self.to, &keys, limits)?;
        let mut piece = Piece::new(Vec::new(), changes.next);
        for change in changes.revisions.iter().flat_map(|(_, events)| events) {
            let is_filtered = match change.kind {
                EventKind::Put => self.no_put,
                EventKind::Delete => self.no_delete,
            };
            if is_filtered {
                continue;
            }
            if piece.bytes >= bytes_max && !piece.events.is_empty() {
                piece.next = change.revision;
                break;
            }
            let previous = match event::previous_revision(change).filter(|_| self.previous) {
                Some(revision) => history.key_value(&change.key, revision)?,
                None => None,
            };
            let encoded = event::encode(change, previous.as_ref());
            piece.bytes += encoded_bytes(&encoded);
            piece.events.push(encoded);
        }
        Ok(piece)
    }
}

impl Piece {
    pub(super) fn new(events: Vec<Bytes>, next: Revision) -> Self {
        let bytes = events.iter().map(encoded_bytes).sum();
        Self {
            events,
            bytes,
            next,
        }
    }

    /// The memory that it takes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + EVENT_OVERHEAD_BYTES * self.events.len()
    }
}
