//! The pairs that a range holds at the end of a file's history.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_proto::mvccpb::KeyValue;

use super::{
    EtcdFile, ImportError,
    file::Walk,
    record::{self, Change},
};

/// Most memory that the pairs may take.
const PAIRS_BYTES_MAX: usize = 1 << 30;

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
        let weight = |pair: &KeyValue| size_of::<KeyValue>() + pair.key.len() + pair.value.len();
        let (mut pairs, mut bytes) = (BTreeMap::new(), 0);
        self.for_each(self.needed("key")?, &mut |row, value| {
            let bad = |reason: &str| Walk::Row(row.to_vec(), reason.to_owned());
            let (revision, is_tombstone) = record::decode_key(row).map_err(bad)?;
            let replaced = match record::decode(revision, is_tombstone, value).map_err(bad)? {
                Change::Put(record) if range.contains(record.key_bytes()) => {
                    let pair = record.to_pair();
                    bytes += weight(&pair);
                    // A slice as the map's key would keep the first value alive.
                    pairs.insert(Bytes::copy_from_slice(&pair.key), pair)
                }
                Change::Tombstone { key } => pairs.remove(&key),
                Change::Put(_) | Change::Nothing => None,
            };
            bytes -= replaced.as_ref().map_or(0, weight);
            if bytes > PAIRS_BYTES_MAX {
                return Err(bad(
                    "the range holds more than 1 GiB; choose a longer prefix",
                ));
            }
            Ok(())
        })?;
        Ok(pairs)
    }
}
