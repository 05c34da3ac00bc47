//! The write-ahead log: segments in memory, read by whoever reads segments.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoin_raft::storage::{MemoryStorage, Storage};
use quoin_raft::{LogStore, WalConfig};
use quoin_wal::{Config, Entry, Error, Examination, Log, LogIdentity, Position, Pump};

use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "wal",
        about: "a directory of log segments: opening it and examining it agree, what is opened \
                takes more, and that is there again afterwards",
        run: wal,
        seeds: wal_seeds,
        shape: Shape::Bytes,
        words: &["QWF1", "quoinwal"],
        bytes_max: 8 << 10,
    },
    Target {
        name: "raft-log",
        about: "the same with what Raft keeps in it: votes, commit marks, entries, memberships",
        run: raft_log,
        seeds: raft_seeds,
        shape: Shape::Bytes,
        words: &["QWF1"],
        bytes_max: 8 << 10,
    },
];

/// Checksums of frames are left as they are.
const KEEPS_FRAMES: u8 = 1;
/// Records are left as they are.
const KEEPS_RECORDS: u8 = 2;
/// The parts are whole files, with their headers.
const KEEPS_HEADERS: u8 = 4;

const HEADER_BYTES: usize = 4096;
const FRAME_HEADER_BYTES: usize = 32;
const RECORD_HEADER_BYTES: usize = 32;
const IDENTITY: LogIdentity = LogIdentity {
    cluster_id: 7,
    member_id: 1,
};

fn directory() -> PathBuf {
    PathBuf::from("/log")
}

fn file_name(sequence: u64) -> PathBuf {
    directory().join(format!("{sequence:016x}.wal"))
}

/// The files that an input describes: switches, then per file the byte of its sequence
/// and its content.
pub(super) fn files(input: &[u8]) -> Vec<(u64, Vec<u8>)> {
    let mut parts = Parts::of(input);
    let switches = parts.byte();
    let mut files = Vec::new();
    let mut previous = 0;
    while !parts.is_empty() && files.len() < FILES_MAX {
        let sequence = match parts.byte() {
            0xff => u64::MAX,
            0xfe => u64::MAX - 1,
            byte => u64::from(byte),
        };
        let content = parts.part();
        let mut file = if switches & KEEPS_HEADERS == 0 {
            let mut file = header(sequence);
            file.extend_from_slice(content);
            file
        } else {
            content.to_vec()
        };
        mend(&mut file, sequence, &mut previous, switches);
        files.push((sequence, file));
    }
    files
}

fn header(sequence: u64) -> Vec<u8> {
    let mut header = b"quoinwal".to_vec();
    header.extend_from_slice(&1_u32.to_le_bytes());
    header.extend_from_slice(&(HEADER_BYTES as u32).to_le_bytes());
    header.extend_from_slice(&IDENTITY.cluster_id.to_le_bytes());
    header.extend_from_slice(&IDENTITY.member_id.to_le_bytes());
    header.extend_from_slice(&sequence.to_le_bytes());
    let checksum = crc32fast::hash(&header);
    header.extend_from_slice(&checksum.to_le_bytes());
    header.resize(HEADER_BYTES, 0);
    header
}

/// Puts checksums, places and predecessors right, as docs/formats/wal.md has them.
fn mend(file: &mut [u8], sequence: u64, previous: &mut u32, switches: u8) {
    let mut offset = HEADER_BYTES;
    while let Some(head) = file.get(offset..offset + FRAME_HEADER_BYTES) {
        let length = word(head, 4) as usize;
        let end = offset + FRAME_HEADER_BYTES + length;
        if head[..4] != *b"QWF1" || file.len() < end {
            return;
        }
        let frame = &mut file[offset..end];
        if switches & KEEPS_RECORDS == 0 {
            mend_records(&mut frame[FRAME_HEADER_BYTES..]);
        }
        if switches & KEEPS_FRAMES == 0 {
            frame[8..16].copy_from_slice(&sequence.to_le_bytes());
            frame[16..20].copy_from_slice(&(offset as u32).to_le_bytes());
            frame[20..24].copy_from_slice(&previous.to_le_bytes());
            let mut hasher = crc32fast::Hasher::new_with_initial(*previous);
            hasher.update(&sequence.to_le_bytes());
            hasher.update(&frame[..28]);
            hasher.update(&frame[FRAME_HEADER_BYTES..]);
            *previous = hasher.finalize();
            frame[28..32].copy_from_slice(&previous.to_le_bytes());
        }
        offset = end;
    }
}

fn mend_records(mut body: &mut [u8]) {
    while body.len() >= RECORD_HEADER_BYTES {
        let end = RECORD_HEADER_BYTES + word(body, 0) as usize;
        if body.len() < end {
            return;
        }
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&body[..24]);
        hasher.update(&body[RECORD_HEADER_BYTES..end]);
        body[24..28].copy_from_slice(&hasher.finalize().to_le_bytes());
        let next = end.next_multiple_of(8).min(body.len());
        body = &mut body[next..];
    }
}

fn word(bytes: &[u8], at: usize) -> u32 {
    let field = bytes
        .get(at..at + 4)
        .and_then(|field| field.try_into().ok());
    field.map_or(0, u32::from_le_bytes)
}

fn storage(files: &[(u64, Vec<u8>)]) -> Result<Arc<MemoryStorage>, String> {
    let storage = MemoryStorage::new();
    let text = |error: std::io::Error| error.to_string();
    storage.create_directory(&directory()).map_err(text)?;
    for (sequence, content) in files {
        let path = file_name(*sequence);
        // The same name twice: the later one counts.
        let file = storage.create(&path).or_else(|_| storage.open(&path));
        file.map_err(text)?.write_at(0, content).map_err(text)?;
    }
    Ok(Arc::new(storage))
}

/// Small segments and buffers, so that boundaries are near.
fn config() -> Config {
    Config {
        segment_bytes: 16 << 10,
        first_segment_bytes: 8 << 10,
        group_bytes_max: 2 << 10,
        tail_bytes_max: 2 << 10,
        zeroing_pause: std::time::Duration::ZERO,
        ..Config::new(directory(), IDENTITY)
    }
}

fn wal(input: &[u8]) -> Verdict {
    let files = files(input);
    let examined = Examination::open_on(&*storage(&files)?, Path::new("/log"));
    let examined = examined.map_err(|error| format!("not examined: {error}"))?;
    let disk = storage(&files)?;
    let opened = Log::open_pumped(disk.clone(), config(), || {});
    let (log, recovery, pump) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            named_place(&error)?;
            // Recovery wants one segment with frames behind the first; a look does not.
            let _ = entries(
                |range| examined.read(range, usize::MAX),
                examined.recovery(),
            );
            return Ok(());
        }
    };
    if let Some(damage) = examined.damage() {
        return Err(format!("opened in spite of: {damage}"));
    }
    if !files.is_empty() && *examined.recovery() != recovery {
        return Err(format!(
            "examined {:?}, opened {recovery:?}",
            examined.recovery()
        ));
    }
    let before = entries(|range| log.read(range, usize::MAX), &recovery);
    goes_on(&log, &pump, disk, &recovery, &before)
}

/// What is refused says where it is.
fn named_place(error: &Error) -> Verdict {
    let text = error.to_string();
    match text.contains("/log") {
        true => Ok(()),
        false => Err(format!("an error that names no place: {text}")),
    }
}

/// The entries that a log says it holds; an entry may be damaged by itself.
fn entries(
    read: impl Fn(std::ops::Range<u64>) -> Result<Vec<Entry>, Error>,
    recovery: &quoin_wal::Recovery,
) -> Result<Vec<Entry>, String> {
    let (Some(first), Some(last)) = (recovery.first_index, recovery.last) else {
        return Ok(Vec::new());
    };
    let Some(end) = last.index.checked_add(1) else {
        return Err("the last index has no successor".into());
    };
    read(first..end).map_err(|error| error.to_string())
}

/// An opened log takes more, and has it after it was opened again.
fn goes_on(
    log: &Log,
    pump: &Pump,
    disk: Arc<MemoryStorage>,
    recovery: &quoin_wal::Recovery,
    before: &Result<Vec<Entry>, String>,
) -> Verdict {
    let end = recovery.last.or(recovery.purged);
    let next = end.map_or(Some(0), |end| end.index.checked_add(1));
    let Some(next) = next else {
        return Ok(());
    };
    let entry = Entry {
        index: next,
        term: end.map_or(1, |end| end.term),
        kind: 1,
        payload: Bytes::from_static(b"appended"),
    };
    log.append(std::slice::from_ref(&entry), Box::new(drop));
    while pump.begin() {
        if !pump.finish() {
            return Err(format!("the log failed: {:?}", log.failure()));
        }
    }
    log.close()
        .map_err(|error| format!("not closed: {error}"))?;
    let again = Log::open_pumped(disk, config(), || {});
    let (again, found, _) = again.map_err(|error| format!("not opened again: {error}"))?;
    let last = Position {
        index: entry.index,
        term: entry.term,
    };
    if found.last != Some(last) {
        return Err(format!("appended {last:?}, found {:?}", found.last));
    }
    if (&found.vote, &found.committed) != (&recovery.vote, &recovery.committed) {
        return Err("vote or commit mark are others".into());
    }
    let after = entries(|range| again.read(range, usize::MAX), &found);
    let again = again.close();
    again.map_err(|error| format!("not closed again: {error}"))?;
    match (before, after) {
        (Ok(before), Ok(after)) if after.split_last() == Some((&entry, before)) => Ok(()),
        (Ok(before), after) => Err(format!(
            "{} entries before, {:?} after",
            before.len(),
            after.map(|after| after.len())
        )),
        // A record whose own checksum is wrong in a frame that verifies.
        (Err(_), _) => Ok(()),
    }
}

fn raft_log(input: &[u8]) -> Verdict {
    let disk = storage(&files(input))?;
    let mut wal = WalConfig::new(directory());
    wal.segment_bytes = 16 << 10;
    let config = quoin_raft::Config::new(1, 7, Vec::new(), wal);
    let opened = LogStore::open_pumped(disk, &config, || {});
    let Ok((store, _pump)) = opened else {
        return Ok(());
    };
    let _ = (store.last(), store.is_new(), store.torn_tail());
    let _ = store.entries_from(1);
    Ok(())
}

/// A log of a few segments, written by the log itself.
fn written(fill: impl Fn(&Log, &Pump)) -> Vec<u8> {
    let disk = Arc::new(MemoryStorage::new());
    let mut config = config();
    (config.first_segment_bytes, config.segment_bytes) = (8 << 10, 8 << 10);
    let opened = Log::open_pumped(disk.clone(), config, || {});
    let Ok((log, _, pump)) = opened else {
        return Vec::new();
    };
    fill(&log, &pump);
    write_all(&pump);
    let _ = log.close();
    let mut input = vec![0];
    let mut names = disk.list(&directory()).unwrap_or_default();
    names.sort();
    for name in names {
        let Some(digits) = name.strip_suffix(".wal") else {
            continue;
        };
        let sequence = u64::from_str_radix(digits, 16).unwrap_or(0);
        input.push(sequence as u8);
        put_part(&mut input, &frames(disk.as_ref(), sequence));
    }
    input
}

fn write_all(pump: &Pump) {
    while pump.begin() && pump.finish() {}
}

/// The frames of a segment, without the zeros behind them.
fn frames(disk: &MemoryStorage, sequence: u64) -> Vec<u8> {
    let Ok(file) = disk.open(&file_name(sequence)) else {
        return Vec::new();
    };
    let mut content = vec![0; file.length().map_or(0, |length| length as usize)];
    let _ = file.read_at(0, &mut content);
    content.drain(..HEADER_BYTES.min(content.len()));
    while content.ends_with(&[0; 8]) {
        content.truncate(content.len() - 8);
    }
    content
}

fn entry(index: u64, term: u64, kind: u8, payload: Bytes) -> Entry {
    Entry {
        index,
        term,
        kind,
        payload,
    }
}

fn wal_seeds() -> Vec<Vec<u8>> {
    let text = |index: u64| Bytes::from(vec![b'a' + index as u8 % 26; 8 + index as usize * 7 % 60]);
    let plain = written(|log, pump| {
        log.save_vote(Bytes::from_static(b"vote"), Box::new(drop));
        log.append(
            &[entry(0, 1, 0, Bytes::new()), entry(1, 1, 1, text(1))],
            Box::new(drop),
        );
        write_all(pump);
        log.save_committed(Bytes::from_static(b"mark"));
        log.append(&[entry(2, 1, 1, text(2))], Box::new(drop));
    });
    let long = written(|log, pump| {
        for index in 0..60 {
            log.append(
                &[entry(index, 1 + index / 20, 1, text(index))],
                Box::new(drop),
            );
            write_all(pump);
        }
        log.truncate_after(Some(50));
        log.purge_to(Position { index: 10, term: 1 });
        write_all(pump);
    });
    let purged = written(|log, pump| {
        log.purge_to(Position { index: 40, term: 3 });
        write_all(pump);
        log.append(&[entry(41, 3, 1, text(41))], Box::new(drop));
    });
    let emptied = written(|log, pump| {
        log.append(&[entry(0, 1, 1, text(0))], Box::new(drop));
        write_all(pump);
        log.truncate_after(None);
        write_all(pump);
        log.append(&[entry(0, 2, 1, text(3))], Box::new(drop));
    });
    vec![vec![0], plain, long, purged, emptied]
}

pub(super) fn raft_seeds() -> Vec<Vec<u8>> {
    vec![written(|log, pump| {
        let vote = [&[1, 1][..], &3_u64.to_le_bytes(), &1_u64.to_le_bytes()].concat();
        let mark = [&[1, 1][..], &3_u64.to_le_bytes(), &1_u64.to_le_bytes()].concat();
        log.save_vote(vote.into(), Box::new(drop));
        let membership = super::peers::membership();
        let entries = [
            entry(0, 0, 2, membership),
            entry(1, 3, 0, Bytes::new()),
            entry(2, 3, 1, Bytes::from_static(b"payload")),
        ];
        log.append(&entries, Box::new(drop));
        write_all(pump);
        log.save_committed(mark.into());
    })]
}

const FILES_MAX: usize = 6;
