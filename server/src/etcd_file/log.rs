//! Reads from etcd's write-ahead log the entries that its database lacks, the ids and the term.
//!
//! `wal` passes in the verified records. The tail keeps the places of its entries, not their
//! bytes, which a replay reads again one at a time. Source: etcd 3.7.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quoin_proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};

use crate::backend::Applied;

/// A log, read from the last entry of its database on.
#[derive(Debug)]
pub(crate) struct EtcdLog {
    /// The last entry that the database holds; its term is 0 if unknown.
    database: Applied,
    /// 0 if no segment could be read.
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    /// The member's current term, which may be above that of its last entry.
    pub(crate) term: u64,
    /// Entries up to here are committed. Later ones may be: etcd does not sync this mark.
    pub(crate) commit_index: u64,
    pub(crate) last_index: u64,
    /// The entries after `database`, without gaps.
    pub(crate) tail: Vec<TailEntry>,
    /// Why the log could not be read to its end.
    pub(crate) damage: Option<String>,
    /// The first known entry of each term, ascending.
    terms: Vec<Applied>,
    /// The members, as JSON, that the log's leading entries add.
    founders: Vec<Bytes>,
    snapshot_index: u64,
    segments: Vec<File>,
}

/// An entry that the database lacks.
#[derive(Debug)]
pub(crate) struct TailEntry {
    pub(crate) index: u64,
    term: u64,
    /// False for a change of members.
    pub(crate) is_request: bool,
    /// It may change keys, leases, users or alarms.
    pub(crate) is_write: bool,
    place: RecordPlace,
    /// CRC-32C of the encoded entry, to verify the second read.
    checksum: u32,
}

/// Where an encoded [`Record`] lies.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordPlace {
    pub(super) segment: usize,
    pub(super) offset: u64,
    pub(super) length: usize,
}

impl EtcdLog {
    pub(super) fn after(database: Applied) -> Self {
        Self {
            database,
            cluster_id: 0,
            member_id: 0,
            term: 0,
            commit_index: 0,
            last_index: 0,
            tail: Vec::new(),
            damage: None,
            terms: Vec::new(),
            founders: Vec::new(),
            snapshot_index: 0,
            segments: Vec::new(),
        }
    }

    /// Keeps a segment open for [`Self::request`]; returns its number.
    pub(super) fn add_segment(&mut self, file: File) -> usize {
        self.segments.push(file);
        self.segments.len() - 1
    }

    /// Passes over entries up to `index` that were not read.
    pub(super) fn skip_to(&mut self, index: u64) {
        if index > self.last_index {
            self.last_index = index;
            self.terms.clear();
        }
    }

    pub(super) fn note(&mut self, record: &Record, place: RecordPlace) -> io::Result<()> {
        let data = record.data.as_slice();
        match record.kind {
            RECORD_METADATA => {
                let ids = Metadata::decode(data)?;
                (self.cluster_id, self.member_id) = (ids.cluster_id, ids.member_id);
            }
            RECORD_STATE => {
                let state = HardState::decode(data)?;
                (self.term, self.commit_index) = (state.term, state.commit);
            }
            RECORD_ENTRY => self.note_entry(data, place)?,
            RECORD_SNAPSHOT => self.note_snapshot(&SnapshotMark::decode(data)?)?,
            _ => {}
        }
        Ok(())
    }

    fn note_entry(&mut self, encoded: &[u8], place: RecordPlace) -> io::Result<()> {
        let entry = Entry::decode(encoded)?;
        let (index, term) = (entry.index, entry.term);
        let previous = index.saturating_sub(1);
        if previous > self.last_index.max(self.database.index) {
            return Err(io::Error::other("entries are missing before this one"));
        }
        // An entry replaces those from its index on, which a new leader has overruled.
        self.skip_to(previous);
        let kept = self.tail.partition_point(|held| held.index < index);
        self.tail.truncate(kept);
        let kept = self.terms.partition_point(|first| first.index < index);
        self.terms.truncate(kept);
        if self.terms.last().is_none_or(|first| first.term != term) {
            self.terms.push(Applied { index, term });
        }
        self.last_index = index;
        let is_request = entry.kind == 0;
        if !is_request && term == 1 && previous == self.founders.len() as u64 {
            let change = ConfChange::decode(entry.data.clone()).unwrap_or_default();
            if change.kind == 0 && !change.member.is_empty() {
                self.founders.push(change.member);
            }
        }
        if index > self.database.index {
            self.tail.push(TailEntry {
                index,
                term,
                is_request,
                is_write: is_request && is_write(&entry.data),
                place,
                checksum: crc32c::crc32c(encoded),
            });
        }
        Ok(())
    }

    /// A snapshot of the member's own leaves the log as it is. A leader's replaces the log.
    fn note_snapshot(&mut self, mark: &SnapshotMark) -> io::Result<()> {
        let (index, term) = (mark.index, mark.term);
        self.snapshot_index = index;
        if index > self.last_index || self.term_at(index).is_some_and(|held| held != term) {
            if index > self.database.index {
                return Err(io::Error::other("etcd was installing a newer snapshot"));
            }
            self.tail.clear();
            self.terms = vec![Applied { index, term }];
            self.last_index = index;
        }
        Ok(())
    }

    /// Drops a tail that does not continue the database.
    pub(super) fn check_continuity(&mut self) {
        let Applied { index, term } = self.database;
        if let Some(held) = self.term_at(index)
            && term != 0
            && held != term
        {
            self.tail.clear();
            self.damage.get_or_insert(format!(
                "entry {index} is of term {held} in the log and of term {term} in the database"
            ));
        }
    }

    /// The last entry of database and tail together.
    pub(crate) fn end(&self) -> Applied {
        let (index, term) = match (self.tail.last(), self.database) {
            (Some(last), _) => (last.index, last.term),
            (None, Applied { index, term: 0 }) => (index, self.term_at(index).unwrap_or(self.term)),
            (None, Applied { index, term }) => (index, term),
        };
        Applied { index, term }
    }

    pub(crate) fn writes_count(&self) -> usize {
        self.tail.iter().filter(|entry| entry.is_write).count()
    }

    /// Whether the tail changes the members, beyond adding the first ones.
    pub(crate) fn changes_members(&self) -> bool {
        let mut changes = self.tail.iter().filter(|entry| !entry.is_request);
        changes.any(|entry| entry.index > self.founders.len() as u64)
    }

    /// The first members as JSON, if the log still begins with them.
    pub(crate) fn founders(&self) -> &[Bytes] {
        &self.founders
    }

    /// Whether the log is as `etcdutl snapshot restore` wrote it: an entry for each member, and
    /// a snapshot of exactly those. An etcd that had a leader since has added an entry.
    pub(crate) fn is_restored(&self) -> bool {
        let count = self.founders.len() as u64;
        let indexes = [self.last_index, self.snapshot_index, self.database.index];
        self.damage.is_none() && count > 0 && indexes == [count; 3]
    }

    /// Reads the encoded `InternalRaftRequest` of an entry; empty for a new leader's first one.
    pub(crate) fn request(&self, entry: &TailEntry) -> io::Result<Bytes> {
        let changed = || io::Error::other("the log has changed since it was first read");
        let file = self.segments.get(entry.place.segment).ok_or_else(changed)?;
        let mut bytes = vec![0; entry.place.length];
        file.read_exact_at(&mut bytes, entry.place.offset)?;
        let record = Record::decode(bytes.as_slice())?;
        if crc32c::crc32c(&record.data) != entry.checksum {
            return Err(changed());
        }
        Ok(Entry::decode(Bytes::from(record.data))?.data)
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        let first = self.terms.iter().rfind(|first| first.index <= index)?;
        (index <= self.last_index).then_some(first.term)
    }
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
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) data: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Entry {
    /// 0 for a request, otherwise a change of membership.
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Message)]
pub(super) struct SnapshotMark {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
}

#[derive(Message)]
struct Metadata {
    #[prost(uint64, tag = "1")]
    member_id: u64,
    #[prost(uint64, tag = "2")]
    cluster_id: u64,
}

#[derive(Message)]
struct HardState {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "3")]
    commit: u64,
}

#[derive(Message)]
struct ConfChange {
    /// 0 adds a voter.
    #[prost(int32, tag = "2")]
    kind: i32,
    /// As JSON.
    #[prost(bytes = "bytes", tag = "4")]
    member: Bytes,
}

const RECORD_METADATA: i64 = 1;
pub(super) const RECORD_ENTRY: i64 = 2;
const RECORD_STATE: i64 = 3;
pub(super) const RECORD_CRC: i64 = 4;
pub(super) const RECORD_SNAPSHOT: i64 = 5;
/// Fields of etcd's `InternalRaftRequest` that every kind of request may have.
const FIELDS_OF_HEADER: [u32; 2] = [1, 100];
const FIELD_ALARM: u32 = 10;
/// The v2 store, ranges, lease checkpoints, logins, reads of users and roles, and the
/// versions and attributes of the old members.
pub(crate) const FIELDS_WITHOUT_EFFECT: [u32; 13] = [
    2, 3, 11, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302, 9900,
];
