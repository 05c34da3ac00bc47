//! The watermark: how far the log is known to have been synced (docs/formats/wal.md).
//!
//! Frames alone cannot show that a log has lost its end, because what is left is a valid log. Its
//! member would then vote for a leader that lacks acknowledged entries. The writer stores the
//! watermark only after the sync that it reports, so it needs no sync of its own, and one that a
//! crash loses or tears only proves less. Releases before 0.12 do not read it.

use super::Segment;
use crate::checksum;
use crate::error::Error;
use crate::layout::{put, u32_at, u64_at};

/// In the sector of the header's fields, so that a disk cannot lose it and keep those.
const OFFSET: u64 = 48;
const CHECKSUM_AT: usize = 24;
const BYTES: usize = 28;

/// A later one is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watermark {
    /// The segment with the last synced frame.
    pub(crate) sequence: u64,
    /// Where that frame ends.
    pub(crate) end: u64,
    /// The synced length of that segment's file.
    pub(crate) file_bytes: u64,
}

impl Watermark {
    pub(crate) fn write(self, segment: &Segment) -> Result<(), Error> {
        debug_assert!(self.end <= self.file_bytes && self.sequence >= segment.sequence);
        let mut bytes = [0; BYTES];
        put(&mut bytes, 0, &self.sequence.to_le_bytes());
        put(&mut bytes, 8, &self.end.to_le_bytes());
        put(&mut bytes, 16, &self.file_bytes.to_le_bytes());
        let checksum = checksum_of(segment, &bytes);
        put(&mut bytes, CHECKSUM_AT, &checksum.to_le_bytes());
        let written = segment.file.write_at(OFFSET, &bytes);
        written.map_err(|source| Error::io("write the watermark of", &segment.path, source))
    }

    pub(crate) fn read(segment: &Segment) -> Result<Option<Self>, Error> {
        let mut bytes = [0; BYTES];
        let read = segment.file.read_at(OFFSET, &mut bytes);
        read.map_err(|source| Error::io("read", &segment.path, source))?;
        let field = |at| u64_at(&bytes, at).unwrap_or_default();
        let is_valid = u32_at(&bytes, CHECKSUM_AT) == Some(checksum_of(segment, &bytes));
        Ok(is_valid.then(|| Self {
            sequence: field(0),
            end: field(8),
            file_bytes: field(16),
        }))
    }
}

fn checksum_of(segment: &Segment, bytes: &[u8; BYTES]) -> u32 {
    checksum::plain([&segment.sequence.to_le_bytes(), &bytes[..CHECKSUM_AT]])
}
