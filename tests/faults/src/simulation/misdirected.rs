//! A write to the log that the disk has confirmed and put in another place.
//!
//! One write is one frame (docs/formats/wal.md). Its own place is left empty, and whatever
//! was in the other place is gone. The end of the log is spared: damage there cannot be told
//! from a write that was never finished, and the log does not promise to see it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use quoin_raft::storage::{FaultyStorage, Storage};

use super::random::Random;

/// A frame of the log.
struct Frame {
    /// Position among the segments.
    segment: usize,
    bytes: Range<usize>,
}

/// Moves a frame of the log on `disk`, which must have no other fault; returns the segment
/// that lacks it now. Does nothing to a log that is too short.
pub(super) fn misdirect(disk: &FaultyStorage, random: &mut Random) -> Option<PathBuf> {
    let mut segments = disk.files();
    segments.retain(|(path, _)| sequence(path).is_some());
    let frames = frames(&segments);
    let (old, spared) = frames.split_at(frames.len().checked_sub(SPARED_COUNT)?);
    let mut below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap_or(0);
    let frame = old.get(below(old.len()))?;
    let segment = below(segments.len());
    let ((from, written), (to, there)) = (segments.get(frame.segment)?, segments.get(segment)?);
    let written = written.get(frame.bytes.clone())?;
    let start = below(there.len().checked_sub(written.len())?) / ALIGNMENT * ALIGNMENT;
    let is_hit = |other: &Frame| {
        let Range { start: first, end } = other.bytes;
        other.segment == segment && first < start + written.len() && start < end
    };
    if is_hit(frame) || spared.iter().any(is_hit) {
        return None;
    }
    put(disk, from, frame.bytes.start, &vec![0; written.len()]).ok()?;
    put(disk, to, start, written).ok()?;
    Some(from.clone())
}

fn put(disk: &FaultyStorage, path: &Path, offset: usize, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path)?;
    file.write_at(offset as u64, bytes)?;
    file.sync_data()
}

/// The sequence of a segment; nothing for any other file.
fn sequence(path: &Path) -> Option<u64> {
    let digits = path.file_name()?.to_str()?.strip_suffix(".wal")?;
    u64::from_str_radix(digits, 16).ok()
}

/// The frames of all segments, oldest first.
fn frames(segments: &[(PathBuf, Vec<u8>)]) -> Vec<Frame> {
    let mut frames = Vec::new();
    for (segment, (path, content)) in segments.iter().enumerate() {
        let mut start = SEGMENT_HEADER_BYTES;
        while let Some(end) = frame_end(path, content, start) {
            let bytes = start..end;
            frames.push(Frame { segment, bytes });
            start = end;
        }
    }
    frames
}

/// Where the frame ends that begins at `start`, if one of this segment does.
fn frame_end(path: &Path, content: &[u8], start: usize) -> Option<usize> {
    let header = content.get(start..)?.strip_prefix(b"QWF1")?;
    let (length, header) = header.split_first_chunk()?;
    let is_own = u64::from_le_bytes(*header.first_chunk()?) == sequence(path)?;
    is_own.then_some(start + FRAME_HEADER_BYTES + u32::from_le_bytes(*length) as usize)
}

/// The last frame, which may be torn or not synced yet, and the one that is the last then.
const SPARED_COUNT: usize = 2;
const SEGMENT_HEADER_BYTES: usize = 4096;
const FRAME_HEADER_BYTES: usize = 32;
/// Frames are looked for at multiples of this.
const ALIGNMENT: usize = 8;
