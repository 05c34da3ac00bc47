//! Cuts the elements of one repeated field out of replies while their bytes arrive.
//!
//! A reply of hundreds of megabytes can then be checked element by element, without being
//! assembled. [`super::Rows`] is cheaper where a count is enough.

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::decode_varint;

use crate::connection::{Failure, frames::PREFIX_BYTES};

/// Most bytes of a field's key together with its length or number.
const HEAD_BYTES_MAX: usize = 20;

/// An incremental parser of a gRPC body.
#[derive(Debug)]
pub struct Items {
    /// Field numbers from the message down to the repeated field.
    path: &'static [u64],
    /// Bytes received and not yet parsed.
    buffer: BytesMut,
    /// Offset of `buffer` in the body.
    offset: usize,
    /// Offsets at which the open messages end, outermost first.
    ends: Vec<usize>,
    /// Bit `n` is set once a top-level field `n` held a number other than zero.
    flags: u64,
}

impl Items {
    /// A parser for the field that `path` leads to.
    #[must_use]
    pub fn new(path: &'static [u64]) -> Self {
        Self {
            path,
            buffer: BytesMut::new(),
            offset: 0,
            ends: Vec::new(),
            flags: 0,
        }
    }

    /// Takes the next bytes of the body.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next encoded element, or `None` until more bytes are fed.
    ///
    /// # Errors
    /// The body is not protobuf of the expected shape.
    pub fn pop(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            while self.ends.last() == Some(&self.offset) {
                self.ends.pop();
            }
            let Some(&end) = self.ends.last() else {
                let Some(mut length) = self.buffer.get(1..PREFIX_BYTES) else {
                    return Ok(None);
                };
                let length = length.get_u32() as usize;
                self.enter(PREFIX_BYTES, length);
                continue;
            };
            let mut rest = &self.buffer[..];
            let head =
                decode_varint(&mut rest).and_then(|key| Ok((key, decode_varint(&mut rest)?)));
            let (key, number) = match head {
                Ok(head) => head,
                Err(_) if self.buffer.len() < HEAD_BYTES_MAX => return Ok(None),
                Err(error) => return Err(error.into()),
            };
            let head_bytes = self.buffer.len() - rest.len();
            let (field, depth) = (key >> 3, self.ends.len());
            let length = match key & 7 {
                0 => 0,
                2 => usize::try_from(number).unwrap_or(usize::MAX),
                _ => usize::MAX,
            };
            if length.saturating_add(head_bytes) > end - self.offset {
                return Err(Failure::Transport("malformed reply".to_owned()));
            }
            if key & 7 == 0 && depth == 1 && number != 0 && field < 64 {
                self.flags |= 1 << field;
            }
            let is_on_path = self.path.get(depth - 1) == Some(&field);
            if is_on_path && depth < self.path.len() {
                self.enter(head_bytes, length);
                continue;
            }
            if self.buffer.len() < head_bytes + length {
                return Ok(None);
            }
            self.buffer.advance(head_bytes);
            self.offset += head_bytes + length;
            let content = self.buffer.split_to(length);
            if is_on_path {
                return Ok(Some(content.freeze()));
            }
        }
    }

    /// Whether a message so far had its top-level boolean `field` set.
    #[must_use]
    pub const fn has_flag(&self, field: u32) -> bool {
        self.flags & (1 << field) != 0
    }

    fn enter(&mut self, head_bytes: usize, length: usize) {
        self.buffer.advance(head_bytes);
        self.offset += head_bytes;
        self.ends.push(self.offset + length);
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quoin_proto::{
        etcdserverpb::{RangeResponse, RangeStreamResponse, WatchResponse},
        mvccpb::KeyValue,
    };

    use super::*;
    use crate::connection::Frames;

    #[test]
    fn elements_are_cut_out_across_chunks_and_messages() {
        let pair = KeyValue {
            value: vec![7; 300].into(),
            ..KeyValue::default()
        };
        let message = Frames::single(&RangeStreamResponse {
            range_response: Some(RangeResponse {
                kvs: vec![pair.clone(); 3],
                count: 1 << 40,
                ..RangeResponse::default()
            }),
        });
        let body = message.repeat(2);
        for step in [1, 7, 4096] {
            let (mut items, mut found) = (Items::new(&[1, 2]), Vec::new());
            for chunk in body.chunks(step) {
                items.feed(chunk);
                while let Some(item) = items.pop().unwrap() {
                    found.push(KeyValue::decode(item).unwrap());
                }
            }
            assert_eq!(found, vec![pair.clone(); 6]);
        }
    }

    #[test]
    fn flags_are_kept_and_overlong_fields_refused() {
        let mut items = Items::new(&[11]);
        items.feed(&Frames::single(&WatchResponse {
            canceled: true,
            ..WatchResponse::default()
        }));
        assert_eq!(items.pop().unwrap(), None);
        assert!(items.has_flag(4) && !items.has_flag(3));
        items.feed(&[0, 0, 0, 0, 2, 0x12, 90]);
        assert!(items.pop().is_err());
    }
}
