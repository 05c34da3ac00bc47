//! Logs that etcd 3.7.3 wrote (tests/testdata/etcd_file), whole and damaged, and made-up ones
//! for what a single member never writes.

use super::*;
use crate::etcd_file::EtcdFile;
use crate::etcd_file::log::{Entry, RECORD_ENTRY, SnapshotMark};

const FIRST: &str = "0000000000000000-0000000000000000.wal";
/// In the log of the killed etcd: the last entry of its database, and the end of its records.
const KILLED_INDEX: u64 = 8;
const KILLED_BYTES: usize = 1488;

fn member(name: &str) -> PathBuf {
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/testdata/etcd_file");
    testdata.join(name).join("member")
}

fn check(segments: &[(&str, &[u8])], consistent_index: u64) -> String {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in segments {
        fs::write(directory.path().join(name), bytes).unwrap();
    }
    let wal = EtcdWal::list(directory.path()).unwrap();
    format!("{:?}", wal.check(consistent_index))
}

/// A segment with a put for each index; `crc` runs on from the segment before.
fn segment(crc: &mut u32, indexes: &[u64]) -> Vec<u8> {
    framed(crc, indexes.iter().map(|index| put(*index, 1)))
}

fn put(index: u64, term: u64) -> (i64, Vec<u8>) {
    let entry = Entry {
        kind: 0,
        term,
        index,
        data: vec![4 << 3 | 2, 0].into(),
    };
    (RECORD_ENTRY, entry.encode_to_vec())
}

pub(in crate::etcd_file) fn framed(
    crc: &mut u32,
    records: impl IntoIterator<Item = (i64, Vec<u8>)>,
) -> Vec<u8> {
    let records = std::iter::once((RECORD_CRC, Vec::new())).chain(records);
    let framed = records.flat_map(|(kind, data)| {
        *crc = crc32c::crc32c_append(*crc, &data);
        let crc = *crc;
        let record = Record { kind, crc, data }.encode_to_vec();
        [(record.len() as u64).to_le_bytes().to_vec(), record].concat()
    });
    framed.collect()
}

#[test]
fn the_writes_that_a_killed_etcd_has_in_its_log_alone_are_counted() {
    let checked = |name: &str| {
        let file = EtcdFile::open(&member(name).join("snap/db")).unwrap();
        let wal = EtcdWal::list(&member(name).join("wal")).unwrap();
        wal.check(file.consistent_index().unwrap())
    };
    let killed = format!("{:?}", checked("killed"));
    assert!(killed.contains("lacks 5 of the writes"), "{killed}");
    assert!(killed.contains("at entry 8, the log at 16"), "{killed}");
    assert_eq!(checked("stopped"), WalCheck::Complete);
}

#[test]
fn a_full_segment_is_not_the_end_of_a_log() {
    let entry = Entry {
        kind: 0,
        term: 1,
        index: 1,
        data: vec![0; SEGMENT_BYTES as usize].into(),
    };
    let full = framed(&mut 0, [(RECORD_ENTRY, entry.encode_to_vec())]);
    let checked = check(&[(FIRST, &full)], 1);
    assert!(checked.contains("the next segment is missing"), "{checked}");
}

#[test]
fn damage_never_hides_writes_and_a_torn_write_is_none() {
    let whole = fs::read(member("killed").join("wal").join(FIRST)).unwrap();
    // The database has all but the last put, so that any record that is skipped would hide it.
    let checked = |bytes: &[u8]| check(&[(FIRST, bytes)], 15);
    for position in 0..KILLED_BYTES {
        let mut damaged = whole.clone();
        damaged[position] ^= 0x10;
        let found = checked(&damaged);
        assert!(found.starts_with("Incomplete"), "{position}: {found}");
    }
    assert!(checked(&whole[..KILLED_BYTES - 9]).contains(CUT_OFF));
    // The sector from 1024 on was not written; a record straddles its start.
    let mut torn = whole.clone();
    torn[1024..].fill(0);
    assert_eq!(check(&[(FIRST, &torn)], KILLED_INDEX), "Complete");
    let long = Record {
        kind: RECORD_ENTRY,
        crc: 1,
        data: vec![7; 2000],
    };
    let length = (long.encoded_len() as u64).to_le_bytes();
    let mut torn = [&whole[..KILLED_BYTES], &length, &long.encode_to_vec()].concat();
    torn[2048..].fill(0);
    assert_eq!(check(&[(FIRST, &torn)], 16), "Complete");
    // A log that ends before the database, or is not there, proves nothing.
    assert_eq!(check(&[(FIRST, &whole)], 17), "Unverified");
    assert_eq!(check(&[], KILLED_INDEX), "Unverified");
}

#[test]
fn segments_are_chained_and_overruled_entries_do_not_count() {
    let crc = &mut 0;
    let (first, second) = (segment(crc, &[1, 2, 3]), segment(crc, &[4, 5, 6, 4]));
    let (next, late) = ("1-4.wal", "2-4.wal");
    let both = [(FIRST, &first[..]), (next, &second[..])];
    assert!(check(&both, 1).contains("lacks 3 of the writes"));
    assert!(check(&both, 3).contains("lacks 1 of the writes"));
    assert_eq!(check(&both, 4), "Complete");
    assert!(check(&both[1..], 2).contains("next entry is missing"));
    assert!(check(&[both[0], (late, &second)], 2).contains("segment before"));
    let gap = segment(&mut 0, &[1, 3]);
    assert!(check(&[(FIRST, &gap)], 1).contains("entries are missing"));
}

#[test]
fn entries_of_a_deposed_leader_never_follow_the_database() {
    let read = |records: Vec<(i64, Vec<u8>)>, term| {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FIRST), framed(&mut 0, records)).unwrap();
        let wal = EtcdWal::list(directory.path()).unwrap();
        let log = wal.read(Applied { index: 2, term });
        (log.end().index, log.damage.is_some())
    };
    let stale = || vec![put(1, 1), put(2, 1), put(3, 1), put(4, 1)];
    let snapshot = |index, term| {
        (
            RECORD_SNAPSHOT,
            SnapshotMark {
                index,
                term,
                conf_state: None,
            }
            .encode_to_vec(),
        )
    };
    // A member's own snapshot leaves its log as it is; a later leader's replaces it.
    assert_eq!(
        read([stale(), vec![snapshot(2, 1)]].concat(), 1),
        (4, false)
    );
    assert_eq!(
        read([stale(), vec![snapshot(2, 2)]].concat(), 2),
        (2, false)
    );
    let resumed = [stale(), vec![snapshot(2, 2), put(3, 2)]].concat();
    assert_eq!(read(resumed, 2), (3, false));
    // The database lacks that snapshot, or belongs to another log.
    assert!(read([stale(), vec![snapshot(3, 2)]].concat(), 1).1);
    assert_eq!(read(stale(), 2), (2, true));
}
