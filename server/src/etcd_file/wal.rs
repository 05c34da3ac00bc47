//! Compares etcd's write-ahead log with its database file.
//!
//! etcd acknowledges a write once it is in the log, and commits the database up to 100 ms
//! later. The database records the last entry it holds (`consistent_index`); this module counts
//! the writes after it. Entries that the log does not mark as committed count too, because etcd
//! does not sync that mark. Nothing is replayed: only etcd's cluster can decide which of them
//! were committed. Layout: docs/formats/etcd_file.md. Source: etcd 3.7.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quoin_proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};

/// What etcd's log says about a database file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WalCheck {
    /// The log holds no write that the database lacks.
    Complete,
    /// There is no log, or it ends before the database does, so it proves nothing.
    Unverified,
    /// The database lacks writes, or the log is too damaged to tell; the text says which.
    Incomplete(String),
}

/// The segments of an etcd's log.
#[derive(Debug)]
pub struct EtcdWal {
    directory: PathBuf,
    /// Ascending by sequence.
    segments: Vec<Segment>,
}

#[derive(Debug)]
struct Segment {
    sequence: u64,
    /// Index of the entry that was next when the segment was created.
    first_index: u64,
    path: PathBuf,
}

impl EtcdWal {
    /// Lists `directory`; an absent one holds no segments.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn list(directory: &Path) -> io::Result<Self> {
        let mut segments = Vec::new();
        match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            entries => {
                for entry in entries? {
                    segments.extend(Segment::named(entry?.path()));
                }
            }
        }
        segments.sort_by_key(|segment| segment.sequence);
        Ok(Self {
            directory: directory.to_owned(),
            segments,
        })
    }

    /// The oldest segment, if the directory holds an etcd's log.
    #[must_use]
    pub fn first_segment(&self) -> Option<&Path> {
        Some(&self.segments.first()?.path)
    }

    /// Reads the log from the last entry of the database on. Blocks.
    #[must_use]
    pub fn check(&self, consistent_index: u64) -> WalCheck {
        if self.segments.is_empty() {
            return WalCheck::Unverified;
        }
        let directory = self.directory.display();
        let mut scan = Scan {
            consistent_index,
            ..Scan::default()
        };
        let read = self.read(&mut scan);
        let count = scan.writes.len();
        WalCheck::Incomplete(match read {
            Err(reason) => format!(
                "etcd's log in {directory} cannot be followed from entry {consistent_index}, \
                 where the database ends ({reason}): the database lacks an unknown number of \
                 writes, {count} at least"
            ),
            Ok(()) if count > 0 => format!(
                "the database lacks {count} of the writes in etcd's log in {directory} (it ends \
                 at entry {consistent_index}, the log at {}), which clients may have seen succeed",
                scan.last_index
            ),
            Ok(()) if scan.last_index < consistent_index => return WalCheck::Unverified,
            Ok(()) => return WalCheck::Complete,
        })
    }

    fn read(&self, scan: &mut Scan) -> Result<(), String> {
        let covers =
            |segment: &Segment| segment.first_index <= scan.consistent_index.saturating_add(1);
        let start = self.segments.iter().rposition(covers);
        let start = start.ok_or("the segment with the next entry is missing")?;
        let mut previous = None;
        for (position, segment) in self.segments.iter().enumerate().skip(start) {
            let name = segment.path.display();
            if previous.is_some_and(|previous| segment.sequence - previous != 1) {
                return Err(format!("the segment before {name} is missing"));
            }
            previous = Some(segment.sequence);
            scan.last_index = scan.last_index.max(segment.first_index.saturating_sub(1));
            let is_last = position + 1 == self.segments.len();
            let read = scan.read_segment(&segment.path, is_last);
            read.map_err(|error| format!("{name} at offset {}: {error}", scan.offset))?;
        }
        Ok(())
    }
}

impl Segment {
    /// Parses `<sequence>-<index>.wal`, both in hexadecimal.
    fn named(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?.strip_suffix(".wal")?;
        let (sequence, first_index) = name.split_once('-')?;
        Some(Self {
            sequence: u64::from_str_radix(sequence, 16).ok()?,
            first_index: u64::from_str_radix(first_index, 16).ok()?,
            path,
        })
    }
}

/// Progress through the log.
#[derive(Default)]
struct Scan {
    consistent_index: u64,
    last_index: u64,
    /// Ascending indexes of the writes after `consistent_index`.
    writes: Vec<u64>,
    /// Running CRC-32C of the data of all records; unknown before the first record.
    crc: Option<u32>,
    /// Start of the current record in its segment.
    offset: u64,
}

impl Scan {
    fn read_segment(&mut self, path: &Path, is_last: bool) -> io::Result<()> {
        self.offset = 0;
        let mut file = BufReader::new(File::open(path)?);
        let mut take = |length: u64| {
            let mut bytes = Vec::new();
            (&mut file).take(length).read_to_end(&mut bytes)?;
            io::Result::Ok(bytes)
        };
        loop {
            let prefix = take(8)?;
            let word = prefix.first_chunk().map(|word| u64::from_le_bytes(*word));
            if self.offset > 0 && (prefix.is_empty() || word == Some(0)) {
                // Only preallocated space may follow the last record.
                let is_hole = take(SECTOR_BYTES)?.iter().any(|byte| *byte != 0);
                return match is_hole {
                    true => Err(io::Error::other("a record has no length")),
                    false => Ok(()),
                };
            }
            let word = word.ok_or_else(|| io::Error::other(CUT_OFF))?;
            let (length, padding) = (word & (u64::MAX >> 8), (word >> 56) & 7);
            if length > RECORD_BYTES_MAX {
                return Err(io::Error::other("a record is too long"));
            }
            let bytes = take(length + padding)?;
            if (bytes.len() as u64) < length + padding {
                return Err(io::Error::other(CUT_OFF));
            }
            let bytes = bytes.get(..length as usize).unwrap_or_default();
            let Some(record) = self.verify(bytes) else {
                // A crash leaves the rest of an unfinished, and so unacknowledged, write zero.
                let rest = take(SECTOR_BYTES)?;
                let is_end = is_last && self.offset > 0 && rest.iter().all(|byte| *byte == 0);
                return match is_end && is_torn(self.offset + 8, bytes) {
                    true => Ok(()),
                    false => Err(io::Error::other("a record fails its checksum")),
                };
            };
            self.note(&record)?;
            self.offset += 8 + length + padding;
        }
    }

    fn verify(&mut self, bytes: &[u8]) -> Option<Record> {
        let record = Record::decode(bytes).ok()?;
        let crc = match (record.kind, self.crc) {
            (RECORD_CRC, None) => record.crc,
            (1..=RECORD_SNAPSHOT, Some(crc)) => crc32c::crc32c_append(crc, &record.data),
            _ => return None,
        };
        self.crc = Some(crc);
        (crc == record.crc).then_some(record)
    }

    fn note(&mut self, record: &Record) -> io::Result<()> {
        let next_index = self.last_index.max(self.consistent_index).saturating_add(1);
        if record.kind == RECORD_ENTRY {
            let entry = Entry::decode(record.data.as_slice())?;
            if entry.index > next_index {
                return Err(io::Error::other("entries are missing before this one"));
            }
            // An entry replaces those from its index on, which a new leader has overruled.
            let kept = self.writes.partition_point(|index| *index < entry.index);
            self.writes.truncate(kept);
            self.last_index = entry.index;
            if entry.index > self.consistent_index && entry.kind == 0 && is_write(&entry.data) {
                self.writes.push(entry.index);
            }
        } else if record.kind == RECORD_SNAPSHOT {
            let index = SnapshotMark::decode(record.data.as_slice())?.index;
            if index >= next_index {
                return Err(io::Error::other("etcd was installing a newer snapshot"));
            }
            self.last_index = self.last_index.max(index);
        }
        Ok(())
    }
}

/// Whether the record at `offset` was written up to a sector boundary only. One with a damaged
/// length may end in zeros too, after swallowing later records, but it does not decode.
fn is_torn(offset: u64, bytes: &[u8]) -> bool {
    let in_last = (offset + bytes.len() as u64 - 1) % SECTOR_BYTES + 1;
    let zeros_count = bytes.iter().rev().take_while(|byte| **byte == 0).count();
    let written_bytes = bytes.len() - zeros_count;
    zeros_count >= bytes.len().min(in_last as usize)
        && (written_bytes < RECORD_HEADER_BYTES_MAX || Record::decode(bytes).is_ok())
}

/// Whether a request may change what an import takes over. Unknown kinds count as writes.
fn is_write(mut request: &[u8]) -> bool {
    while !request.is_empty() {
        let Ok((field, wire_type)) = decode_key(&mut request) else {
            return true;
        };
        if field == FIELD_ALARM {
            let alarm = AlarmRequest::decode_length_delimited(request);
            return !alarm.is_ok_and(|alarm| alarm.action == AlarmAction::Get as i32);
        }
        if !FIELDS_OF_HEADER.contains(&field) {
            return !FIELDS_WITHOUT_EFFECT.contains(&field);
        }
        if skip_field(wire_type, field, &mut request, DecodeContext::default()).is_err() {
            return true;
        }
    }
    false
}

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Entry {
    /// 0 for a request, otherwise a change of membership.
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

#[derive(Message)]
struct SnapshotMark {
    #[prost(uint64, tag = "1")]
    index: u64,
}

const RECORD_ENTRY: i64 = 2;
const RECORD_CRC: i64 = 4;
const RECORD_SNAPSHOT: i64 = 5;
/// Fields of etcd's `InternalRaftRequest` that every kind of request may have.
const FIELDS_OF_HEADER: [u32; 2] = [1, 100];
const FIELD_ALARM: u32 = 10;
/// The v2 store, ranges, lease checkpoints, logins, reads of users and roles, and the
/// versions and attributes of the old members.
const FIELDS_WITHOUT_EFFECT: [u32; 13] = [
    2, 3, 11, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302, 9900,
];
/// Type, checksum and length of the data, with their tags.
const RECORD_HEADER_BYTES_MAX: usize = 14;
const SECTOR_BYTES: u64 = 512;
/// Far above the 10 MiB that etcd recommends as the largest request.
const RECORD_BYTES_MAX: u64 = 256 << 20;
const CUT_OFF: &str = "the file ends within a record";

#[cfg(test)]
#[path = "wal_tests.rs"]
mod tests;
