//! For fuzzing: what this crate reads, written again.
//!
//! Decoders are private, because what they give is. These functions decode as the
//! receiver of such bytes does and encode the result, so that a caller can tell whether
//! what is taken means one thing. Not for any other use.

use bytes::Bytes;

use crate::protocol::introduction::Introduction;
use crate::protocol::report::Report;
use crate::protocol::{entry_codec, rpc};
use crate::replication::notices::Notice;
use crate::transport;

/// The payload of a peer frame of `kind`, decoded and encoded again; `None` if it is
/// refused, or if there is no such kind.
pub fn peer_payload_again(kind: u8, payload: Bytes) -> Option<Bytes> {
    let append = |request: &rpc::AppendRequest| {
        let (head, body) = rpc::encode_append(request);
        let body = body.into_iter().flatten();
        head.into_iter().chain(body).collect()
    };
    match kind {
        1 | 3 | 6 | 7 => transport::greeting_again(kind, payload),
        9 => Some(Report::decode(payload).ok()?.encode()),
        10 | 13 => rpc::decode_append(payload)
            .ok()
            .map(|request| append(&request)),
        11 | 14 => {
            let result = rpc::decode_append_result(payload).ok()?;
            Some(rpc::encode_append_result(&result))
        }
        12 | 50 => Some(rpc::encode_text(&rpc::decode_text(payload))),
        15 => Some(Notice::decode(payload).ok()?.encode()),
        20 | 21 => {
            let request = rpc::decode_vote_request(payload).ok()?;
            Some(rpc::encode_vote_request(&request))
        }
        22 => {
            let response = rpc::decode_vote_response(payload).ok()?;
            Some(rpc::encode_vote_response(&response))
        }
        23 => {
            let request = rpc::decode_transfer(payload).ok()?;
            Some(rpc::encode_transfer(&request))
        }
        24 => {
            let response = rpc::decode_transfer_response(payload).ok()?;
            Some(rpc::encode_transfer_response(&response))
        }
        31 | 33 | 35 | 45 => Some(rpc::Forwarded::decode(payload).ok()?.encode()),
        40 => Some(rpc::SnapshotBegin::decode(payload).ok()?.encode()),
        41 => {
            let chunk = rpc::SnapshotChunk::decode(payload).ok()?;
            Some([chunk.encode_head(), chunk.data].concat().into())
        }
        42 => Some(rpc::SnapshotEnd::decode(payload).ok()?.encode()),
        43 => Some(rpc::SnapshotReply::decode(payload).ok()?.encode()),
        51 | 52 => Some(Introduction::decode(payload).ok()?.encode()),
        _ => None,
    }
}

/// What a member keeps, decoded and encoded again: kind 0 a vote, 1 a commit mark, 2 a
/// membership, 3 one with the entry that set it. `None` if it is refused.
pub fn stored_again(kind: u8, bytes: &Bytes) -> Option<Bytes> {
    match kind {
        0 => entry_codec::decode_vote(bytes)
            .ok()
            .map(|vote| entry_codec::encode_vote(&vote)),
        1 => entry_codec::decode_committed(bytes)
            .ok()
            .map(|id| entry_codec::encode_committed(id.as_ref())),
        2 => entry_codec::decode_membership(bytes)
            .ok()
            .map(|membership| entry_codec::encode_membership(&membership)),
        3 => entry_codec::decode_stored_membership(bytes)
            .ok()
            .map(|stored| entry_codec::encode_stored_membership(&stored)),
        _ => None,
    }
}
