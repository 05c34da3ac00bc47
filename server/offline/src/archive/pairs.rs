//! The pairs that a range held at a point of an archive.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_proto::mvccpb::KeyValue;
use quoin_store::mvcc::record::{self, Record};

use super::{error::ArchiveError, past::Past};
use crate::progress::Told;

/// Most memory that the pairs of one answer may take; the same as for a backup file.
pub(super) const PAIRS_BYTES_MAX: usize = 1 << 30;

impl Past<'_> {
    /// The live pairs in `range`. Blocks.
    ///
    /// # Errors
    /// An object has changed since [`Self::read`], or the pairs take more than a gibibyte.
    pub fn pairs(
        &self,
        range: &KeyRange,
        told: Told<'_>,
    ) -> Result<BTreeMap<Bytes, KeyValue>, ArchiveError> {
        let (mut pairs, mut bytes) = (BTreeMap::new(), 0);
        self.for_each_record("collecting the keys", told, &mut |_, encoded| {
            if range.contains(record::key_of(encoded))
                && let Some(pair) = copy_of(encoded)
            {
                bytes -= pairs.remove(&pair.key).as_ref().map_or(0, weight);
                if pair.version > 0 {
                    bytes += weight(&pair);
                    pairs.insert(pair.key.clone(), pair);
                }
            }
            if bytes > PAIRS_BYTES_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        (bytes <= PAIRS_BYTES_MAX)
            .then_some(pairs)
            .ok_or(ArchiveError::TooLarge)
    }
}

/// Copies the bytes, because a slice would keep its whole block in memory. The readers of bases
/// and segments refuse a record that does not decode.
pub(super) fn copy_of(encoded: &[u8]) -> Option<KeyValue> {
    Some(
        Record::decode(Bytes::copy_from_slice(encoded))
            .ok()?
            .to_pair(),
    )
}

pub(super) fn weight(pair: &KeyValue) -> usize {
    size_of::<KeyValue>() + pair.key.len() + pair.value.len()
}
