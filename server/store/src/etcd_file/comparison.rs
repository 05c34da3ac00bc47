//! Compares the keys and values of two databases, which may differ in how far they are compacted.

use std::collections::HashMap;

use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128};

use super::{
    EtcdFile, ImportError,
    file::Walk,
    record::{self, Change},
};

impl EtcdFile {
    /// A hash of the pairs at revision `from`, and of every change from there up to revision `to`.
    /// It does not depend on what a compaction up to `from` has removed. Blocks.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn hash_between(&self, from: i64, to: i64) -> Result<u64, ImportError> {
        assert!(from <= to, "the pairs at `from` are part of the history");
        // Hashes stand for the keys and the pairs, which may not fit into memory.
        let mut pairs = HashMap::new();
        let mut changes = Xxh3::new();
        self.for_each(self.needed("key")?, &mut |row, value| {
            let bad = |reason: &str| Walk::Row(row.to_vec(), reason.to_owned());
            let (revision, is_tombstone) = record::decode_key(row).map_err(bad)?;
            if revision.main > to {
                return Ok(());
            }
            let (key, pair) = match record::decode(revision, is_tombstone, value).map_err(bad)? {
                Change::Put(record) => (xxh3_128(record.key_bytes()), Some(xxh3_64(value))),
                Change::Tombstone { key } => (xxh3_128(&key), None),
                Change::Nothing => return Ok(()),
            };
            if revision.main > from {
                changes.update(row);
                changes.update(&key.to_le_bytes());
                changes.update(&pair.unwrap_or(0).to_le_bytes());
            } else if let Some(pair) = pair {
                pairs.insert(key, pair);
            } else {
                pairs.remove(&key);
            }
            Ok(())
        })?;
        Ok(pairs
            .into_values()
            .fold(changes.digest(), u64::wrapping_add))
    }
}
