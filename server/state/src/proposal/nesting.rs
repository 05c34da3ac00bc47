//! Decodes transactions that are nested deeper than prost allows.
//!
//! prost stops at 100 nested messages, which is 48 nested transactions; etcd takes as many as
//! `--max-txn-ops`. These functions descend into transactions themselves, bounded by
//! [`DEPTH_MAX`], and leave every other field to the generated code.

use bytes::{Buf, BufMut, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};
use quoin_proto::{
    etcdserverpb::{RequestOp, TxnRequest, request_op},
    quoinpb::command::Request,
};

use super::Envelope;

/// Levels of transactions below the outermost: all that etcd's default `--max-txn-ops` allows.
pub const DEPTH_MAX: usize = 128;

/// The depth up to which plain prost decodes a command, and so every release applies it.
pub const PORTABLE_DEPTH_MAX: usize = 48;

/// A Txn request of any depth. A transaction beyond [`DEPTH_MAX`] is decoded as an empty one,
/// so the caller must refuse a request whose [`depth`] exceeds that limit.
#[derive(Debug, Default)]
pub struct DeepTxn(pub TxnRequest);

impl Message for DeepTxn {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.0.encode_raw(buffer);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        _context: DecodeContext,
    ) -> Result<(), DecodeError> {
        merge_txn_field(&mut self.0, tag, wire_type, buffer, 0)
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Levels of transactions below `txn`.
pub fn depth(txn: &TxnRequest) -> usize {
    let operations = txn.success.iter().chain(&txn.failure);
    let depths = operations.map(|operation| match &operation.request {
        Some(request_op::Request::RequestTxn(nested)) => 1 + depth(nested),
        _ => 0,
    });
    depths.max().unwrap_or(0)
}

/// The comparisons and operations of an encoded transaction at all depths, up to its first
/// malformed field. Nothing is allocated: decoded, a part takes a hundred times its two bytes.
pub fn parts_count(encoded: &[u8]) -> usize {
    fn count(txn: &[u8], level: usize) -> usize {
        let parts = messages_in(txn).map(|(tag, part)| {
            let is_operation = matches!(tag, TXN_SUCCESS | TXN_FAILURE) && level < DEPTH_MAX;
            let nested = messages_in(part).filter(|(tag, _)| is_operation && *tag == OPERATION_TXN);
            1 + nested.map(|(_, txn)| count(txn, level + 1)).sum::<usize>()
        });
        parts.sum()
    }
    count(encoded, 0)
}

/// The length-delimited fields of a message.
pub fn messages_in(mut encoded: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !encoded.is_empty() {
            let (tag, wire_type) = encoding::decode_key(&mut encoded).ok()?;
            if wire_type == WireType::LengthDelimited {
                let length = usize::try_from(encoding::decode_varint(&mut encoded).ok()?).ok()?;
                return Some((tag, encoded.split_off(..length)?));
            }
            encoding::skip_field(wire_type, tag, &mut encoded, DecodeContext::default()).ok()?;
        }
        None
    })
}

/// Decodes a replicated command. Its transaction is cut off like a [`DeepTxn`].
///
/// # Errors
/// The bytes are not a command.
pub fn decode_command(mut encoded: Bytes) -> Result<Envelope, DecodeError> {
    let mut command = Envelope::default();
    while encoded.has_remaining() {
        let (tag, wire_type) = encoding::decode_key(&mut encoded)?;
        if tag != COMMAND_TXN {
            command.merge_field(tag, wire_type, &mut encoded, DecodeContext::default())?;
            continue;
        }
        let mut txn = match command.request.take() {
            Some(Request::Txn(earlier)) => earlier,
            _ => TxnRequest::default(),
        };
        merge_txn(&mut txn, take_message(wire_type, &mut encoded)?, 0)?;
        command.request = Some(Request::Txn(txn));
    }
    Ok(command)
}

fn merge_txn(txn: &mut TxnRequest, mut encoded: Bytes, level: usize) -> Result<(), DecodeError> {
    while level <= DEPTH_MAX && encoded.has_remaining() {
        let (tag, wire_type) = encoding::decode_key(&mut encoded)?;
        merge_txn_field(txn, tag, wire_type, &mut encoded, level)?;
    }
    Ok(())
}

fn merge_txn_field(
    txn: &mut TxnRequest,
    tag: u32,
    wire_type: WireType,
    buffer: &mut impl Buf,
    level: usize,
) -> Result<(), DecodeError> {
    let branch = match tag {
        TXN_SUCCESS => &mut txn.success,
        TXN_FAILURE => &mut txn.failure,
        _ => return txn.merge_field(tag, wire_type, buffer, DecodeContext::default()),
    };
    branch.push(decode_operation(take_message(wire_type, buffer)?, level)?);
    Ok(())
}

fn decode_operation(mut encoded: Bytes, level: usize) -> Result<RequestOp, DecodeError> {
    let mut operation = RequestOp::default();
    while encoded.has_remaining() {
        let (tag, wire_type) = encoding::decode_key(&mut encoded)?;
        if tag != OPERATION_TXN {
            operation.merge_field(tag, wire_type, &mut encoded, DecodeContext::default())?;
            continue;
        }
        // Protobuf merges a message field that occurs twice.
        let mut txn = match operation.request.take() {
            Some(request_op::Request::RequestTxn(earlier)) => earlier,
            _ => TxnRequest::default(),
        };
        merge_txn(&mut txn, take_message(wire_type, &mut encoded)?, level + 1)?;
        operation.request = Some(request_op::Request::RequestTxn(txn));
    }
    Ok(operation)
}

/// Splits the length-delimited field at the front off `buffer`, without a copy.
fn take_message(wire_type: WireType, buffer: &mut impl Buf) -> Result<Bytes, DecodeError> {
    let mut message = Bytes::new();
    encoding::bytes::merge(wire_type, &mut message, buffer, DecodeContext::default())?;
    Ok(message)
}

/// Field numbers, from proto/definitions.
const COMMAND_TXN: u32 = 3;
const TXN_SUCCESS: u32 = 2;
const TXN_FAILURE: u32 = 3;
const OPERATION_TXN: u32 = 4;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quoin_proto::etcdserverpb::{Compare, PutRequest};

    use super::*;

    /// A put below `depth` transactions, in alternating branches.
    fn nested(depth: usize) -> TxnRequest {
        let put = request_op::Request::RequestPut(PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        });
        let around = |request, level: usize| {
            let mut txn = TxnRequest {
                compare: vec![Compare::default()],
                ..TxnRequest::default()
            };
            let request = Some(request);
            [&mut txn.success, &mut txn.failure][level % 2].push(RequestOp { request });
            txn
        };
        (0..depth).fold(around(put, 0), |inner, level| {
            around(request_op::Request::RequestTxn(inner), level)
        })
    }

    fn command(depth: usize) -> Envelope {
        Envelope::client(None, Request::Txn(nested(depth)))
    }

    #[test]
    fn every_accepted_depth_decodes_as_it_was_encoded() {
        for levels in [0, 1, PORTABLE_DEPTH_MAX + 1, DEPTH_MAX] {
            let txn = nested(levels);
            assert_eq!(depth(&txn), levels);
            let encoded = Bytes::from(txn.encode_to_vec());
            assert_eq!(DeepTxn::decode(encoded).unwrap().0, txn);
            let encoded = command(levels).encode_to_vec().into();
            assert_eq!(decode_command(encoded), Ok(command(levels)));
        }
    }

    #[test]
    fn plain_prost_decodes_the_portable_depth_and_no_more() {
        let decodes = |depth| Envelope::decode(&*command(depth).encode_to_vec()).is_ok();
        assert!(decodes(PORTABLE_DEPTH_MAX));
        assert!(!decodes(PORTABLE_DEPTH_MAX + 1));
    }

    #[test]
    fn decoding_stops_one_level_beyond_the_limit() {
        // Built from the inside out, because encoding a message this deep would recurse.
        let mut reversed = Vec::new();
        for key in [0x22, 0x12].into_iter().cycle().take(200_000) {
            let mut head = vec![key];
            encoding::encode_varint(reversed.len() as u64, &mut head);
            reversed.extend(head.into_iter().rev());
        }
        reversed.reverse();
        let decoded = DeepTxn::decode(Bytes::from(reversed)).unwrap();
        assert_eq!(depth(&decoded.0), DEPTH_MAX + 1);
    }

    proptest! {
        #[test]
        fn damaged_commands_decode_as_prost_decodes_them(
            changes in proptest::collection::vec((any::<prop::sample::Index>(), 0..48_u8), 0..4),
        ) {
            let mut encoded = command(3).encode_to_vec().repeat(2);
            for (place, byte) in changes {
                *place.get_mut(&mut encoded) = byte;
            }
            let expected = Envelope::decode(&*encoded).ok();
            prop_assert_eq!(decode_command(encoded.into()).ok(), expected);
        }
    }
}
