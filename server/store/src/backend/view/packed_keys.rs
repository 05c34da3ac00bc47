//! Front-coded lists of keys, in memory only.
//!
//! Each key is stored as the length of the prefix that it shares with the key before it, and
//! the rest. Sorted keys take a fraction of their size, and can only be read in order.

use std::sync::Arc;

use prost::encoding::{decode_varint, encode_varint};

/// An immutable list of keys; clones share the bytes.
#[derive(Clone, Debug)]
pub(crate) struct PackedKeys(Arc<[u8]>);

/// Builds [`PackedKeys`].
#[derive(Debug, Default)]
pub(crate) struct KeyPacker {
    bytes: Vec<u8>,
    last: Vec<u8>,
}

/// Reads [`PackedKeys`].
#[derive(Debug)]
pub(crate) struct KeyCursor<'a> {
    rest: &'a [u8],
    key: Vec<u8>,
}

impl PackedKeys {
    /// A cursor before the first key.
    pub(crate) fn cursor(&self) -> KeyCursor<'_> {
        KeyCursor::new(&self.0)
    }

    /// Size of the packed list.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl KeyPacker {
    /// Appends a key.
    pub(crate) fn push(&mut self, key: &[u8]) {
        let shared = common_prefix_len(&self.last, key);
        let suffix = &key[shared..];
        encode_varint(shared as u64, &mut self.bytes);
        encode_varint(suffix.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(suffix);
        self.last.truncate(shared);
        self.last.extend_from_slice(suffix);
    }

    /// The key that was pushed last.
    pub(crate) fn last(&self) -> &[u8] {
        &self.last
    }

    /// The keys so far, for [`KeyCursor::new`].
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The keys so far.
    pub(crate) fn pack(&self) -> PackedKeys {
        PackedKeys(self.bytes.as_slice().into())
    }
}

impl<'a> KeyCursor<'a> {
    /// A cursor before the first of the `packed` keys.
    pub(crate) fn new(packed: &'a [u8]) -> Self {
        Self {
            rest: packed,
            key: Vec::new(),
        }
    }

    /// Moves to the next key and returns it.
    pub(crate) fn advance(&mut self) -> Option<&[u8]> {
        let shared = decode_varint(&mut self.rest).ok()? as usize;
        let suffix_len = decode_varint(&mut self.rest).ok()? as usize;
        self.key.truncate(shared);
        self.key
            .extend_from_slice(self.rest.split_off(..suffix_len)?);
        Some(&self.key)
    }

    /// The key that [`Self::advance`] returned last.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }
}

/// Length of the longest prefix of both keys.
pub(crate) fn common_prefix_len(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
    let at = 8 * words.take_while(|(one, other)| one == other).count();
    let bytes = one[at..].iter().zip(&other[at..]);
    at + bytes.take_while(|(one, other)| one == other).count()
}
