//! The codec of a segment: change sets in compressed blocks, under a chain of checksums.
//!
//! The last checksum also covers the object's name, so a reader notices a segment that is cut,
//! altered, renamed or taken from another timeline. Both sides hold one block at a time.
//! Bytes: "Segment" of docs/formats/archive.md.

use std::io::{self, Read};

use bytes::{Buf, BufMut, Bytes};
use prost::{Message, encoding::message};
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::mvcc::record::{self, Record};
use xxhash_rust::xxh3::Xxh3Default;

use crate::Object;

const MAGIC: &[u8; 8] = b"quoinseg";
const VERSION: u32 = 1;

/// A block ends with the change that takes it to this size. Twice the window of LZ4.
const BLOCK_BYTES: usize = 128 << 10;

/// The largest message of gRPC bounds a record, and so a block.
const BLOCK_BYTES_MAX: usize = (2 << 30) + BLOCK_BYTES;

/// LZ4 cannot compress further, so a short input cannot ask for much memory.
const RATIO_MAX: usize = 255;

/// Field 1 of a `ChangeSet`, with a length.
const CHANGE_KEY: u8 = 0x0a;

/// Why bytes are not the segment that their name promises.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// The input failed, or could not be unsealed.
    #[error(transparent)]
    Io(io::Error),
    /// The input ends early.
    #[error("it is cut off")]
    Cut,
    /// A later release wrote it, or the number is damaged.
    #[error("it has format {0}, and this release reads {VERSION}")]
    Version(u32),
    /// The bytes or the name are not those that were written.
    #[error("it was altered or renamed: a checksum is wrong")]
    Checksum,
    /// The content breaks a rule of the format.
    #[error("it is malformed: {0}")]
    Malformed(&'static str),
}

/// Encodes one segment into a buffer, which the caller may drain at any time.
pub struct Encoder {
    /// Encoded bytes that the caller has not taken.
    pub output: Vec<u8>,
    /// The encoded changes of the open block.
    block: Vec<u8>,
    /// Reused from block to block.
    compressed: Vec<u8>,
    hasher: Xxh3Default,
}

/// Decodes one segment. The caller may trust its changes only once `next_change` returns `None`.
pub struct Decoder<R> {
    input: R,
    name: String,
    object: Object,
    /// The changes of the current block that were not returned yet.
    block: Bytes,
    hasher: Xxh3Default,
    /// The position of the last change.
    position: Position,
}

impl Default for Encoder {
    fn default() -> Self {
        Self {
            output: [&MAGIC[..], &VERSION.to_le_bytes()].concat(),
            block: Vec::new(),
            compressed: Vec::new(),
            hasher: Xxh3Default::new(),
        }
    }
}

impl Encoder {
    /// Appends a change.
    pub fn push(&mut self, change: &Change) {
        message::encode(1, change, &mut self.block);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
    }

    /// The bytes that the encoder holds.
    pub fn buffered_bytes(&self) -> usize {
        self.output.len() + self.block.len()
    }

    /// Ends the segment that is stored as `name`, and returns the rest of the output.
    pub fn finish(mut self, name: &str) -> Vec<u8> {
        if !self.block.is_empty() {
            self.end_block();
        }
        self.hasher.update(name.as_bytes());
        self.put_block(0);
        self.output
    }

    fn end_block(&mut self) {
        let room = lz4_flex::block::get_maximum_output_size(self.block.len());
        self.compressed.resize(room, 0);
        let length = lz4_flex::block::compress_into(&self.block, &mut self.compressed);
        self.put_block(length.expect("the buffer has the largest size that LZ4 needs"));
        self.block.clear();
    }

    fn put_block(&mut self, stored_bytes: usize) {
        let start = self.output.len();
        self.output.put_u32_le(stored_bytes as u32);
        self.output.put_u32_le(self.block.len() as u32);
        self.output.put_slice(&self.compressed[..stored_bytes]);
        self.hasher.update(&self.output[start..]);
        self.output.put_u128_le(self.hasher.digest128());
    }
}

impl<R: Read> Decoder<R> {
    /// Begins to read `object`, which is stored as `name`, from its unsealed bytes.
    ///
    /// # Errors
    /// They are no segment of this format.
    pub fn open(mut input: R, name: &str, object: Object) -> Result<Self, SegmentError> {
        if read_array(&mut input)? != *MAGIC {
            return Err(SegmentError::Malformed("it does not begin as a segment"));
        }
        match u32::from_le_bytes(read_array(&mut input)?) {
            VERSION => {}
            version => return Err(SegmentError::Version(version)),
        }
        Ok(Self {
            input,
            name: name.to_owned(),
            object,
            block: Bytes::new(),
            hasher: Xxh3Default::new(),
            position: object.from,
        })
    }

    /// The next change, or once `None` at the checked end. Its bytes share their block's memory.
    ///
    /// # Errors
    /// The segment is damaged.
    pub fn next_change(&mut self) -> Result<Option<(Position, Effect)>, SegmentError> {
        if self.block.is_empty() {
            self.block = self.read_block()?;
        }
        let change = match self.block.try_get_u8() {
            Ok(CHANGE_KEY) => Change::decode_length_delimited(&mut self.block).ok(),
            Ok(_) => None,
            Err(_empty) => return self.check_end().map(|()| None),
        };
        let Some(Change {
            position,
            effect: Some(effect),
        }) = change
        else {
            return Err(SegmentError::Malformed("a change cannot be decoded"));
        };
        self.check(position, &effect)
            .map_err(SegmentError::Malformed)?;
        self.position = position;
        Ok(Some((position, effect)))
    }

    /// Passes all remaining changes to `visit`.
    ///
    /// # Errors
    /// The segment is damaged.
    pub fn for_each(mut self, visit: &mut dyn FnMut(Position, Effect)) -> Result<(), SegmentError> {
        while let Some((position, effect)) = self.next_change()? {
            visit(position, effect);
        }
        Ok(())
    }

    /// The empty block is the last.
    fn read_block(&mut self) -> Result<Bytes, SegmentError> {
        let header: [u8; 8] = read_array(&mut self.input)?;
        let mut lengths = &header[..];
        let (stored_bytes, plain_bytes) = (lengths.get_u32_le(), lengths.get_u32_le() as usize);
        let mut stored = Vec::with_capacity((stored_bytes as usize).min(2 * BLOCK_BYTES));
        (&mut self.input)
            .take(stored_bytes.into())
            .read_to_end(&mut stored)?;
        if plain_bytes == 0 {
            self.hasher.update(self.name.as_bytes());
        }
        self.hasher.update(&header);
        self.hasher.update(&stored);
        if u128::from_le_bytes(read_array(&mut self.input)?) != self.hasher.digest128() {
            return Err(SegmentError::Checksum);
        }
        if plain_bytes == 0 {
            return Ok(Bytes::new());
        }
        if plain_bytes > BLOCK_BYTES_MAX.min(stored.len().saturating_mul(RATIO_MAX)) {
            return Err(SegmentError::Malformed("a block is too large"));
        }
        let mut plain = vec![0; plain_bytes];
        match lz4_flex::block::decompress_into(&stored, &mut plain) {
            Ok(length) if length == plain_bytes => Ok(plain.into()),
            _ => Err(SegmentError::Malformed("a block cannot be decompressed")),
        }
    }

    fn check(&self, position: Position, effect: &Effect) -> Result<(), &'static str> {
        if position <= self.object.from || position < self.position || position > self.object.to {
            return Err("a change is out of order");
        }
        let step_max = u64::from(matches!(effect, Effect::Record(_)));
        if position.revision.abs_diff(self.position.revision) > step_max {
            return Err("a revision is missing");
        }
        let is_valid = match effect {
            Effect::Record(encoded) => is_record_at(encoded, position),
            Effect::Row(row) => row.table().is_some() && !row.key.is_empty(),
            Effect::Compaction(revision) => (0..=position.revision).contains(revision),
            Effect::ClearRows(()) => position == self.object.to,
            Effect::Time(_) => true,
        };
        is_valid
            .then_some(())
            .ok_or("a change is impossible at its position")
    }

    fn check_end(&mut self) -> Result<(), SegmentError> {
        if self.position.revision != self.object.to.revision {
            return Err(SegmentError::Malformed("its last revisions are missing"));
        }
        match self.input.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(SegmentError::Malformed("bytes follow its end")),
        }
    }
}

impl From<io::Error> for SegmentError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Cut,
            _ => Self::Io(error),
        }
    }
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl<R> std::fmt::Debug for Decoder<R> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Decoder")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

fn is_record_at(encoded: &Bytes, position: Position) -> bool {
    Record::decode(encoded.clone()).is_ok_and(|record| {
        position == Position::of_revision(record.mod_revision())
            && record.key_bytes() == record::key_of(encoded)
            && record.is_tombstone() == record::is_tombstone(encoded)
    })
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}
