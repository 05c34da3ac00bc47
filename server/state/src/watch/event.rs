//! The events of one revision, encoded once for all watchers.
//!
//! Each event has at most two encodings as `mvccpb.Event`: as it is, and with
//! the previous pair. Each is made when the first watcher needs it and then
//! shared. The previous pair is looked up by whoever may block; until that has
//! happened, the second encoding is simply not there. A tiny deletion may have a huge previous
//! pair, so the second encodings are kept only within a [`PreviousLimit`].

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{encode_varint, encoded_len_varint};
use quoin_base::error_chain::error_chain;
use quoin_base::key_range::KeyRange;
use quoin_failpoint::planted;
use quoin_store::mvcc::{Event, EventKind};

use super::history::{History, HistoryError};
use super::inbox::Published;

/// One revision and everything that changed in it.
#[derive(Debug)]
pub(super) struct RevisionEvents {
    /// The main revision.
    pub(super) revision: i64,
    /// In order of the sub revision.
    events: Arc<[Event]>,
    /// Parallel to `events`.
    encodings: Box<[Encodings]>,
    /// Memory of the events and their plain encodings: what the revision weighs in the ring.
    pub(super) bytes: usize,
    /// Of a revision too large to be kept: a range around its keys. It has no events here.
    pub(super) omitted: Option<KeyRange>,
    limit: Arc<PreviousLimit>,
}

/// Bounds the encodings with previous pairs that a set of revisions keeps.
#[derive(Debug)]
pub(super) struct PreviousLimit {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl PreviousLimit {
    pub(super) fn new(bytes_max: usize) -> Arc<Self> {
        let bytes = AtomicUsize::new(0);
        Arc::new(Self { bytes, bytes_max })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes() < self.bytes_max
    }
}

#[derive(Debug, Default)]
struct Encodings {
    plain: OnceLock<Bytes>,
    with_previous: OnceLock<Bytes>,
}

impl RevisionEvents {
    pub(super) fn new(published: Published, limit: &Arc<PreviousLimit>) -> Self {
        let encodings = published.events.iter().map(|_| Encodings::default());
        Self {
            revision: published.revision,
            encodings: encodings.collect(),
            events: published.events,
            bytes: 2 * published.bytes,
            omitted: published.omitted,
            limit: Arc::clone(limit),
        }
    }

    /// Whether a key of `range` may have changed in events that were omitted.
    pub(super) fn omits(&self, range: &KeyRange) -> bool {
        let omitted = self.omitted.as_ref();
        omitted.is_some_and(|omitted| overlap(omitted, range))
    }

    pub(super) fn events(&self) -> &[Event] {
        &self.events
    }

    /// The event as it is.
    pub(super) fn plain(&self, index: usize) -> Bytes {
        let encode = || encode(&self.events[index], None);
        self.encodings[index].plain.get_or_init(encode).clone()
    }

    /// The event with the previous pair, if that was looked up already or is
    /// known not to exist.
    pub(super) fn with_previous(&self, index: usize) -> Option<Bytes> {
        if is_creation(&self.events[index]) {
            return Some(self.plain(index));
        }
        self.encodings[index].with_previous.get().cloned()
    }

    /// The event with the previous pair, looked up now if need be. May block. `None` if the store
    /// cannot read the pair: without it, the event would say that the key had none.
    pub(super) fn resolve_previous(&self, index: usize, history: &dyn History) -> Option<Bytes> {
        if let Some(known) = self.with_previous(index) {
            return Some(known);
        }
        let event = &self.events[index];
        let found = previous_revision(event).map(|before| history.key_value(&event.key, before));
        let previous = match found {
            Some(Ok(previous)) => previous,
            None | Some(Err(HistoryError::Compacted)) => None,
            Some(Err(error)) => {
                tracing::error!(
                    revision = self.revision,
                    error = error_chain(&error),
                    "previous pair is unreadable"
                );
                return None;
            }
        };
        Some(self.keep(index, previous.as_ref()))
    }

    /// Looks the previous pair up if that needs no disk; returns whether it did.
    pub(super) fn resolve_previous_in_memory(&self, index: usize, history: &dyn History) -> bool {
        let event = &self.events[index];
        let found = previous_revision(event)
            .and_then(|before| history.key_value_in_memory(&event.key, before));
        let kept = found.map(|previous| self.keep(index, previous.as_ref()));
        kept.is_some()
    }

    /// Whether encodings with previous pairs are still kept.
    pub(super) fn has_room_for_previous(&self) -> bool {
        self.limit.has_room()
    }

    /// Encodes an event with its previous pair, and keeps the result within the limit.
    fn keep(&self, index: usize, previous: Option<&Bytes>) -> Bytes {
        let encoded = encode(&self.events[index], previous);
        if !self.limit.has_room() {
            return encoded;
        }
        let counted = || {
            self.limit.bytes.fetch_add(encoded.len(), Ordering::Relaxed);
            encoded
        };
        let kept = &self.encodings[index].with_previous;
        kept.get_or_init(counted).clone()
    }
}

impl Drop for RevisionEvents {
    fn drop(&mut self) {
        let kept = self.encodings.iter();
        let kept = kept.filter_map(|encodings| encodings.with_previous.get());
        let bytes = kept.map(Bytes::len).sum();
        self.limit.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// Whether two ranges, neither of them empty, share a key.
pub(super) fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    one.contains(other.start()) || other.contains(one.start())
}

/// The revision at which an event's previous pair is read, if it can have one.
pub(super) fn previous_revision(event: &Event) -> Option<i64> {
    let before = || event.revision.main - 1 - i64::from(planted!("watch-previous-too-old"));
    (!is_creation(event)).then(before)
}

/// A put of a key that did not exist has no previous pair.
fn is_creation(event: &Event) -> bool {
    event.kind == EventKind::Put && event.create_revision == event.revision.main
}

/// Encodes `mvccpb.Event`: type = 1, kv = 2, prev_kv = 3.
pub(super) fn encode(event: &Event, previous: Option<&Bytes>) -> Bytes {
    const TYPE_TAG: u8 = 1 << 3;
    const KV_TAG: u8 = (2 << 3) | 2;
    const PREV_KV_TAG: u8 = (3 << 3) | 2;
    const DELETE: u8 = 1;

    let message_len =
        |message: &Bytes| 1 + encoded_len_varint(message.len() as u64) + message.len();
    let len = 2 + message_len(&event.record) + previous.map_or(0, message_len);
    let mut buffer = BytesMut::with_capacity(len);
    if event.kind == EventKind::Delete {
        buffer.put_slice(&[TYPE_TAG, DELETE]);
    }
    buffer.put_u8(KV_TAG);
    encode_varint(event.record.len() as u64, &mut buffer);
    buffer.put_slice(&event.record);
    if let Some(previous) = previous {
        buffer.put_u8(PREV_KV_TAG);
        encode_varint(previous.len() as u64, &mut buffer);
        buffer.put_slice(previous);
    }
    buffer.freeze()
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quoin_proto::mvccpb;

    use super::super::testing::{MemoryHistory, pair};
    use super::*;

    fn share(revision: i64, events: Arc<[Event]>) -> RevisionEvents {
        RevisionEvents::new((revision, events).into(), &PreviousLimit::new(usize::MAX))
    }

    fn decode(bytes: Bytes) -> mvccpb::Event {
        mvccpb::Event::decode(bytes).unwrap()
    }

    #[test]
    fn an_event_reads_as_the_api_message() {
        let history = MemoryHistory::new();
        history.put("k", "one");
        let (_, put) = history.put("k", "two");
        let (_, delete) = history.delete("k");
        let put = share(3, put);
        let event = decode(put.plain(0));
        assert_eq!(event.r#type(), mvccpb::event::EventType::Put);
        assert_eq!(event.kv, Some(pair("k", "two", 2, 3, 2)));
        assert_eq!(event.prev_kv, None);
        let event = decode(put.resolve_previous(0, &*history).unwrap());
        assert_eq!(event.kv, Some(pair("k", "two", 2, 3, 2)));
        assert_eq!(event.prev_kv, Some(pair("k", "one", 2, 2, 1)));

        let delete = share(4, delete);
        let event = decode(delete.resolve_previous(0, &*history).unwrap());
        assert_eq!(event.r#type(), mvccpb::event::EventType::Delete);
        assert_eq!(event.kv, Some(pair("k", "", 0, 4, 0)));
        assert_eq!(event.prev_kv, Some(pair("k", "two", 2, 3, 2)));
    }

    #[test]
    fn each_encoding_is_made_once_and_shared() {
        let history = MemoryHistory::new();
        history.put("k", "one");
        let (revision, events) = history.put("k", "two");
        let shared = share(revision, events);
        assert_eq!(shared.with_previous(0), None);
        assert_eq!(shared.plain(0).as_ptr(), shared.plain(0).as_ptr());
        let resolved = shared.resolve_previous(0, &*history).unwrap();
        assert_eq!(
            shared.with_previous(0).map(|bytes| bytes.as_ptr()),
            Some(resolved.as_ptr())
        );
    }

    #[test]
    fn a_creation_and_a_compacted_predecessor_have_no_previous_pair() {
        let history = MemoryHistory::new();
        let (revision, created) = history.put("k", "one");
        let created = share(revision, created);
        assert_eq!(created.with_previous(0), Some(created.plain(0)));
        let (revision, changed) = history.put("k", "two");
        history.compact(revision);
        let changed = share(revision, changed);
        assert_eq!(
            decode(changed.resolve_previous(0, &*history).unwrap()).prev_kv,
            None
        );
    }
}
