//! The level of the formats that a state may use, which only the finalization of an upgrade raises.
//!
//! The rows are in the table `Meta`. Bytes: docs/formats/backend.md.

/// The highest level of this release. Releases up to 0.7.1 have level 0, and level 1 adds epochs.
pub const RELEASE_LEVEL: u32 = BLOCK_FILE_LEVEL;

/// The level from which a member may keep its blocks in a block file.
pub(crate) const BLOCK_FILE_LEVEL: u32 = 2;

/// The level as 4 bytes, big-endian. Absent at level 0.
pub const LEVEL_ROW: &[u8] = b"quoinLevel";

/// The encoded list of epochs. Only a state with [`LEVEL_ROW`] has it.
pub(crate) const LINEAGE_ROW: &[u8] = b"quoinLineage";

/// The log index at which a restore or an import made this state: 8 bytes, big-endian. It is in no
/// digest or hash, so founders whose directories were made by different releases still agree.
pub(crate) const IMPORTED_ROW: &[u8] = b"quoinImported";

/// The log index and the nonce of the entry that set the cluster version: 8 bytes each, big-endian.
/// It is in no digest or hash, because members of earlier releases do not write it.
pub(crate) const FOUNDING_ROW: &[u8] = b"quoinFounding";

/// Decodes [`LEVEL_ROW`].
pub fn level_of(row: Option<&[u8]>) -> u32 {
    let bytes = row.and_then(|row| row.try_into().ok());
    bytes.map_or(0, u32::from_be_bytes)
}
