//! The pairs that a range holds at the end of a file's history.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_proto::mvccpb::KeyValue;

use super::{
    EtcdFile, ImportError,
    file::Walk,
    record::{self, Change},
};

/// The pairs that are live after a series of changes, in bounded memory.
#[derive(Debug, Default)]
pub struct LivePairs {
    pairs: BTreeMap<Bytes, KeyValue>,
    bytes: usize,
}

impl LivePairs {
    /// Most memory that the pairs may take.
    pub const BYTES_MAX: usize = 1 << 30;

    /// The memory that `pair` takes.
    pub fn weight(pair: &KeyValue) -> usize {
        size_of::<KeyValue>() + pair.key.len() + pair.value.len()
    }

    /// Replaces or deletes the pair of `key`. Breaks above the limit.
    pub fn set(&mut self, key: &[u8], pair: Option<KeyValue>) -> ControlFlow<()> {
        // Removed first, because the map's key is a slice that keeps the old value alive.
        self.bytes -= self.pairs.remove(key).as_ref().map_or(0, Self::weight);
        self.bytes += pair.as_ref().map_or(0, Self::weight);
        self.pairs.extend(pair.map(|it| (it.key.clone(), it)));
        match self.bytes > Self::BYTES_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    /// By key.
    pub fn into_map(self) -> BTreeMap<Bytes, KeyValue> {
        self.pairs
    }
}

impl EtcdFile {
    /// The live pairs from `key` to `range_end`, which are as in the API. Blocks.
    ///
    /// # Errors
    /// The file is damaged, or the pairs take more than a gibibyte.
    pub fn pairs(
        &self,
        key: Bytes,
        range_end: Bytes,
    ) -> Result<BTreeMap<Bytes, KeyValue>, ImportError> {
        let range = KeyRange::new(key, range_end);
        let mut pairs = LivePairs::default();
        self.for_each(self.needed("key")?, &mut |row, value| {
            let bad = |reason: &str| Walk::Row(row.to_vec(), reason.to_owned());
            let (revision, is_tombstone) = record::decode_key(row).map_err(bad)?;
            let flow = match record::decode(revision, is_tombstone, value).map_err(bad)? {
                Change::Put(record) if range.contains(record.key_bytes()) => {
                    pairs.set(record.key_bytes(), Some(record.to_pair()))
                }
                Change::Tombstone { key } => pairs.set(&key, None),
                Change::Put(_) | Change::Nothing => return Ok(()),
            };
            if flow.is_break() {
                return Err(bad(
                    "the range holds more than 1 GiB; choose a longer prefix",
                ));
            }
            Ok(())
        })?;
        Ok(pairs.into_map())
    }
}
