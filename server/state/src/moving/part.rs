//! A step that is too large for one entry. Its parts wait in rows, and the last applies them all.
//!
//! A small transaction can rewrite many large values, and a revision becomes visible as a whole.

use bytes::Bytes;
use prost::Message;
use quoin_store::backend::{ReadTransaction, Table};

use super::MoveStep;

/// Begins the key of a row of [`Table::Meta`]. The part's number follows, big-endian.
const ROW_PREFIX: &[u8] = b"quoinMovePart";
const PART_BYTES: usize = 512 << 10;

/// See [`MoveStep::Part`]. The default only drops the parts that a failed session has left.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Part {
    /// Counts from 0, which drops all earlier parts.
    #[prost(uint32, tag = "1")]
    pub(crate) number: u32,
    /// A piece of the encoded command; empty to apply the pieces before it.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) bytes: Bytes,
}

impl Part {
    /// The limit on the encoded step, which every member keeps in memory.
    pub const STEP_BYTES_MAX: usize = 256 << 20;

    /// The parts that stage `step`, and the one that then applies it.
    pub fn split(step: &MoveStep) -> (Vec<Self>, Self) {
        let mut encoded = Vec::with_capacity(step.encoded_len());
        step.encode(&mut encoded);
        let (mut bytes, mut parts, mut number) = (Bytes::from(encoded), Vec::new(), 0);
        while !bytes.is_empty() {
            let bytes = bytes.split_to(PART_BYTES.min(bytes.len()));
            parts.push(Self { number, bytes });
            number += 1;
        }
        (parts, Self { number, bytes })
    }

    /// Whether the state has parts that were not applied.
    pub fn is_any_staged(view: &ReadTransaction) -> bool {
        view.row(Table::Meta, &Self::row_key(0)).is_some()
    }

    pub(crate) fn row_key(number: u32) -> Vec<u8> {
        [ROW_PREFIX, &number.to_be_bytes()].concat()
    }
}
