//! The tombstones of a large deletion, kept in memory as packed keys.
//!
//! As single records they take 70 bytes and twice the key each. Millions of them would exceed
//! the hot limit, and stop all writes until a checkpoint had stored them. A run encodes its
//! records whenever they are read, so readers, checkpoints and peers see no difference.

use bytes::{Bytes, BytesMut};
use quoin_base::revision::Revision;

use super::packed_keys::PackedKeys;
use crate::backend::format::digest::Effects;
use crate::backend::format::record::RecordInfo;

/// Appends the record that deletes a key at a main revision.
pub(crate) type EncodeTombstone = fn(&[u8], i64, &mut Vec<u8>);

/// Tombstones with consecutive sub revisions; at least one.
#[derive(Debug)]
pub(crate) struct TombstoneRun {
    pub(super) first: Revision,
    pub(super) last: Revision,
    /// Size of all records and their infos.
    pub(super) encoded_bytes: usize,
    keys: PackedKeys,
    encode: EncodeTombstone,
}

impl TombstoneRun {
    /// Tombstones of `keys` from revision `first` on. Adds their records to `effects`.
    pub(crate) fn new(
        first: Revision,
        keys: PackedKeys,
        encode: EncodeTombstone,
        effects: &mut Effects,
    ) -> Self {
        let (mut last, mut encoded_bytes, mut record) = (first, 0, Vec::new());
        for_each_info(first, &keys, |info| {
            record.clear();
            encode(info.key, first.main, &mut record);
            effects.record(info.revision, true, &record);
            encoded_bytes += record.len() + info.encoded_len();
            last = info.revision;
        });
        Self {
            first,
            last,
            encoded_bytes,
            keys,
            encode,
        }
    }

    /// Number of tombstones.
    pub(super) fn count(&self) -> usize {
        (self.last.sub - self.first.sub + 1) as usize
    }

    /// Memory taken.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.keys.bytes()
    }

    /// The record named `revision`, which lies between `first` and `last`.
    pub(super) fn record(&self, revision: Revision) -> Option<Bytes> {
        let (mut keys, mut record) = (self.keys.cursor(), Vec::new());
        for _ in self.first.sub..=revision.sub {
            keys.advance()?;
        }
        (self.encode)(keys.key(), revision.main, &mut record);
        Some(record.into())
    }

    /// Calls `visit` with each revision, the length of its record, and that record followed by
    /// its info.
    pub(super) fn expand(&self, mut visit: impl FnMut(Revision, usize, Bytes)) {
        let (mut all, mut one) = (BytesMut::with_capacity(self.encoded_bytes), Vec::new());
        for_each_info(self.first, &self.keys, |info| {
            one.clear();
            (self.encode)(info.key, info.revision.main, &mut one);
            let record_len = one.len();
            info.encode(&mut one);
            all.extend_from_slice(&one);
            visit(info.revision, record_len, all.split().freeze());
        });
    }
}

fn for_each_info(first: Revision, keys: &PackedKeys, mut visit: impl FnMut(RecordInfo<&[u8]>)) {
    let (mut revision, mut keys) = (first, keys.cursor());
    while let Some(key) = keys.advance() {
        visit(RecordInfo::of_tombstone(revision, key));
        revision.sub += 1;
    }
}
