//! Requests and answers out and in again, and arbitrary bytes.

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{
    AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use proptest::prelude::*;

use crate::protocol::rpc::{
    AppendRequest, Forwarded, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotReply,
    decode_append, decode_append_result, decode_text, decode_transfer, decode_transfer_response,
    decode_vote_request, decode_vote_response, encode_append, encode_append_result,
    encode_transfer, encode_transfer_response, encode_vote_request, encode_vote_response,
};
use crate::protocol::types::{Entry, EntryBody, SnapshotMeta, Tag, Vote, log_id};

fn vote() -> Vote {
    Vote {
        leader_id: LeaderId {
            term: 7,
            voted_for: 3,
        },
        committed: true,
    }
}

fn joined(head: &Bytes, body: &[Bytes]) -> Bytes {
    [std::slice::from_ref(head), body].concat().concat().into()
}

#[test]
fn an_append_request_arrives_whole() {
    let body = |length: usize| EntryBody::new(Tag::Normal, vec![5; length].into());
    let blank = EntryBody::new(Tag::Blank, Bytes::new());
    for prev in [None, Some(log_id(6, 41))] {
        let first = prev.map_or(0, |id| id.index + 1);
        let entries = vec![
            Entry::new(log_id(7, first), body(10)),
            Entry::new(log_id(7, first + 1), blank.clone()),
            Entry::new(log_id(7, first + 2), body(3000)),
        ];
        let request = AppendRequest {
            vote: vote(),
            prev_log_id: prev,
            entries: entries.clone(),
            leader_commit: prev,
        };
        let (head, body) = encode_append(&request);
        assert_eq!(body.len(), 2, "payloads are parts of their own");
        let decoded = decode_append(joined(&head, &body)).unwrap();
        assert_eq!((decoded.vote, decoded.prev_log_id), (request.vote, prev));
        assert_eq!(
            (decoded.entries, decoded.leader_commit),
            (entries, request.leader_commit)
        );
    }
}

#[test]
fn answers_arrive_whole() {
    let results = [
        Ok(None),
        Ok(Some(log_id(1, 2))),
        crate::protocol::rpc::conflict(log_id(3, 4)),
        Err(AppendError::HigherVote(vote())),
    ];
    for result in results {
        assert_eq!(
            decode_append_result(encode_append_result(&result)),
            Ok(result)
        );
    }
    let forwarded = [
        Forwarded::Done(Bytes::from_static(b"x")),
        Forwarded::Refused("no".into()),
        Forwarded::Failed("oh".into()),
    ];
    for answer in forwarded {
        assert_eq!(Forwarded::decode(answer.encode()), Ok(answer));
    }
    let replies = [
        SnapshotReply::Accepted(0),
        SnapshotReply::Accepted(7),
        SnapshotReply::Written(9),
        SnapshotReply::Done(vote()),
        SnapshotReply::Rejected("full".into()),
    ];
    for reply in replies {
        assert_eq!(SnapshotReply::decode(reply.encode()), Ok(reply));
    }
    let responses = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged {
            expected: vote(),
            actual: vote(),
        }),
        Err(TransferLeaderError::LogNotFlushed {
            expected: None,
            actual: Some(log_id(1, 1)),
        }),
    ];
    for response in responses {
        assert_eq!(
            decode_transfer_response(encode_transfer_response(&response)),
            Ok(response)
        );
    }
}

#[test]
fn votes_and_transfers_arrive_whole() {
    let mut request = VoteRequest::new(vote(), Some(log_id(1, 5)));
    request.leadership_transfer_from = Some(vote());
    assert_eq!(
        decode_vote_request(encode_vote_request(&request)),
        Ok(request)
    );
    let response = VoteResponse::new(vote(), None, true);
    assert_eq!(
        decode_vote_response(encode_vote_response(&response)),
        Ok(response)
    );
    let transfer = TransferLeaderRequest::new(vote(), 8, Some(log_id(2, 2)));
    assert_eq!(decode_transfer(encode_transfer(&transfer)), Ok(transfer));
    let begin = SnapshotBegin {
        vote: vote(),
        id: 17,
        meta: SnapshotMeta::default(),
    };
    assert_eq!(SnapshotBegin::decode(begin.encode()), Ok(begin));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let bytes = Bytes::from(bytes);
        let _ = decode_append(bytes.clone());
        let _ = decode_append_result(bytes.clone());
        let _ = decode_vote_request(bytes.clone());
        let _ = decode_vote_response(bytes.clone());
        let _ = decode_transfer(bytes.clone());
        let _ = decode_transfer_response(bytes.clone());
        let _ = Forwarded::decode(bytes.clone());
        let _ = SnapshotBegin::decode(bytes.clone());
        let _ = SnapshotChunk::decode(bytes.clone());
        let _ = SnapshotEnd::decode(bytes.clone());
        let _ = SnapshotReply::decode(bytes.clone());
        let _ = decode_text(bytes);
    }
}

#[test]
fn positions_that_have_no_next_one_are_refused() {
    let request = |term, index| {
        let mut vote = vote();
        vote.leader_id.term = term;
        encode_vote_request(&VoteRequest::new(vote, Some(log_id(term, index))))
    };
    assert!(decode_vote_request(request(u64::MAX >> 2, u64::MAX >> 2)).is_ok());
    assert!(decode_vote_request(request(u64::MAX, 1)).is_err());
    assert!(decode_vote_request(request(1, u64::MAX)).is_err());
    let append = AppendRequest {
        vote: vote(),
        prev_log_id: None,
        entries: vec![Entry::new(
            log_id(u64::MAX, 0),
            EntryBody::new(Tag::Blank, Bytes::new()),
        )],
        leader_commit: None,
    };
    let (head, body) = encode_append(&append);
    assert!(decode_append(joined(&head, &body)).is_err());
}

#[test]
fn terms_that_fall_or_exceed_the_senders_are_refused() {
    let append = |prev_term, terms: [u64; 2]| {
        let entry = |(at, term): (u64, u64)| {
            Entry::new(
                log_id(term, 5 + at),
                EntryBody::new(Tag::Blank, Bytes::new()),
            )
        };
        let request = AppendRequest {
            vote: vote(),
            prev_log_id: Some(log_id(prev_term, 4)),
            entries: (0..).zip(terms).map(entry).collect(),
            leader_commit: None,
        };
        let (head, body) = encode_append(&request);
        decode_append(joined(&head, &body))
    };
    assert!(append(3, [3, 7]).is_ok());
    assert!(append(5, [3, 7]).is_err());
    assert!(append(3, [6, 5]).is_err());
    assert!(append(3, [7, 8]).is_err());
}

#[test]
fn positions_of_an_append_are_of_one_log() {
    let append = |previous, committed| {
        let request = AppendRequest {
            vote: vote(),
            prev_log_id: Some(previous),
            entries: Vec::new(),
            leader_commit: Some(committed),
        };
        let (head, body) = encode_append(&request);
        decode_append(joined(&head, &body)).is_ok()
    };
    assert!(append(log_id(5, 10), log_id(4, 9)));
    assert!(append(log_id(5, 10), log_id(6, 11)));
    assert!(
        !append(log_id(5, 10), log_id(4, 100)),
        "an older term behind"
    );
    assert!(
        !append(log_id(5, 10), log_id(6, 10)),
        "two terms at one place"
    );
    assert!(
        !append(log_id(8, 10), log_id(4, 9)),
        "newer than the sender"
    );
}
