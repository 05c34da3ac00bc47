//! Sequential read of a segment during recovery.
//!
//! Reads through a window, yields verified frames, and can look for a valid
//! frame past a damaged place. Arbitrary bytes are fine: whatever does not
//! verify is no frame.

use crate::error::Error;
use crate::record::{FRAME_HEADER_BYTES, FRAME_MAGIC, decode_frame_header, verify_frame};

use super::Segment;

/// Reads one segment.
#[derive(Debug)]
pub(crate) struct SegmentReader<'a> {
    segment: &'a Segment,
    length: u64,
    window: Vec<u8>,
    window_start: u64,
}

/// A verified frame.
#[derive(Debug)]
pub(crate) struct Frame<'a> {
    /// Segment that it was written to.
    sequence: u64,
    /// Offset of the frame header in the segment.
    pub(crate) offset: u64,
    /// Length of header and body.
    pub(crate) length: u64,
    /// Checksum of the frame before this one.
    pub(crate) previous: u32,
    /// Checksum of this frame.
    pub(crate) checksum: u32,
    pub(crate) body: &'a [u8],
}

impl<'a> SegmentReader<'a> {
    pub(crate) fn open(segment: &'a Segment) -> Result<Self, Error> {
        let length = segment
            .file
            .length()
            .map_err(|source| Error::io("read the length of", &segment.path, source))?;
        Ok(Self {
            segment,
            length,
            window: Vec::new(),
            window_start: 0,
        })
    }

    /// Bytes at `offset`; `None` if the file ends before.
    pub(crate) fn bytes(&mut self, offset: u64, length: usize) -> Result<Option<&[u8]>, Error> {
        let Some(end) = offset
            .checked_add(length as u64)
            .filter(|end| *end <= self.length)
        else {
            return Ok(None);
        };
        let window_end = self.window_start + self.window.len() as u64;
        if offset < self.window_start || end > window_end {
            self.fill(offset, length)?;
        }
        let start = usize::try_from(offset - self.window_start).unwrap_or(usize::MAX);
        Ok(self.window.get(start..start.saturating_add(length)))
    }

    /// The frame at `offset`, if a valid one is there.
    pub(crate) fn frame(&mut self, offset: u64) -> Result<Option<Frame<'_>>, Error> {
        self.frame_since(self.segment.sequence, offset)
    }

    /// The same, also of the file's earlier lives back to segment `oldest`.
    fn frame_since(&mut self, oldest: u64, offset: u64) -> Result<Option<Frame<'_>>, Error> {
        let sequences = oldest..=self.segment.sequence;
        let Some(bytes) = self.bytes(offset, FRAME_HEADER_BYTES)? else {
            return Ok(None);
        };
        let Some(header) = decode_frame_header(bytes) else {
            return Ok(None);
        };
        if !sequences.contains(&header.sequence) || u64::from(header.offset) != offset {
            return Ok(None);
        }
        let Some(length) = FRAME_HEADER_BYTES.checked_add(header.body_length as usize) else {
            return Ok(None);
        };
        let Some(bytes) = self.bytes(offset, length)? else {
            return Ok(None);
        };
        if !verify_frame(&header, bytes) {
            return Ok(None);
        }
        Ok(Some(Frame {
            sequence: header.sequence,
            offset,
            length: length as u64,
            previous: header.previous,
            checksum: header.checksum,
            body: bytes.get(FRAME_HEADER_BYTES..).unwrap_or_default(),
        }))
    }

    /// Whether a frame of this segment was begun at `offset`.
    pub(crate) fn is_frame_begun(&mut self, offset: u64) -> Result<bool, Error> {
        let sequence = self.segment.sequence;
        let header = self
            .bytes(offset, FRAME_HEADER_BYTES)?
            .and_then(decode_frame_header);
        Ok(header.is_some_and(|header| {
            header.sequence == sequence && u64::from(header.offset) == offset
        }))
    }

    /// Whether the file ends within the frame at `offset`, or too early to show that there is
    /// none.
    pub(crate) fn ends_within_frame(&mut self, offset: u64) -> Result<bool, Error> {
        let Some(header) = self.bytes(offset, FRAME_HEADER_BYTES)? else {
            return Ok(true);
        };
        let body = decode_frame_header(header).map_or(0, |header| header.body_length);
        let end = offset + FRAME_HEADER_BYTES as u64 + u64::from(body);
        Ok(end > self.length && self.is_frame_begun(offset)?)
    }

    /// Offset of the first valid frame after `offset`, which must be aligned.
    ///
    /// Whole frames of the file's earlier lives are passed over: what looks like a frame
    /// of this segment in one of them is a value, made up by a client.
    pub(crate) fn find_frame_after(&mut self, offset: u64) -> Result<Option<u64>, Error> {
        let own = self.segment.sequence;
        let mut position = offset;
        while let Some(candidate) = self.find_magic(position)? {
            let found = self.frame_since(0, candidate)?;
            let found = found.map(|frame| (frame.sequence, frame.length));
            position = match found {
                Some((sequence, _)) if sequence == own && candidate > offset => {
                    return Ok(Some(candidate));
                }
                Some((_, length)) => (candidate + length).next_multiple_of(ALIGNMENT),
                None => candidate + ALIGNMENT,
            };
        }
        Ok(None)
    }

    /// Offset of the first aligned bytes from `position` on that a frame could begin with.
    fn find_magic(&mut self, mut position: u64) -> Result<Option<u64>, Error> {
        let magic = FRAME_MAGIC.to_le_bytes();
        while position < self.length {
            let available = usize::try_from(self.length - position).unwrap_or(usize::MAX);
            let length = available.min(SEARCHED_BYTES);
            let Some(bytes) = self.bytes(position, length)? else {
                return Ok(None);
            };
            let mut chunks = bytes.chunks_exact(ALIGNMENT as usize);
            if let Some(found) = chunks.position(|chunk| chunk.starts_with(&magic)) {
                return Ok(Some(position + found as u64 * ALIGNMENT));
            }
            position += length as u64;
        }
        Ok(None)
    }

    fn fill(&mut self, offset: u64, length: usize) -> Result<(), Error> {
        let available = usize::try_from(self.length - offset).unwrap_or(usize::MAX);
        let wanted = length.max(WINDOW_BYTES).min(available);
        if self.window.len() < wanted {
            self.window = vec![0; wanted];
        }
        self.window.truncate(wanted);
        self.window_start = offset;
        let count = self
            .segment
            .file
            .read_at(offset, &mut self.window)
            .map_err(|source| Error::io("read", &self.segment.path, source))?;
        self.window.truncate(count);
        Ok(())
    }
}

/// Frames start at multiples of this.
const ALIGNMENT: u64 = 8;
/// Read at once.
const WINDOW_BYTES: usize = 1 << 20;
/// Searched at once for a frame, within what was read.
const SEARCHED_BYTES: usize = 4 << 10;

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::record::{Kind, RecordHeader, encode_record, seal_frame};
    use crate::storage::{MemoryStorage, Storage};

    /// A frame for `offset` of segment `sequence` with one value.
    fn frame(sequence: u64, offset: u32, value: &[u8]) -> Vec<u8> {
        let mut frame = vec![0; FRAME_HEADER_BYTES];
        encode_record(&mut frame, RecordHeader::plain(Kind::Entry), value);
        seal_frame(&mut frame, sequence, offset, 7);
        frame
    }

    #[test]
    fn a_value_in_a_recycled_segment_is_no_frame_whatever_it_looks_like() {
        let path = Path::new("/segment");
        let file = MemoryStorage::new().create(path).unwrap();
        let segment = Segment::new(5, path.into(), file, 0);
        let write = |offset: u32, frame: &[u8]| {
            segment.file.write_at(offset.into(), frame).unwrap();
        };
        let found = || SegmentReader::open(&segment)?.find_frame_after(4096);
        for offset in [4096, 8192] {
            // A value begins behind the headers of its frame and of its record.
            let value = frame(5, offset + 64, b"made up");
            write(offset, &frame(3, offset, &value));
        }
        assert_eq!(found().unwrap(), None);
        write(16384, &frame(5, 16384, b"written"));
        assert_eq!(found().unwrap(), Some(16384));
    }
}
