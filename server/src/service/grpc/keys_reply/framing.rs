//! The bytes of a reply around its pairs: the gRPC prefix, headers, and the keys and lengths of
//! nested messages. No I/O. Source: the protobuf encoding.

use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use quoin_proto::raw::{RangeResponse, TxnResponse, response_op::Response};
use tonic::Status;

use super::pass::Measured;
use crate::service::{grpc::unary::PREFIX_BYTES, status};

/// `responses` of a TxnResponse.
const TXN_RESPONSES: u32 = 3;

/// An encoded reply with gaps where its pairs belong.
#[derive(Debug)]
pub(super) struct Framing {
    bytes: Bytes,
    /// The bytes in front of each gap, and those of the gap. The last gap is empty.
    gaps: VecDeque<(usize, usize)>,
}

/// One encoded message, and each gap's offset and size.
#[derive(Default)]
struct Part {
    bytes: Vec<u8>,
    gaps: Vec<(usize, usize)>,
}

/// Hands out the measurements in the order of the responses.
struct Responses<'a> {
    measured: &'a [Measured],
    place: usize,
}

impl Framing {
    /// The framing of `response`, and the length of the whole message.
    ///
    /// # Errors
    /// The length does not fit the prefix.
    pub(super) fn new(response: Response, measured: &[Measured]) -> Result<(Self, usize), Status> {
        let mut part = Part::default();
        part.bytes.reserve(64);
        part.bytes.put_bytes(0, PREFIX_BYTES);
        part.put(response, &mut Responses { measured, place: 0 });
        let length = part.len() - PREFIX_BYTES;
        let prefix = u32::try_from(length).map_err(|_| status::reply_too_large(length))?;
        part.bytes[1..PREFIX_BYTES].copy_from_slice(&prefix.to_be_bytes());
        let (mut start, end) = (0, (part.bytes.len(), 0));
        let gaps = part.gaps.into_iter().chain([end]);
        let gaps = gaps.map(|(at, size)| (at - std::mem::replace(&mut start, at), size));
        let (gaps, bytes) = (gaps.collect(), part.bytes.into());
        Ok((Self { bytes, gaps }, length))
    }

    /// As [`Self::fill`], but pairs that go into one gap are not copied: the result is the bytes
    /// before them, the pairs, and the bytes after them.
    pub(super) fn surround(&mut self, pairs: Bytes) -> [Bytes; 3] {
        let before = self.fill(Bytes::new());
        match self.gaps.front_mut() {
            Some((_, gap)) if *gap >= pairs.len() => {
                *gap -= pairs.len();
                [before, pairs, self.fill(Bytes::new())]
            }
            _ => [before, self.fill(pairs), Bytes::new()],
        }
    }

    /// Puts the next encoded pairs into the gaps, and returns the bytes that are complete.
    pub(super) fn fill(&mut self, mut pairs: Bytes) -> Bytes {
        let mut out = Vec::with_capacity(pairs.len() + self.bytes.len().min(pairs.len() + 256));
        while let Some((before, gap)) = self.gaps.front_mut() {
            out.put((&mut self.bytes).take(std::mem::take(before)));
            let count = pairs.len().min(*gap);
            out.put((&mut pairs).take(count));
            *gap -= count;
            if *gap > 0 {
                break;
            }
            self.gaps.pop_front();
        }
        out.into()
    }
}

impl Part {
    fn len(&self) -> usize {
        self.bytes.len() + self.gaps.iter().map(|(_, size)| size).sum::<usize>()
    }

    fn put(&mut self, response: Response, responses: &mut Responses<'_>) {
        match response {
            Response::ResponseRange(range) => {
                range.encode_raw(&mut self.bytes);
                let totals = self.put_gap(responses).totals;
                let tail = RangeResponse {
                    more: totals.more,
                    count: totals.count,
                    ..RangeResponse::default()
                };
                tail.encode_raw(&mut self.bytes);
            }
            Response::ResponsePut(put) => {
                put.encode_raw(&mut self.bytes);
                self.put_gap(responses);
            }
            Response::ResponseDeleteRange(delete) => {
                delete.encode_raw(&mut self.bytes);
                self.put_gap(responses);
            }
            Response::ResponseTxn(txn) => self.put_txn(txn, responses),
        }
    }

    fn put_txn(&mut self, mut txn: TxnResponse, responses: &mut Responses<'_>) {
        let operations = std::mem::take(&mut txn.responses);
        txn.encode_raw(&mut self.bytes);
        for response in operations.into_iter().filter_map(|it| it.response) {
            // The fields of a ResponseOp.
            let field = match response {
                Response::ResponseRange(_) => 1,
                Response::ResponsePut(_) => 2,
                Response::ResponseDeleteRange(_) => 3,
                Response::ResponseTxn(_) => 4,
            };
            let mut inner = Self::default();
            inner.put(response, responses);
            let length = inner.len() as u64;
            self.put_head(
                TXN_RESPONSES,
                1 + encoded_len_varint(length) as u64 + length,
            );
            self.put_head(field, length);
            let offset = self.bytes.len();
            let gaps = inner.gaps.into_iter();
            self.gaps.extend(gaps.map(|(at, size)| (offset + at, size)));
            self.bytes.extend(inner.bytes);
        }
    }

    fn put_head(&mut self, field: u32, length: u64) {
        encode_key(field, WireType::LengthDelimited, &mut self.bytes);
        encode_varint(length, &mut self.bytes);
    }

    /// Leaves room for the pairs of the next response.
    fn put_gap(&mut self, responses: &mut Responses<'_>) -> Measured {
        let place = responses.place;
        responses.place += 1;
        match responses.measured.split_first() {
            Some((next, rest)) if next.place == place => {
                responses.measured = rest;
                self.gaps.push((self.bytes.len(), next.bytes));
                *next
            }
            _ => Measured::default(),
        }
    }
}
