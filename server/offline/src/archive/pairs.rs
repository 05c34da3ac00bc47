//! The pairs that a range held at a point of an archive.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_proto::mvccpb::KeyValue;
use quoin_store::etcd_file::LivePairs;
use quoin_store::mvcc::record::{self, Record};

use super::{error::ArchiveError, past::Past};
use crate::progress::Told;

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
        let (mut pairs, mut flow) = (LivePairs::default(), ControlFlow::Continue(()));
        self.for_each_record("collecting the keys", told, &mut |_, encoded| {
            if range.contains(record::key_of(encoded))
                && let Some(pair) = copy_of(encoded)
            {
                flow = pairs.set(record::key_of(encoded), (pair.version > 0).then_some(pair));
            }
            flow
        })?;
        flow.is_continue()
            .then(|| pairs.into_map())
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
