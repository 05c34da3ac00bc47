//! Reads the segments of etcd's write-ahead log, and compares the log with etcd's database.
//!
//! etcd acknowledges a write once it is in the log, and commits the database up to 100 ms
//! later. The database records the last entry it holds (`consistent_index`). This file checks
//! the framing and checksums of the records from there on; `log` interprets them.
//! Layout: docs/formats/etcd_file.md. Source: etcd 3.7.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use prost::Message;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use super::log::{EtcdLog, RECORD_CRC, RECORD_SNAPSHOT, Record, RecordPlace};
use crate::backend::Applied;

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

    /// All segments, oldest first.
    pub fn segments(&self) -> impl Iterator<Item = &Path> {
        self.segments.iter().map(|segment| segment.path.as_path())
    }

    /// Counts the writes that a database lacks. Entries that the log does not mark as committed
    /// count too, because etcd does not sync that mark. Blocks.
    #[must_use]
    pub fn check(&self, consistent_index: u64) -> WalCheck {
        if self.segments.is_empty() {
            return WalCheck::Unverified;
        }
        let directory = self.directory.display();
        let log = self.read(Applied {
            index: consistent_index,
            term: 0,
        });
        let count = log.writes_count();
        WalCheck::Incomplete(match &log.damage {
            Some(reason) => format!(
                "etcd's log in {directory} cannot be followed from entry {consistent_index}, \
                 where the database ends ({reason}): the database lacks an unknown number of \
                 writes, {count} at least"
            ),
            None if count > 0 => format!(
                "the database lacks {count} of the writes in etcd's log in {directory} (it ends \
                 at entry {consistent_index}, the log at {}), which clients may have seen succeed",
                log.last_index
            ),
            None if log.last_index < consistent_index => return WalCheck::Unverified,
            None => return WalCheck::Complete,
        })
    }

    /// Reads the log from the last entry of a database on, up to its end or the first damage.
    /// A database term of 0 is unknown. Blocks.
    pub(crate) fn read(&self, database: Applied) -> EtcdLog {
        self.read_since(database, database.index)
    }

    /// Like [`Self::read`], but begins after the earlier entry `since`, or as early as it can.
    pub(super) fn read_since(&self, database: Applied, since: u64) -> EtcdLog {
        let mut scan = Scan {
            log: EtcdLog::after(database),
            crc: None,
            offset: 0,
        };
        scan.log.damage = self.scan(&mut scan, database.index, since).err();
        scan.log.check_continuity();
        scan.log
    }

    fn scan(&self, scan: &mut Scan, consistent_index: u64, since: u64) -> Result<(), String> {
        let after = |index: u64| {
            let covers = |segment: &Segment| segment.first_index <= index.saturating_add(1);
            self.segments.iter().rposition(covers)
        };
        after(consistent_index).ok_or("the segment with the next entry is missing")?;
        let start = after(since).unwrap_or(0);
        let mut previous = None;
        for (position, segment) in self.segments.iter().enumerate().skip(start) {
            let name = segment.path.display();
            if previous.is_some_and(|previous| segment.sequence - previous != 1) {
                return Err(format!("the segment before {name} is missing"));
            }
            previous = Some(segment.sequence);
            let skipped = segment.first_index.saturating_sub(1);
            if skipped > scan.log.last_index.max(consistent_index) {
                return Err(format!("entries are missing before {name}"));
            }
            scan.log.skip_to(skipped);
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

/// etcd begins a new segment right after the write that reaches this length.
const SEGMENT_BYTES: u64 = 64_000_000;

/// Progress through the log.
struct Scan {
    log: EtcdLog,
    /// Running CRC-32C of the data of all records; unknown before the first record.
    crc: Option<u32>,
    /// Start of the current record in its segment.
    offset: u64,
}

impl Scan {
    fn read_segment(&mut self, path: &Path, is_last: bool) -> io::Result<()> {
        self.offset = 0;
        let file = File::open(path)?;
        // A running etcd holds this lock even while a defragmentation replaces its database.
        if let Err(Errno::AGAIN | Errno::ACCESS) =
            fcntl_lock(&file, FlockOperation::NonBlockingLockShared)
        {
            return Err(io::Error::other("in use by a running etcd; stop it first"));
        }
        let segment = self.log.add_segment(file.try_clone()?);
        let mut file = BufReader::new(file);
        let mut take = |length: u64| {
            let mut bytes = Vec::new();
            (&mut file).take(length).read_to_end(&mut bytes)?;
            io::Result::Ok(bytes)
        };
        loop {
            let prefix = take(8)?;
            let word = prefix.first_chunk().map(|word| u64::from_le_bytes(*word));
            if is_last && prefix.is_empty() && self.offset >= SEGMENT_BYTES {
                return Err(io::Error::other(
                    "it is full, and the next segment is missing",
                ));
            }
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
            let place = RecordPlace {
                segment,
                offset: self.offset + 8,
                length: bytes.len(),
            };
            self.log.note(&record, place)?;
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

/// Type, checksum and length of the data, with their tags.
const RECORD_HEADER_BYTES_MAX: usize = 14;
const SECTOR_BYTES: u64 = 512;
/// Far above the 10 MiB that etcd recommends as the largest request.
const RECORD_BYTES_MAX: u64 = 256 << 20;
const CUT_OFF: &str = "the file ends within a record";

#[cfg(test)]
#[path = "wal_tests.rs"]
pub(super) mod tests;
