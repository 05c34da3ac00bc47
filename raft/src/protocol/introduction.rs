//! The introduction: a process's id and the claims about its history (docs/formats/peer_wire.md).

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

use super::entry_codec::{CodecError, Reader, put_log_id_option};
use super::types::LogId;

/// The payload of an introduction, and of its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Introduction {
    /// The sender's random process id.
    pub(crate) process: u64,
    pub(crate) objection: Option<Objection>,
    pub(crate) claim: Claim,
}

/// Why the sender will not work with the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[repr(u8)]
pub(crate) enum Objection {
    #[error("the two members have different histories")]
    Forked = 1,
    #[error("another process answers at the member's peer URL")]
    Cloned = 2,
}

/// Where a member stands in its history, as of one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) term: u64,
    /// It leads, and is in contact with a quorum.
    pub(crate) is_leader: bool,
    pub(crate) committed: Option<LogId>,
    pub(crate) last: Option<LogId>,
    /// Of the payloads of `committed` and `last`; 0 for unknown.
    pub(crate) checksums: [u32; 2],
    /// See [`crate::Witness::point`].
    pub(crate) point: Bytes,
    /// The voters of its newest membership.
    pub(crate) voters: BTreeSet<u64>,
    /// Those of them that it knows to have run. Releases before 0.12.11 name none.
    pub(crate) started: BTreeSet<u64>,
}

fn put_ids(out: &mut BytesMut, ids: &BTreeSet<u64>) {
    let count = u8::try_from(ids.len()).unwrap_or(u8::MAX);
    out.put_u8(count);
    for id in ids.iter().take(count.into()) {
        out.put_u64_le(*id);
    }
}

fn take_ids(reader: &mut Reader) -> Result<BTreeSet<u64>, CodecError> {
    (0..reader.byte()?).map(|_| reader.long()).collect()
}

impl Introduction {
    pub(crate) fn encode(&self) -> Bytes {
        let (mut out, claim) = (BytesMut::with_capacity(96), &self.claim);
        out.put_u64_le(self.process);
        out.put_u8(self.objection.map_or(0, |objection| objection as u8));
        out.put_u64_le(claim.term);
        out.put_u8(claim.is_leader.into());
        put_log_id_option(&mut out, claim.committed.as_ref());
        put_log_id_option(&mut out, claim.last.as_ref());
        claim.checksums.iter().for_each(|sum| out.put_u32_le(*sum));
        let length = u8::try_from(claim.point.len()).unwrap_or(0);
        debug_assert_eq!(usize::from(length), claim.point.len());
        out.put_u8(length);
        out.put_slice(&claim.point[..length.into()]);
        put_ids(&mut out, &claim.voters);
        put_ids(&mut out, &claim.started);
        out.freeze()
    }

    /// Ignores further bytes, which are fields of a later release.
    pub(crate) fn decode(payload: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(payload);
        Ok(Self {
            process: reader.long()?,
            objection: match u64::from(reader.byte()?) {
                0 => None,
                1 => Some(Objection::Forked),
                2 => Some(Objection::Cloned),
                value => {
                    let what = "objection";
                    return Err(CodecError::Unknown { what, value });
                }
            },
            claim: Claim {
                term: reader.number("term")?,
                is_leader: reader.flag("leading")?,
                committed: reader.log_id_option()?,
                last: reader.log_id_option()?,
                checksums: [reader.word()?, reader.word()?],
                point: {
                    let length = reader.byte()?;
                    // A slice would keep a pooled buffer for as long as the connection lives.
                    Bytes::copy_from_slice(&reader.slice(length.into())?)
                },
                voters: take_ids(&mut reader)?,
                started: match reader.is_empty() {
                    true => BTreeSet::new(),
                    false => take_ids(&mut reader)?,
                },
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::log_id;

    #[test]
    fn the_bytes_are_as_documented_and_may_grow() {
        let introduction = Introduction {
            process: 9,
            objection: Some(Objection::Cloned),
            claim: Claim {
                term: 4,
                is_leader: true,
                committed: None,
                last: Some(log_id(3, 7)),
                checksums: [0, 5],
                point: "ab".into(),
                voters: [6].into(),
                started: [6].into(),
            },
        };
        let [process, term, last_term, last] = [9, 4, 3, 7].map(u64::to_le_bytes);
        let end = b"\0\0\0\0\x05\0\0\0\x02ab\x01\x06\0\0\0\0\0\0\0";
        let started = b"\x01\x06\0\0\0\0\0\0\0";
        let bytes = [
            &process[..],
            &[2],
            &term,
            &[1, 0, 1],
            &last_term,
            &last,
            end,
            started,
        ]
        .concat();
        assert_eq!(introduction.encode(), bytes);
        let longer = Bytes::from([&bytes[..], b"later"].concat());
        let mut older = introduction.clone();
        older.claim.started.clear();
        for length in 0..=longer.len() {
            let expected = match length == bytes.len() - started.len() {
                true => Some(older.clone()),
                false => (length >= bytes.len()).then(|| introduction.clone()),
            };
            assert_eq!(Introduction::decode(longer.slice(..length)).ok(), expected);
        }
    }
}
