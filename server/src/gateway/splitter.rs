//! Cuts a request body into its JSON objects as the bytes arrive.
//!
//! The splitter only tracks strings and brackets, so it reads each byte once however the body
//! is chunked. It enforces the limits on size and nesting before a parser sees the object.

use bytes::{Buf as _, Bytes, BytesMut};
use tonic::Status;

use super::error;

/// Deepest nesting of objects and arrays: about 40 nested transactions. It is below the
/// recursion limits of the JSON parser and of the protobuf decoder.
pub(super) const DEPTH_MAX: usize = 124;

/// Most fields and array elements in one object. Each costs hundreds of bytes once parsed, and
/// that happens before the caller is identified. A transaction of 128 operations has about 1,000.
const VALUES_COUNT_MAX: usize = 100_000;

/// The state between two chunks of a body.
#[derive(Debug)]
pub(super) struct Splitter {
    /// The part of the current object that earlier chunks held.
    object: BytesMut,
    /// Open objects and arrays; zero between two objects.
    depth: usize,
    /// Opening brackets and commas in the current object: one for each field and element.
    values_count: usize,
    place: Place,
    bytes_max: usize,
}

#[derive(Clone, Copy, Debug)]
enum Place {
    Structure,
    String,
    /// After a backslash in a string.
    Escape,
}

impl Splitter {
    /// Bytes held of an object that is not complete.
    pub(super) fn held_bytes(&self) -> usize {
        self.object.len()
    }

    /// A splitter for objects of at most `bytes_max` bytes each.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            object: BytesMut::new(),
            depth: 0,
            values_count: 0,
            place: Place::Structure,
            bytes_max,
        }
    }

    /// Consumes `chunk` up to the end of the next object and returns that object. Returns
    /// `None` when `chunk` is used up.
    ///
    /// # Errors
    /// The value is not an object, is too long, has too many parts or is nested too deeply.
    pub(super) fn next(&mut self, chunk: &mut Bytes) -> Result<Option<Bytes>, Status> {
        if self.depth == 0 {
            self.values_count = 0;
            let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
            chunk.advance(chunk.iter().take_while(is_space).count());
            if chunk.first().is_some_and(|first| *first != b'{') {
                return Err(error::malformed(&"a request must be a JSON object"));
            }
        }
        let Some(length) = self.scan(chunk)? else {
            self.object.extend_from_slice(&std::mem::take(chunk));
            return Ok(None);
        };
        let tail = chunk.split_to(length);
        if self.object.is_empty() {
            return Ok(Some(tail));
        }
        self.object.extend_from_slice(&tail);
        Ok(Some(std::mem::take(&mut self.object).freeze()))
    }

    /// Checks that the body did not end inside an object.
    ///
    /// # Errors
    /// It did.
    pub(super) fn finish(&self) -> Result<(), Status> {
        match self.depth {
            0 => Ok(()),
            _ => Err(error::malformed(&"the body ends inside an object")),
        }
    }

    /// The length of the prefix of `chunk` that completes the current object.
    fn scan(&mut self, chunk: &[u8]) -> Result<Option<usize>, Status> {
        let room = self.bytes_max.saturating_sub(self.object.len());
        for (position, byte) in chunk.iter().enumerate() {
            if position == room {
                return Err(error::too_large(self.bytes_max));
            }
            match (self.place, byte) {
                (Place::Escape, _) | (Place::Structure, b'"') => self.place = Place::String,
                (Place::String, b'\\') => self.place = Place::Escape,
                (Place::String, b'"') => self.place = Place::Structure,
                (Place::Structure, b'{' | b'[') if self.depth == DEPTH_MAX => {
                    let detail = format_args!("nested deeper than {DEPTH_MAX} levels");
                    return Err(error::malformed(&detail));
                }
                (Place::Structure, b'{' | b'[' | b',') => {
                    self.depth += usize::from(*byte != b',');
                    self.values_count += 1;
                    if self.values_count > VALUES_COUNT_MAX {
                        let detail = format_args!("more than {VALUES_COUNT_MAX} values");
                        return Err(error::malformed(&detail));
                    }
                }
                (Place::Structure, b'}' | b']') => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(position + 1));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }
}
