//! Files of a member and of etcd.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use quoin_server::bbolt::{self, Database};
use quoin_server::fuzzing;
use quoin_server::offline::{Changes, EtcdSource, Founder, HashCheck, Source, etcd_file_status};
use tempfile::TempDir;

use crate::fuzz::parts::Parts;
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "bbolt",
        about: "the pages of a bbolt file: it is refused, or every row can be visited in order",
        run: pages,
        seeds: page_seeds,
        shape: Shape::Bytes,
        words: &[],
        bytes_max: 64 << 10,
    },
    Target {
        name: "etcd-file",
        about: "a file of etcd: status and import refuse it, or the stream that it becomes is \
                taken, or refused by the receiver",
        run: etcd_file,
        seeds: etcd_seeds,
        shape: Shape::Bytes,
        words: &[
            "key", "lease", "alarm", "auth", "members", "meta", "cluster",
        ],
        bytes_max: 64 << 10,
    },
    Target {
        name: "member-files",
        about: "identity.json and quarantine.json, the digests and calls of other members",
        run: member_files,
        seeds: member_seeds,
        shape: Shape::Text,
        words: &[
            "format",
            "cluster_id",
            "member_id",
            "joined",
            "found_index",
            "differed_index",
            "is_located",
            "is_of_hash",
        ],
        bytes_max: 1 << 10,
    },
    Target {
        name: "data-directory",
        about: "a data directory, read without a member: identity, log, state and what is to be \
                made of them",
        run: data_directory,
        seeds: directory_seeds,
        shape: Shape::Bytes,
        words: &["quoin-backend 1", "engine redb", "engine sled", "state 1"],
        bytes_max: 4 << 10,
    },
];

/// The checksums of meta pages are left as they are.
const KEEPS_CHECKSUMS: u8 = 1;

/// The image behind the switches, with the checksums of its meta pages right.
fn image(input: &[u8]) -> Vec<u8> {
    let mut parts = Parts::of(input);
    let switches = parts.byte();
    let mut image = parts.rest().to_vec();
    if switches & KEEPS_CHECKSUMS == 0 {
        for page_bytes in [4096, 1024] {
            for start in [0, page_bytes] {
                mend_meta(&mut image, start + PAGE_HEADER_BYTES);
            }
        }
    }
    image
}

fn mend_meta(image: &mut [u8], at: usize) {
    let Some(meta) = image.get_mut(at..at + META_BYTES) else {
        return;
    };
    if meta[..4] != 0xED0C_DAED_u32.to_le_bytes() {
        return;
    }
    let hash = meta[..56]
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
    meta[56..64].copy_from_slice(&hash.to_le_bytes());
}

fn pages(input: &[u8]) -> Verdict {
    let image = image(input);
    let length = image.len() as u64;
    let Ok(database) = Database::open(image, length) else {
        return Ok(());
    };
    let Ok(buckets) = database.buckets() else {
        return Ok(());
    };
    for bucket in &buckets {
        let (mut last, mut is_sorted) = (None::<Vec<u8>>, true);
        let walked = database.for_each::<bbolt::ReadError>(bucket, &mut |key, _value| {
            is_sorted &= last.as_deref().is_none_or(|last| last < key);
            last = Some(key.to_vec());
            Ok(())
        });
        let found = database.last_key(bucket);
        if walked.is_err() {
            continue;
        }
        if !is_sorted {
            return Err("rows are visited out of order".into());
        }
        if found.map_err(|error| format!("walked, but: {error}"))? != last {
            return Err("the last key is not the last that is visited".into());
        }
    }
    Ok(())
}

fn etcd_file(input: &[u8]) -> Verdict {
    let directory = TempDir::new().map_err(|error| error.to_string())?;
    let path = directory.path().join("file");
    fs::write(&path, image(input)).map_err(|error| error.to_string())?;
    let status = etcd_file_status(&path, None);
    let Ok(source) = EtcdSource::open(&path, HashCheck::Skipped) else {
        return Ok(());
    };
    let changes = Changes {
        skipped_revisions: 10,
        is_compacted: true,
    };
    let import = source.import();
    let _ = import.revision_after(changes);
    if import.revision_after(changes) < import.revision {
        return Err("revisions go back".into());
    }
    let mut stream = Vec::new();
    let file = quoin_server::etcd_file::EtcdFile::open(&path);
    let file = file.map_err(|error| format!("opened once, then: {error}"))?;
    let streamed = import.stream(&file, changes, &mut |chunk: Bytes| {
        stream.extend_from_slice(&chunk);
        Ok(())
    });
    if streamed.is_err() {
        return Ok(());
    }
    if let Err(error) = status {
        return Err(format!("imported, although the status says: {error}"));
    }
    // A receiver checks once more.
    let state = fuzzing::State::received(&stream).map_err(|error| format!("imported: {error}"))?;
    state
        .summary()
        .map_err(|error| format!("imported: {error}"))?;
    state.close()
}

fn member_files(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let kind = parts.byte();
    let content = parts.rest();
    if matches!(kind, b'2') {
        let _ = fuzzing::reads_digests(Bytes::copy_from_slice(content));
        return Ok(());
    }
    if matches!(kind, b'3') {
        return call_to_leader(content);
    }
    let directory = TempDir::new().map_err(|error| error.to_string())?;
    let name = match kind {
        b'1' => "quarantine.json",
        _ => "identity.json",
    };
    let path = directory.path().join(name);
    fs::write(path, content).map_err(|error| error.to_string())?;
    let _ = fuzzing::reads_quarantine(directory.path());
    fuzzing::identity_again(directory.path()).map(drop)
}

fn call_to_leader(payload: &[u8]) -> Verdict {
    let Some(once) = fuzzing::leader_call_again(Bytes::copy_from_slice(payload)) else {
        return Ok(());
    };
    match fuzzing::leader_call_again(once.clone()) {
        Some(twice) if twice == once => Ok(()),
        _ => Err("a call to the leader is read differently the second time".into()),
    }
}

/// The small files of a data directory: identity, CURRENT, the file of a redb engine and
/// the frames of the first segment of a log.
fn data_directory(input: &[u8]) -> Verdict {
    let directory = TempDir::new().map_err(|error| error.to_string())?;
    let member = directory.path().join("data/member");
    let mut parts = Parts::of(input);
    let state = member.join("backend/state-1");
    fs::create_dir_all(&state).map_err(|error| error.to_string())?;
    fs::create_dir_all(member.join("wal")).map_err(|error| error.to_string())?;
    let current = parts.part();
    let mut text = String::from_utf8_lossy(current).into_owned();
    text.push_str(&format!("crc32 {:08x}\n", crc32fast::hash(current)));
    let files: [(&Path, Vec<u8>); 4] = [
        (&member.join("backend/CURRENT"), text.into_bytes()),
        (&member.join("identity.json"), parts.part().to_vec()),
        (&member.join("quarantine.json"), parts.part().to_vec()),
        (&state.join("state.redb"), parts.part().to_vec()),
    ];
    for (path, content) in files {
        if !content.is_empty() {
            fs::write(path, content).map_err(|error| error.to_string())?;
        }
    }
    for (sequence, content) in super::log::files(parts.rest()) {
        let path = member.join(format!("wal/{sequence:016x}.wal"));
        fs::write(path, content).map_err(|error| error.to_string())?;
    }
    let source = Source {
        data_directory: directory.path().join("data"),
        wal_directory: None,
        key: None,
    };
    let plan = quoin_server::offline::Plan::make(&[source], directory.path(), &mut |_| {});
    if let Ok(plan) = plan {
        let _ = (plan.reports().count(), plan.verdict().summary());
    }
    Ok(())
}

fn page_seeds() -> Vec<Vec<u8>> {
    let fill = |builder: &mut bbolt::Builder<'_>| {
        builder.bucket(b"a")?;
        for number in 0..200_u32 {
            builder.row(&number.to_be_bytes(), &[7; 60])?;
        }
        builder.bucket(b"b")?;
        builder.row(b"inline", b"value")?;
        builder.bucket(b"c")
    };
    let small = |builder: &mut bbolt::Builder<'_>| {
        builder.bucket(b"key")?;
        builder.row(b"k", b"v")
    };
    vec![database(fill), database(small)]
}

/// A file behind switches that are off.
fn database(fill: impl Fn(&mut bbolt::Builder<'_>) -> Result<(), bbolt::WriteError>) -> Vec<u8> {
    let mut input = vec![0];
    if let Ok(layout) = bbolt::measure(&fill) {
        let written = bbolt::write(&layout, &fill, &mut |bytes: &[u8]| {
            input.extend_from_slice(bytes);
            ControlFlow::Continue(())
        });
        if written.is_err() {
            input.truncate(1);
        }
    }
    input
}

fn etcd_seeds() -> Vec<Vec<u8>> {
    use prost::Message;
    use quoin_proto::mvccpb::KeyValue;
    use quoin_proto::quoinpb::LeaseRecord;

    let revision = |main: u64, mark: &[u8]| {
        let mut key = main.to_be_bytes().to_vec();
        key.push(b'_');
        key.extend_from_slice(&0_u64.to_be_bytes());
        key.extend_from_slice(mark);
        key
    };
    let pair = |main: i64, version: i64| KeyValue {
        key: "a".into(),
        create_revision: 2,
        mod_revision: main,
        version,
        value: "value".into(),
        lease: 7,
    };
    let lease = LeaseRecord {
        id: 7,
        ttl: 60,
        remaining_ttl: 0,
    };
    let dead = KeyValue {
        key: "a".into(),
        ..KeyValue::default()
    };
    let fill = move |builder: &mut bbolt::Builder<'_>| {
        builder.bucket(b"alarm")?;
        builder.bucket(b"auth")?;
        builder.row(b"authEnabled", &[0])?;
        builder.bucket(b"authRoles")?;
        builder.bucket(b"authUsers")?;
        builder.bucket(b"cluster")?;
        builder.row(b"clusterVersion", b"3.7.0")?;
        builder.bucket(b"key")?;
        builder.row(&revision(2, b""), &pair(2, 1).encode_to_vec())?;
        builder.row(&revision(3, b""), &pair(3, 2).encode_to_vec())?;
        builder.row(&revision(4, b"t"), &dead.encode_to_vec())?;
        builder.bucket(b"lease")?;
        builder.row(&7_u64.to_be_bytes(), &lease.encode_to_vec())?;
        builder.bucket(b"members")?;
        builder.bucket(b"members_removed")?;
        builder.bucket(b"meta")?;
        builder.row(b"consistent_index", &9_u64.to_be_bytes())?;
        builder.row(b"finishedCompactRev", &revision(1, b""))?;
        builder.row(b"storageVersion", b"3.7.0")
    };
    vec![database(fill)]
}

fn member_seeds() -> Vec<Vec<u8>> {
    vec![
        br#"0{"format":1,"cluster_id":"7f","member_id":"1a","joined":true}"#.to_vec(),
        br#"1{"format":1,"found_index":9,"differed_index":7,"is_located":true,"is_of_hash":false}"#
            .to_vec(),
        [&b"2"[..], &[0; 64]].concat(),
        b"3\x01\x08\x07".to_vec(),
        [&b"3\x05"[..], &9_u64.to_le_bytes()].concat(),
        b"3\x04".to_vec(),
        b"3\x03\x01\x01\x07\x00\x00\x00\x00\x00\x00\x00".to_vec(),
    ]
}

fn directory_seeds() -> Vec<Vec<u8>> {
    use crate::fuzz::parts::put_part;

    let identity = br#"{"format":1,"cluster_id":"7","member_id":"1"}"#;
    let log = super::log::raft_seeds().pop().unwrap_or_default();
    let input = |current: &[u8]| {
        let mut input = Vec::new();
        for part in [current, identity, b"", b""] {
            put_part(&mut input, part);
        }
        input.extend_from_slice(&log);
        input
    };
    vec![
        input(b""),
        input(b"quoin-backend 1\nengine redb\nstate 1\n"),
    ]
}

/// Founders are made from flags; used by the target of those.
pub(super) fn founder(flags: &[String]) {
    let _ = Founder::from_flags_offline(flags);
}

const PAGE_HEADER_BYTES: usize = 16;
const META_BYTES: usize = 64;
