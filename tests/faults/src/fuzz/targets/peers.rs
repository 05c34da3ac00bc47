//! What members send to each other and keep, one message at a time.

use bytes::Bytes;
use quoin_raft::{Applied, LogId, Member, fuzzing};

use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "peer-payload",
        about: "the payload of a peer frame, its kind in front: what is taken is written again \
                as something that means the same",
        run: payload,
        seeds: payload_seeds,
        shape: Shape::Bytes,
        words: &["QUOINPR\u{1}", "http://a:1"],
        bytes_max: 4 << 10,
    },
    Target {
        name: "hard-state",
        about: "a vote, a commit mark or a membership as a member keeps it: as above",
        run: stored,
        seeds: stored_seeds,
        shape: Shape::Bytes,
        words: &["http://a:1"],
        bytes_max: 4 << 10,
    },
];

fn payload(input: &[u8]) -> Verdict {
    means_the_same(input, |kind, bytes| {
        fuzzing::peer_payload_again(kind, bytes.clone())
    })
}

fn stored(input: &[u8]) -> Verdict {
    means_the_same(input, fuzzing::stored_again)
}

fn means_the_same(input: &[u8], again: fn(u8, &Bytes) -> Option<Bytes>) -> Verdict {
    let Some((kind, bytes)) = input.split_first() else {
        return Ok(());
    };
    let Some(once) = again(*kind, &Bytes::copy_from_slice(bytes)) else {
        return Ok(());
    };
    match again(*kind, &once) {
        Some(twice) if twice == once => Ok(()),
        Some(_) => Err(format!("kind {kind}: written differently the second time")),
        None => Err(format!("kind {kind}: what was written is refused")),
    }
}

fn members() -> Vec<Member> {
    let member = |id: u64| Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:1")],
        is_learner: id == 3,
    };
    (1..=3).map(member).collect()
}

/// The membership of three members behind the entry that set it.
fn stored_membership() -> Bytes {
    let founding = Applied::founding(LogId { index: 1, term: 1 }, &members());
    founding
        .ok()
        .and_then(|it| it.membership)
        .unwrap_or_default()
}

/// The same without the entry.
pub(super) fn membership() -> Bytes {
    stored_membership().slice(17..)
}

fn stored_seeds() -> Vec<Vec<u8>> {
    let number = 5_u64.to_le_bytes();
    vec![
        [&[0, 1, 1][..], &number, &number].concat(),
        [&[1, 1, 1][..], &number, &number].concat(),
        [&[2][..], &membership()].concat(),
        [&[3][..], &stored_membership()].concat(),
    ]
}

/// One payload of each kind, by docs/formats/peer_wire.md.
pub(super) fn payload_seeds() -> Vec<Vec<u8>> {
    let number = 5_u64.to_le_bytes();
    let vote = [&[1][..], &number, &2_u64.to_le_bytes()].concat();
    let id = [&[1][..], &number, &number].concat();
    let word = 1_u32.to_le_bytes();
    let text = b"\x03\0why";
    let hello = [
        &b"QUOINPR\x01"[..],
        &[1, 0, 1],
        &7_u64.to_le_bytes(),
        &2_u64.to_le_bytes(),
        &1_u64.to_le_bytes(),
    ];
    let entry = [&number[..], &3_u32.to_le_bytes(), &[1]].concat();
    let append = [&vote[..], &id, &id, &word, &entry, b"abc"].concat();
    let vote_request = [&vote[..], &id, &[0]].concat();
    let member = [&number[..], &[0], text, &[1, 0], b"\x0a\0http://a:1"].concat();
    let roster = [&number[..], &number, &[1, 0], &member, &[1, 0], &number].concat();
    let begin = [&vote[..], &number, &id, &stored_membership()].concat();
    let chunk = [
        &[0; 4][..],
        &crc32fast::hash(b"data").to_le_bytes(),
        b"data",
    ]
    .concat();
    let end = [
        &word[..],
        &4_u64.to_le_bytes(),
        &crc32fast::hash(b"data").to_le_bytes(),
    ]
    .concat();
    let all: [(u8, Vec<u8>); 27] = [
        (
            51,
            [
                &number[..],
                &[0],
                &number,
                &[0],
                &id,
                &id,
                &word,
                &word,
                &[0, 1],
                &number,
            ]
            .concat(),
        ),
        (1, hello.concat()),
        (3, [&[2][..], text].concat()),
        (6, b"QUOINPR\x01\x01\0".to_vec()),
        (7, roster),
        (9, [&[1, 0, 1, 1, 0][..], &word].concat()),
        (10, append.clone()),
        (11, [&[0][..], &id].concat()),
        (11, [&[1][..], &id].concat()),
        (11, [&[2][..], &vote].concat()),
        (12, text.to_vec()),
        (13, append),
        (15, [number, number].concat()),
        (20, vote_request.clone()),
        (21, vote_request),
        (22, [&vote[..], &id, &[1]].concat()),
        (23, [&vote[..], &number, &id].concat()),
        (24, [&[1][..], &vote, &vote].concat()),
        (24, [&[2][..], &id, &id].concat()),
        (31, b"\0result".to_vec()),
        (33, [&[1][..], text].concat()),
        (40, begin),
        (41, chunk),
        (42, end),
        (43, [&[1][..], &word].concat()),
        (43, [&[2][..], &vote].concat()),
        (50, text.to_vec()),
    ];
    let seed = |(kind, payload): (u8, Vec<u8>)| [&[kind][..], &payload].concat();
    all.into_iter().map(seed).collect()
}
