//! etcd's write-ahead log and Raft snapshots, as adoption and import read them.
//!
//! An input is a byte of switches, the index at which the database ends, a part with the Raft
//! snapshot of term 2 at that index, and a part for each record of the log: its type, then its
//! data. The type 0 begins a segment at the index in the next byte.

use std::fs;

use prost::encoding::{WireType, encode_key, encode_varint};
use quoin_server::fuzzing;
use tempfile::TempDir;

use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[Target {
    name: "etcd-log",
    about: "etcd's log and Raft snapshot: the tail has no gap and can be read again, the voters \
            are members, and the list of v2 keys is short",
    run,
    seeds,
    shape: Shape::Bytes,
    words: &[
        "PUT",
        "POST",
        "DELETE",
        "SYNC",
        "/1/",
        "Children",
        "peerURLs",
        "isPromote",
        "true",
        "null",
    ],
    bytes_max: 8 << 10,
}];

/// The snapshot and the rest are the files themselves, without framing and checksums added.
const IS_RAW: u8 = 1;

fn run(input: &[u8]) -> Verdict {
    read(input).map(drop)
}

/// Whether the membership could be derived.
fn read(input: &[u8]) -> Result<bool, String> {
    let directory = TempDir::new().map_err(|error| error.to_string())?;
    let mut parts = Parts::of(input);
    let (switches, index, snapshot) = (parts.byte(), parts.byte(), parts.part());
    let name = format!("{:016x}-{index:016x}.snap", 2);
    let files = match switches & IS_RAW {
        0 => {
            let crc = number(1, crc32c::crc32c(snapshot).into());
            let mut files = segments(parts);
            files.push((name, [crc, nested(2, snapshot)].concat()));
            files
        }
        _ => vec![
            (name, snapshot.to_vec()),
            ("0-0.wal".to_owned(), parts.rest().to_vec()),
        ],
    };
    for (name, content) in files {
        fs::write(directory.path().join(name), content).map_err(|error| error.to_string())?;
    }
    fuzzing::etcd_history(directory.path(), index.into())
}

/// Frames the records, with a running checksum.
fn segments(mut parts: Parts<'_>) -> Vec<(String, Vec<u8>)> {
    let mut crc = 0;
    let mut frame = |kind: u8, data: &[u8]| {
        crc = crc32c::crc32c_append(crc, data);
        let fields = [
            number(1, kind.into()),
            number(2, crc.into()),
            nested(3, data),
        ];
        let record = fields.concat();
        [&(record.len() as u64).to_le_bytes()[..], &record].concat()
    };
    let mut files = vec![("0-0.wal".to_owned(), frame(CHECKSUM, &[]))];
    while !parts.is_empty() {
        match (parts.part(), files.len(), files.last_mut()) {
            ([0, index, ..], sequence @ ..8, _) => {
                files.push((format!("{sequence:x}-{index:x}.wal"), frame(CHECKSUM, &[])));
            }
            ([kind, data @ ..], _, Some((_, segment))) => segment.extend(frame(*kind, data)),
            _ => {}
        }
    }
    files
}

fn seeds() -> Vec<Vec<u8>> {
    let entry = |kind, term, index, data: &[u8]| {
        let head = [vec![ENTRY], number(1, kind), number(2, term)].concat();
        [head, number(3, index), nested(4, data)].concat()
    };
    let change = |term, index, kind, id, more: &str| {
        let json = format!(r#"{{"id":{id},"peerURLs":["http://m{id}"]{more}}}"#);
        let head = [number(1, term - 1), number(2, kind), number(3, id)].concat();
        entry(1, term, index, &[head, nested(4, json.as_bytes())].concat())
    };
    let v2 = |index, method: &str, path: &str| {
        let method = nested(2, method.as_bytes());
        let request = [
            number(1, 9),
            method,
            nested(3, path.as_bytes()),
            number(12, 1),
        ];
        entry(0, 2, index, &request.concat())
    };
    let conf_state = [number(1, 1), number(2, 2)].concat();
    let mark = [vec![SNAPSHOT], number(1, 3), number(2, 2)].concat();
    let records = [
        [vec![IDS], number(1, 1), number(2, 7)].concat(),
        vec![SNAPSHOT],
        change(1, 1, 0, 1, ""),
        entry(0, 2, 2, &[]),
        change(2, 3, 3, 2, r#","isLearner":true"#),
        [mark, nested(3, &conf_state)].concat(),
        change(2, 4, 0, 2, r#","isPromote":true"#),
        vec![0, 5],
        v2(5, "PUT", "/1/d/x"),
        v2(6, "DELETE", "/1/d"),
        entry(0, 2, 7, &nested(4, &nested(1, b"key"))),
        [vec![STATE], number(1, 2), number(3, 6)].concat(),
        change(2, 8, 1, 1, ""),
    ];
    let metadata = [nested(1, &conf_state), number(2, 3), number(3, 2)].concat();
    let snapshot = [nested(1, STORE.as_bytes()), nested(2, &metadata)].concat();
    let framed = |index, snapshot: &[u8]| {
        let mut input = vec![0, index];
        put_part(&mut input, snapshot);
        records
            .iter()
            .for_each(|record| put_part(&mut input, record));
        input
    };
    // The made-up database has other members, so it fits this log only before the first entry.
    let raw = [
        &[IS_RAW, 0, 0, 0, 0],
        RECORDED.get(..1500).unwrap_or_default(),
    ]
    .concat();
    vec![framed(3, &snapshot), framed(0, &[]), raw]
}

fn number(field: u32, value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_key(field, WireType::Varint, &mut bytes);
    encode_varint(value, &mut bytes);
    bytes
}

fn nested(field: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_key(field, WireType::LengthDelimited, &mut bytes);
    encode_varint(content.len() as u64, &mut bytes);
    bytes.extend_from_slice(content);
    bytes
}

/// Types of records.
const IDS: u8 = 1;
const ENTRY: u8 = 2;
const STATE: u8 = 3;
const CHECKSUM: u8 = 4;
const SNAPSHOT: u8 = 5;
const STORE: &str = r#"{"Root":{"Children":{
"0":{"Children":{"removed_members":{"Children":{"9":{}}},"members":{"Children":{"1":{"Children":{
"raftAttributes":{"Value":"{\"peerURLs\":[\"http://m1\"]}"}}}}}}},
"1":{"Path":"/1","Children":{"k":{"Path":"/1/k","ExpireTime":"2030-01-01T00:00:00Z"}}}}}}"#;
const RECORDED: &[u8] = include_bytes!(
    "../../../../testdata/etcd_file/killed/member/wal/0000000000000000-0000000000000000.wal"
);

#[cfg(test)]
mod tests {
    #[test]
    fn every_seed_is_read_up_to_its_membership() {
        for seed in super::seeds() {
            assert_eq!(super::read(&seed), Ok(true));
        }
    }
}
