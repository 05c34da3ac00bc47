//! Layouts: where the records of a block are in the block file.
//!
//! A member keeps every layout in memory, at two or three bytes a record, so that one `pread`
//! fetches a record. The stored row also has each record's CRC-32C, from which a compaction takes
//! its hash. Bytes: "Layout" in docs/formats/backend.md.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};
use quoin_base::revision::Revision;

use super::block::{Block, BlockEntry, VERSION, block_bytes, open, seal};

/// Extents are aligned to this, so that a torn write cannot reach the block beside it.
pub(crate) const SECTOR_BYTES: u64 = 4096;

/// Checksum, version, records count.
const HEADER_BYTES: usize = 12;
/// The low bits of a record's first number say how its revision follows from the one before.
const STEP_BITS: u32 = 2;
const NEXT_MAIN: u64 = 0;
const NEXT_SUB: u64 = 1;
const LATER_MAIN: u64 = 2;
const ANY_LATER: u64 = 3;
/// Keeps sums of offsets and lengths far from an overflow.
const SECTOR_MAX: u64 = 1 << 48;

/// Varints: the block's first sector, and then the length and revision of each record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layout(Box<[u8]>);

/// The place of one record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Slot {
    pub(crate) revision: Revision,
    pub(crate) offset: u64,
    /// Without its checksum or seal.
    pub(crate) bytes: usize,
}

/// A layout as the engine stores it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LayoutRow {
    pub(crate) layout: Layout,
    pub(crate) checksums: Vec<u32>,
}

impl Layout {
    /// The records in order, if each is stored with `overhead_bytes` more.
    pub(crate) fn slots(&self, overhead_bytes: usize) -> impl Iterator<Item = Slot> {
        let mut rest = &self.0[..];
        let mut next = move || {
            rest.has_remaining()
                .then(|| decode_varint(&mut rest).ok())?
        };
        let mut end = next().unwrap_or(0).min(SECTOR_MAX) * SECTOR_BYTES;
        let mut revision = Revision::ZERO;
        std::iter::from_fn(move || {
            let number = next()?;
            let (distance, sub) = match number % (1 << STEP_BITS) {
                NEXT_MAIN => (1, 0),
                NEXT_SUB => (0, revision.sub.checked_add(1)?),
                LATER_MAIN => (next()?, 0),
                _ => (next()?, next()?.try_into().ok()?),
            };
            revision = Revision::new(revision.main.checked_add_unsigned(distance)?, sub);
            let (offset, bytes) = (end, u32::try_from(number >> STEP_BITS).ok()? as usize);
            end += (bytes + overhead_bytes) as u64;
            Some(Slot {
                revision,
                offset,
                bytes,
            })
        })
    }

    pub(crate) fn slot(&self, revision: Revision, overhead_bytes: usize) -> Option<Slot> {
        self.slots(overhead_bytes)
            .find(|it| it.revision == revision)
    }

    /// Begins to load the bytes into the processor's cache.
    pub(crate) fn prefetch(&self) {
        std::hint::black_box((self.0.first().copied(), self.0.last().copied()));
    }

    /// The whole sectors that the block takes.
    pub(crate) fn extent(&self, overhead_bytes: usize) -> Range<u64> {
        let start = self.slots(0).next().map_or(0, |first| first.offset);
        let stored = self
            .slots(0)
            .map(|slot| (slot.bytes + overhead_bytes) as u64);
        start..start + stored.sum::<u64>().next_multiple_of(SECTOR_BYTES)
    }

    /// Whether this is the layout of the block that a key row describes.
    pub(crate) fn matches(
        &self,
        entry: &BlockEntry,
        revisions: impl Iterator<Item = Revision>,
    ) -> bool {
        self.slots(0).map(|slot| slot.revision).eq(revisions)
            && block_bytes(self.slots(0).map(|slot| slot.bytes)) == entry.block_bytes as usize
    }

    /// The length of its [`LayoutRow`].
    pub(crate) fn row_bytes(&self) -> u32 {
        (HEADER_BYTES + size_of::<u32>() * self.slots(0).count() + self.0.len()) as u32
    }
}

impl LayoutRow {
    /// Of `block`, stored at `offset`.
    pub(crate) fn new(offset: u64, block: &Block) -> Self {
        debug_assert!(offset.is_multiple_of(SECTOR_BYTES));
        let (mut out, mut checksums, mut before) = (Vec::new(), Vec::new(), Revision::ZERO);
        encode_varint(offset / SECTOR_BYTES, &mut out);
        for (revision, record) in block.borrowed_records() {
            let (distance, sub) = (revision.main - before.main, revision.sub);
            let (step, numbers): (_, &[i64]) = match (distance, sub) {
                (1, 0) => (NEXT_MAIN, &[]),
                (0, _) if sub == before.sub + 1 => (NEXT_SUB, &[]),
                (_, 0) => (LATER_MAIN, &[distance]),
                _ => (ANY_LATER, &[distance, sub]),
            };
            encode_varint((record.len() as u64) << STEP_BITS | step, &mut out);
            for number in numbers {
                encode_varint(number.cast_unsigned(), &mut out);
            }
            checksums.push(crc32c::crc32c(record));
            before = revision;
        }
        let layout = Layout(out[..].into());
        Self { layout, checksums }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.layout.row_bytes() as usize);
        out.put_u32_le(0);
        out.put_u32_le(VERSION);
        out.put_u32_le(self.checksums.len() as u32);
        self.checksums.iter().for_each(|it| out.put_u32_le(*it));
        out.put_slice(&self.layout.0);
        seal(out)
    }

    /// The error says what is wrong with the bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let mut rest = open(bytes, HEADER_BYTES)?;
        let count = rest.get_u32_le() as usize;
        let checksums: Vec<_> = (0..count)
            .map_while(|_| rest.try_get_u32_le().ok())
            .collect();
        let layout = Layout(rest.into());
        if count == 0 || checksums.len() != count || layout.slots(0).count() != count {
            return Err("layout does not have the records that it counts");
        }
        Ok(Self { layout, checksums })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_has_lengths_of_one_two_and_three_bytes() {
        let (lengths, zeros) = ([1, 31, 32, 4095, 4096], [0; 4096]);
        let records = lengths.map(|it| &zeros[..it]).into_iter().zip(1..);
        let block = Block::from_records(records.map(|(it, main)| (Revision::new(main, 0), it)));
        let layout = LayoutRow::new(0, &block).layout;
        assert!(layout.slots(0).map(|it| it.bytes).eq(lengths));
    }

    #[test]
    fn a_layout_places_records_of_any_revisions_and_refuses_any_changed_byte() {
        let revisions = [(1 << 40, 7), (0, 8), (1, 0), (9, 0), (0, 5), (1, 1)].into_iter();
        let revisions = Vec::from_iter(revisions.scan(0, |main, (distance, sub)| {
            *main += distance;
            Some(Revision::new(*main, sub))
        }));
        let block = Block::from_records(revisions.iter().map(|it| (*it, &[7; 1000][..])));
        let row = LayoutRow::new(8192, &block);
        let places = row.layout.slots(4).map(|it| (it.revision, it.offset));
        assert!(places.eq(revisions.into_iter().zip((8192..).step_by(1004))));
        assert_eq!(row.layout.extent(4), 8192..16384);
        let bytes = row.encode();
        assert_eq!(bytes.len(), row.layout.row_bytes() as usize);
        assert_eq!(LayoutRow::decode(&bytes), Ok(row));
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1;
            assert!(LayoutRow::decode(&changed).is_err());
            assert!(LayoutRow::decode(&seal(bytes[..at.max(4)].into())).is_err());
        }
    }
}
