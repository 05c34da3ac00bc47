//! Committed commands and what states are made of: streams, blocks, pages, rows.

use bytes::Bytes;
use prost::Message;
use quoin_proto::etcdserverpb::{
    AlarmRequest, CompactionRequest, Compare, DeleteRangeRequest, LeaseCheckpoint,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::TargetUnion, request_op,
};
use quoin_proto::quoinpb::{
    ClusterVersion, Command, DigestBegin, LeaseCheckpoints, LeaseExpiry, MemberAttributes,
    Quarantine, StateDigest, StateHash, StateHashBegin, command::Request,
};
use quoin_server::backend::fuzzing as rows;
use quoin_server::base::key_range::KeyRange;
use quoin_server::fuzzing::{State, frame};
use quoin_server::mvcc::{ChangesQuery, RangeQuery};
use quoin_state::proposal::Envelope;

use super::move_steps;
use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "commands",
        about: "committed commands: applying them never fails, and whoever applies them comes to \
                the same state, awaited or not, in one entry or many, from the beginning or from \
                a snapshot between",
        run: commands,
        seeds: command_seeds,
        shape: Shape::Protobuf(2),
        words: &[],
        bytes_max: 4 << 10,
    },
    Target {
        name: "frame",
        about: "the frame of an entry: it is applied or refused",
        run: raw_frame,
        seeds: || vec![frame(&encoded(&put("a", 0), 3)).to_vec()],
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 2 << 10,
    },
    Target {
        name: "snapshot-stream",
        about: "a snapshot stream: it is refused, or can be read, sent on, taken again and \
                written to",
        run: stream,
        seeds: stream_seeds,
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 8 << 10,
    },
    Target {
        name: "state-rows",
        about: "rows of an engine: meta row, page, key row and block, layout, dead marks, the \
                text of CURRENT",
        run: engine_rows,
        seeds: row_seeds,
        shape: Shape::Bytes,
        words: &["quoin-backend 1", "engine sled", "state 1", "crc32 "],
        bytes_max: 4 << 10,
    },
];

/// Commands are in an entry of their own each.
const ONE_EACH: u8 = 1;
/// The second member takes a snapshot in the middle.
const SNAPSHOT_BETWEEN: u8 = 2;

/// The commands of a message whose fields 1 they are, undecoded.
fn commands_of(mut message: &[u8]) -> Vec<Bytes> {
    let mut commands = Vec::new();
    while let Some((10, rest)) = message.split_first().map(|(tag, rest)| (*tag, rest)) {
        let mut rest = rest;
        let Ok(length) = prost::decode_length_delimiter(&mut rest) else {
            break;
        };
        let Some((command, behind)) = rest.split_at_checked(length) else {
            break;
        };
        // Commands that do not decode stop a member: that is another target.
        if Envelope::decode(command).is_ok() {
            commands.push(Bytes::copy_from_slice(command));
        }
        message = behind;
    }
    commands
}

fn commands(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (switches, term) = (parts.byte(), u64::from(parts.byte() % 4) + 1);
    let commands = commands_of(parts.rest());
    let entries: Vec<Bytes> = match switches & ONE_EACH != 0 {
        true => commands
            .iter()
            .map(|one| frame(std::slice::from_ref(one)))
            .collect(),
        false => commands.chunks(4).map(frame).collect(),
    };
    let mut one = State::new()?;
    for entry in &entries {
        one.apply(entry.clone(), term, true)?;
    }
    let mut other = State::new()?;
    let middle = entries.len() / 2;
    for (number, entry) in entries.iter().enumerate() {
        if switches & SNAPSHOT_BETWEEN != 0 && number == middle {
            let before = other.summary()?;
            let received = State::received(&other.stream()?)?;
            same("a snapshot between", &before, &received.summary()?)?;
            other.close()?;
            other = received;
        }
        other.apply(entry.clone(), term, false)?;
    }
    same("awaited and not", &one.summary()?, &other.summary()?)?;
    let again = State::received(&one.stream()?)?;
    same("a snapshot at the end", &one.summary()?, &again.summary()?)?;
    read_all(&one);
    let closed = [one.close(), other.close(), again.close()];
    closed.into_iter().collect()
}

fn same(what: &str, one: &str, other: &str) -> Verdict {
    match one == other {
        true => Ok(()),
        false => Err(format!("{what}: states differ\n{one}\n{other}")),
    }
}

/// Reads what clients can read. Errors are answers.
fn read_all(state: &State) {
    let view = state.store().read();
    let _ = view.range(&RangeQuery::new(KeyRange::all()));
    let _ = view.changes(&ChangesQuery {
        from: 0,
        to: view.revision(),
        range: &KeyRange::all(),
        wanted: &|_| true,
        revisions_max: usize::MAX,
        bytes_max: usize::MAX,
    });
    for revision in [1, view.revision() / 2, view.revision()] {
        let mut query = RangeQuery::new(KeyRange::all());
        query.revision = revision;
        let _ = view.range(&query);
    }
}

fn raw_frame(input: &[u8]) -> Verdict {
    let mut state = State::new()?;
    // Refused or not: it says so.
    let _ = state.apply(Bytes::copy_from_slice(input), 1, true);
    state.summary()?;
    state.close()
}

/// The frames of a stream: switches, then per frame its kind and payload.
fn stream(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let switches = parts.byte();
    let mut bytes = Vec::new();
    let mut totals = [0_u64; 3];
    while !parts.is_empty() {
        let kind = parts.byte();
        let mut payload = parts.part().to_vec();
        if switches & 1 == 0 {
            mend(kind, &mut payload, &mut totals);
        }
        put_frame(&mut bytes, kind, &payload);
    }
    let Ok(state) = State::received(&bytes) else {
        return Ok(());
    };
    read_all(&state);
    let summary = state.summary();
    let sent = state.stream()?;
    let mut again = State::received(&sent).map_err(|error| format!("sent on: {error}"))?;
    if let (Ok(one), Ok(other)) = (&summary, again.summary()) {
        same("sent on", one, &other)?;
    }
    // What it holds may be such that it cannot be written to; that must be said.
    for command in [put("new", 0), delete(b"\0", b"\0"), compact(1)] {
        let _ = again.apply(frame(&encoded(&command, 1)), 1, true);
    }
    let _ = again.summary();
    state.close()?;
    again.close()
}

fn put_frame(out: &mut Vec<u8>, kind: u8, payload: &[u8]) {
    let mut hasher = crc32fast::Hasher::new();
    let length = (payload.len() as u32).to_le_bytes();
    hasher.update(&[kind]);
    hasher.update(&length);
    hasher.update(payload);
    out.push(kind);
    out.extend_from_slice(&length);
    out.extend_from_slice(&hasher.finalize().to_le_bytes());
    out.extend_from_slice(payload);
}

/// Puts the checksums inside a frame right, and the totals at its end.
fn mend(kind: u8, payload: &mut Vec<u8>, totals: &mut [u64; 3]) {
    let [blocks, records, rows] = totals;
    match kind {
        2 => {
            *blocks += 1;
            let length = word(payload, 0) as usize;
            if let Some((key_row, block)) = payload
                .get_mut(4..)
                .and_then(|rest| rest.split_at_mut_checked(length))
            {
                seal(key_row);
                seal(block);
            }
        }
        3 => {
            let mut rest = &payload[..];
            while rest.len() >= 24 {
                *records += 1;
                let length = 24 + word(rest, 16) as usize + word(rest, 20) as usize;
                rest = rest.get(length..).unwrap_or_default();
            }
        }
        4 => {
            *rows += u64::from(word(payload, 9));
            seal(payload);
        }
        5 => *payload = totals.map(u64::to_le_bytes).concat(),
        _ => {}
    }
}

fn word(bytes: &[u8], at: usize) -> u32 {
    let field = bytes
        .get(at..at + 4)
        .and_then(|field| field.try_into().ok());
    field.map_or(0, u32::from_le_bytes)
}

/// Puts the checksum of everything behind it in front.
fn seal(bytes: &mut [u8]) {
    if let Some((front, rest)) = bytes.split_first_chunk_mut::<4>() {
        *front = crc32fast::hash(rest).to_le_bytes();
    }
}

fn engine_rows(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let kind = parts.byte();
    let mended = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        if kind & 0x80 == 0 {
            seal(&mut bytes);
        }
        bytes
    };
    match kind & 0x7f {
        0 => twice(&mended(parts.rest()), |bytes| {
            Some(rows::meta_again(bytes)?.to_vec())
        }),
        1 => twice(&mended(parts.rest()), |bytes| {
            Some(rows::page_again(bytes)?.to_vec())
        }),
        2 => {
            let (key_row, block) = (mended(parts.part()), mended(parts.part()));
            let _ = rows::block_records(key_row.into(), block.into());
            Ok(())
        }
        3 => {
            let _ = rows::dead_marks_count(parts.rest());
            Ok(())
        }
        5 => twice(&mended(parts.rest()), |bytes| {
            Some(rows::layout_again(bytes)?.to_vec())
        }),
        _ => {
            let mut text = String::from_utf8_lossy(parts.rest()).into_owned();
            if kind & 0x80 == 0 {
                let body: String = text.split_inclusive('\n').take(3).collect();
                text = format!("{body}crc32 {:08x}\n", crc32fast::hash(body.as_bytes()));
            }
            match rows::text_of_current_again(&text) {
                Some(again) if again != text => Err("CURRENT is written differently".into()),
                _ => Ok(()),
            }
        }
    }
}

fn twice(bytes: &[u8], again: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Verdict {
    let Some(once) = again(bytes) else {
        return Ok(());
    };
    match again(&once) {
        Some(twice) if twice == once => Ok(()),
        _ => Err("what was written is read differently".into()),
    }
}

fn encoded(request: &Request, times: usize) -> Vec<Bytes> {
    let command = Command {
        request: Some(request.clone()),
    };
    vec![command.encode_to_vec().into(); times]
}

fn put(key: &'static str, lease: i64) -> Request {
    Request::Put(PutRequest {
        key: key.into(),
        value: "value".into(),
        lease,
        prev_kv: true,
        ..PutRequest::default()
    })
}

fn delete(key: &'static [u8], end: &'static [u8]) -> Request {
    Request::DeleteRange(DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: true,
    })
}

fn compact(revision: i64) -> Request {
    Request::Compaction(CompactionRequest {
        revision,
        physical: false,
    })
}

fn txn(depth: u32) -> TxnRequest {
    let operation = |request| RequestOp {
        request: Some(request),
    };
    let mut success = vec![operation(request_op::Request::RequestRange(RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 2,
        sort_order: 1,
        sort_target: 3,
        ..RangeRequest::default()
    }))];
    if depth > 0 {
        success.push(operation(request_op::Request::RequestTxn(txn(depth - 1))));
    }
    if let (Request::Put(put), Request::DeleteRange(delete)) = (put("t", 0), delete(b"a", b"")) {
        success.push(operation(request_op::Request::RequestPut(put)));
        success.push(operation(request_op::Request::RequestDeleteRange(delete)));
    }
    TxnRequest {
        compare: vec![Compare {
            result: 0,
            target: 0,
            key: "a".into(),
            range_end: "b".into(),
            target_union: Some(TargetUnion::Version(1)),
        }],
        failure: success.clone(),
        success,
    }
}

/// One command of every kind.
fn requests() -> Vec<Request> {
    let grant = |id, ttl| Request::LeaseGrant(LeaseGrantRequest { id, ttl });
    let alarm = |action, alarm| {
        Request::Alarm(AlarmRequest {
            action,
            member_id: 2,
            alarm,
        })
    };
    vec![
        grant(7, 60),
        put("a", 7),
        put("b", 0),
        Request::Txn(txn(2)),
        delete(b"a", b"b"),
        compact(2),
        Request::LeaseCheckpoint(LeaseCheckpoints {
            checkpoints: vec![LeaseCheckpoint {
                id: 7,
                remaining_ttl: 30,
            }],
            term: 1,
        }),
        put("a", 7),
        Request::LeaseExpiry(LeaseExpiry { id: 7, term: 1 }),
        grant(8, 10),
        Request::LeaseRevoke(LeaseRevokeRequest { id: 8 }),
        alarm(1, 1),
        alarm(0, 0),
        alarm(2, 1),
        Request::MemberAttributes(MemberAttributes {
            member_id: 2,
            name: "m2".into(),
            client_urls: vec!["http://a:1".into()],
        }),
        Request::ClusterVersion(ClusterVersion {
            version: "3.7.0".into(),
        }),
        Request::StateDigest(StateDigest {
            member_id: 2,
            index: 3,
            base: 0,
            digest: vec![1; 16].into(),
        }),
        Request::DigestBegin(DigestBegin {}),
        Request::StateHashBegin(StateHashBegin {}),
        Request::StateHash(StateHash {
            member_id: 2,
            index: 3,
            hash: vec![2; 16].into(),
        }),
        put("c", 0),
        Request::Quarantine(Quarantine {
            member_id: 2,
            index: 4,
        }),
    ]
}

fn message(requests: &[Request]) -> Vec<u8> {
    message_of(requests.iter().flat_map(|request| encoded(request, 1)))
}

fn message_of(commands: impl IntoIterator<Item = Bytes>) -> Vec<u8> {
    let mut message = Vec::new();
    for command in commands {
        message.push(10);
        let _ = prost::encode_length_delimiter(command.len(), &mut message);
        message.extend_from_slice(&command);
    }
    message
}

fn command_seeds() -> Vec<Vec<u8>> {
    let all = message(&requests());
    let mut seeds: Vec<Vec<u8>> = (0..4)
        .map(|switches| [&[switches, 0][..], &all].concat())
        .collect();
    for request in requests() {
        let with = [put("a", 0), request, delete(b"a", b"")];
        seeds.push([&[ONE_EACH, 0][..], &message(&with)].concat());
    }
    let writes = message(&[put("a", 7), delete(b"a", b"z")]);
    for steps in move_steps::histories().map(message_of) {
        for switches in [0, ONE_EACH | SNAPSHOT_BETWEEN] {
            seeds.push([&[switches, 0][..], &steps, &writes].concat());
        }
    }
    seeds
}

fn written() -> Result<State, String> {
    let mut state = State::new()?;
    for request in requests() {
        state.apply(frame(&encoded(&request, 1)), 1, false)?;
    }
    Ok(state)
}

/// The frames of a stream as an input.
fn input_of(stream: &[u8]) -> Vec<u8> {
    let (mut input, mut rest) = (vec![0], stream);
    while let Some((head, behind)) = rest.split_first_chunk::<9>() {
        let length = word(head, 1) as usize;
        let (payload, behind) = behind.split_at_checked(length).unwrap_or((behind, &[]));
        input.push(head[0]);
        put_part(&mut input, payload);
        rest = behind;
    }
    input
}

fn stream_seeds() -> Vec<Vec<u8>> {
    let Ok(state) = written() else {
        return Vec::new();
    };
    let stream = state.stream().unwrap_or_default();
    // A state that was received has its records in blocks.
    let received = State::received(&stream).and_then(|state| state.stream());
    let empty = State::new().and_then(|state| state.stream());
    [Ok(stream), received, empty]
        .into_iter()
        .flatten()
        .map(|stream| input_of(&stream))
        .collect()
}

fn row_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for input in stream_seeds() {
        let mut parts = Parts::of(input.get(1..).unwrap_or_default());
        while !parts.is_empty() {
            let kind = parts.byte();
            let payload = parts.part();
            if kind == 2 {
                let length = word(payload, 0) as usize;
                let rest = payload.get(4..).unwrap_or_default();
                let (key_row, block) = rest.split_at_checked(length).unwrap_or_default();
                let mut seed = vec![2];
                put_part(&mut seed, key_row);
                put_part(&mut seed, block);
                seeds.push(seed);
            }
            if kind == 4 {
                seeds.push([&[1][..], payload].concat());
            }
        }
    }
    // A layout of one record.
    seeds.push(b"\x05crc!\x01\0\0\0\x01\0\0\0crc!\x02\x2b\x09\x01".to_vec());
    let mut meta = vec![0, 0, 0, 0, 0, 2, 0, 0, 0];
    meta.extend_from_slice(&[7; 16]);
    meta.push(11);
    meta.resize(1 + 73, 1);
    meta.extend_from_slice(&[3, 0, 0, 0, 1, 0, 0, 0]);
    meta.extend_from_slice(&[5; 24]);
    meta.extend_from_slice(b"abc");
    meta.extend_from_slice(&[9; 16]);
    seeds.push(meta);
    let marks = [&[3][..], &[1, 0, 2, 1, 2, 0]].concat();
    seeds.push(marks);
    seeds.push(b"\x04quoin-backend 1\nengine sled\nstate 3\n".to_vec());
    seeds
}
