//! Reads from etcd's write-ahead log the entries that its database lacks, the ids and the term,
//! and the entries that act outside the database: changes of members and v2 requests.
//!
//! `wal` passes in the verified records. Only the places of entries are kept, not their bytes,
//! which are read again one at a time. Source: etcd 3.4 to 3.7.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quoin_proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};

use super::raft_snapshot::ConfState;
use crate::backend::Applied;

/// A log, read from the last entry of its database on.
#[derive(Debug)]
pub struct EtcdLog {
    /// The last entry that the database holds; its term is 0 if unknown.
    database: Applied,
    /// 0 if no segment could be read.
    pub cluster_id: u64,
    /// The member that wrote the log.
    pub member_id: u64,
    /// The member's current term, which may be above that of its last entry.
    pub term: u64,
    /// Entries up to here are committed. Later ones may be: etcd does not sync this mark.
    pub commit_index: u64,
    /// The index of its last entry.
    pub last_index: u64,
    /// The entries after `database`, without gaps.
    pub tail: Vec<TailEntry>,
    /// Why the log could not be read to its end.
    pub damage: Option<String>,
    /// The first known entry of each term, ascending.
    terms: Vec<Applied>,
    /// How many leading entries add the cluster's first members; 0 if they were not read.
    founders_count: u64,
    /// Every entry after this one was read, up to `last_index`.
    gapless_after: u64,
    /// The changes of members and the v2 requests that were read, ascending.
    history: Vec<TailEntry>,
    /// The checksums of the last entries that were read, up to `last_index`.
    checksums: Vec<u32>,
    /// The records of snapshots, in the order of the log.
    marks: Vec<SnapshotMark>,
    segments: Vec<File>,
}

/// The position and kind of an entry.
#[derive(Debug, Clone)]
pub struct TailEntry {
    /// Its index in the log.
    pub index: u64,
    term: u64,
    /// False for a change of members.
    pub is_request: bool,
    pub(super) kind: Kind,
    place: RecordPlace,
    /// CRC-32C of the entry's data, to verify the second read and to compare logs.
    checksum: u32,
}

impl TailEntry {
    /// Whether it may change keys, leases, users or alarms.
    pub fn is_write(&self) -> bool {
        self.kind == Kind::Write
    }
}

/// What an entry acts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Keys, leases, users or alarms; also a request that is not known.
    Write,
    /// The remaining time of leases.
    LeaseCheckpoint,
    /// The v2 store.
    V2,
    /// Nothing that is taken over.
    Inert,
    Change,
    /// A change that `--force-new-cluster` wrote into this log alone.
    ForcedChange,
    /// A type of entry that etcd does not use.
    Unknown,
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
            founders_count: 0,
            gapless_after: 0,
            history: Vec::new(),
            checksums: Vec::new(),
            marks: Vec::new(),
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
            self.gapless_after = index;
            self.terms.clear();
            self.checksums.clear();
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
            RECORD_SNAPSHOT => self.note_snapshot(SnapshotMark::decode(data)?)?,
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
        let kept = self.history.partition_point(|held| held.index < index);
        self.history.truncate(kept);
        self.founders_count = self.founders_count.min(previous);
        let kept = self.terms.partition_point(|first| first.index < index);
        self.terms.truncate(kept);
        if self.terms.last().is_none_or(|first| first.term != term) {
            self.terms.push(Applied { index, term });
        }
        let overruled_count = usize::try_from(self.last_index - previous).unwrap_or(usize::MAX);
        (self.checksums).truncate(self.checksums.len().saturating_sub(overruled_count));
        self.last_index = index;
        let kind = match entry.kind {
            ENTRY_REQUEST => kind_of_request(&entry.data),
            ENTRY_CHANGE => self.note_change(&entry),
            _ => Kind::Unknown,
        };
        let noted = TailEntry {
            index,
            term,
            is_request: entry.kind == ENTRY_REQUEST,
            kind,
            place,
            checksum: crc32c::crc32c(&entry.data),
        };
        self.checksums.push(noted.checksum);
        if !noted.is_request || kind == Kind::V2 {
            self.history.push(noted.clone());
        }
        if index > self.database.index {
            self.tail.push(noted);
        }
        Ok(())
    }

    /// Founding and forced changes lack a request id. No leader is elected in term 1.
    fn note_change(&mut self, entry: &Entry) -> Kind {
        let change = ConfChange::decode(entry.data.clone()).unwrap_or_default();
        if entry.term == 1 && change.kind == ADD_VOTER {
            if entry.index == self.founders_count + 1 {
                self.founders_count = entry.index;
            }
        } else if change.request_id == 0 {
            return Kind::ForcedChange;
        }
        Kind::Change
    }

    /// A snapshot of the member's own leaves the log as it is. A leader's replaces the log.
    fn note_snapshot(&mut self, mark: SnapshotMark) -> io::Result<()> {
        let (index, term) = (mark.index, mark.term);
        self.marks.push(mark);
        if index > self.last_index || self.term_at(index).is_some_and(|held| held != term) {
            if index > self.database.index {
                return Err(io::Error::other("etcd was installing a newer snapshot"));
            }
            self.tail.clear();
            self.history.clear();
            self.checksums.clear();
            self.gapless_after = index;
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
    pub fn end(&self) -> Applied {
        let (index, term) = match (self.tail.last(), self.database) {
            (Some(last), _) => (last.index, last.term),
            (None, Applied { index, term: 0 }) => (index, self.term_at(index).unwrap_or(self.term)),
            (None, Applied { index, term }) => (index, term),
        };
        Applied { index, term }
    }

    /// Every entry up to here is committed.
    pub fn committed(&self) -> u64 {
        self.commit_index.max(self.database.index)
    }

    /// The number of writes in the tail.
    pub fn writes_count(&self) -> usize {
        self.tail.iter().filter(|entry| entry.is_write()).count()
    }

    /// Whether the tail may change the database. A renewal clears a lease's checkpoint; left in
    /// place, the checkpoint would end the lease early.
    pub fn needs_replay(&self) -> bool {
        let mut kinds = self.tail.iter().map(|entry| entry.kind);
        kinds.any(|kind| matches!(kind, Kind::Write | Kind::LeaseCheckpoint))
    }

    /// The first entry that was read of those which `--force-new-cluster` wrote.
    pub fn forced_index(&self) -> Option<u64> {
        let mut entries = self.history.iter();
        Some(entries.find(|it| it.kind == Kind::ForcedChange)?.index)
    }

    /// An entry that this log treats as committed, and in whose place `other` has a different
    /// one that may be committed too. The logs of one Raft cluster have none.
    pub fn conflict_with(&self, other: &Self) -> Option<u64> {
        let committed = self.committed().min(other.committed());
        let differs = |entry: &&TailEntry| {
            // A forced change takes index and term of the entry that it displaces.
            let is_binding = entry.kind == Kind::ForcedChange || entry.index <= committed;
            let is_covered = other.gapless_after < entry.index && entry.index <= other.last_index;
            let held = other.history_after(entry.index.saturating_sub(1)).next();
            let identity = |of: &TailEntry| (of.index, of.term, of.checksum);
            is_binding && is_covered && held.map(identity) != Some(identity(entry))
        };
        // Each founder writes the first entries itself, from its own flags.
        let first = self.gapless_after.max(self.founders_count);
        let change = self.history_after(first).find(differs);
        let terms = self.term_at(committed).zip(other.term_at(committed));
        let by_term = terms.filter(|(own, other)| own != other).map(|_| committed);
        // A member that was founded anew on an empty volume can elect a second leader in a term.
        let founded = self.founders_count.max(other.founders_count);
        let by_data = (founded + 1..=committed.min(self.last_index).min(other.last_index))
            .rev()
            .map_while(|index| Some((index, self.checksum_at(index)?, other.checksum_at(index)?)))
            .filter(|(_, own, other)| own != other);
        let by_data = by_data.last().map(|(index, ..)| index);
        change.map(|entry| entry.index).or(by_term).or(by_data)
    }

    fn checksum_at(&self, index: u64) -> Option<u32> {
        let later_count = usize::try_from(self.last_index.checked_sub(index)?).ok()?;
        self.checksums.iter().nth_back(later_count).copied()
    }

    pub(super) fn founders_count(&self) -> u64 {
        self.founders_count
    }

    /// The changes of members and the v2 requests after `index`.
    pub(super) fn history_after(&self, index: u64) -> impl Iterator<Item = &TailEntry> {
        let skipped = self.history.partition_point(|entry| entry.index <= index);
        self.history.iter().skip(skipped)
    }

    /// The records of snapshots at `index` or later, after which no entry is missing.
    pub(super) fn marks_from(&self, index: u64) -> impl DoubleEndedIterator<Item = &SnapshotMark> {
        let first = index.max(self.gapless_after);
        self.marks.iter().filter(move |mark| mark.index >= first)
    }

    /// Whether the log is as `etcdutl snapshot restore` wrote it: an entry for each member, and
    /// a snapshot of exactly those. An etcd that had a leader since has added an entry.
    pub fn is_restored(&self) -> bool {
        let count = self.founders_count;
        let snapshot_index = self.marks.last().map_or(0, |mark| mark.index);
        let indexes = [self.last_index, snapshot_index, self.database.index];
        self.damage.is_none() && count > 0 && indexes == [count; 3]
    }

    /// Reads the encoded request or change of an entry; empty for a new leader's first one.
    pub fn request(&self, entry: &TailEntry) -> io::Result<Bytes> {
        let changed = || io::Error::other("the log has changed since it was first read");
        let file = self.segments.get(entry.place.segment).ok_or_else(changed)?;
        let mut bytes = vec![0; entry.place.length];
        file.read_exact_at(&mut bytes, entry.place.offset)?;
        let record = Record::decode(bytes.as_slice())?;
        let read = Entry::decode(Bytes::from(record.data))?;
        if (read.index, crc32c::crc32c(&read.data)) != (entry.index, entry.checksum) {
            return Err(changed());
        }
        Ok(read.data)
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        let later = self.terms.partition_point(|first| first.index <= index);
        let first = self.terms.get(later.checked_sub(1)?)?;
        (index <= self.last_index).then_some(first.term)
    }
}

fn kind_of_request(mut request: &[u8]) -> Kind {
    while !request.is_empty() {
        let Ok((field, wire_type)) = decode_key(&mut request) else {
            return Kind::Write;
        };
        match field {
            FIELD_V2 => return Kind::V2,
            FIELD_LEASE_CHECKPOINT => return Kind::LeaseCheckpoint,
            FIELD_ALARM => {
                return match AlarmRequest::decode_length_delimited(request) {
                    Ok(alarm) if alarm.action == AlarmAction::Get as i32 => Kind::Inert,
                    _ => Kind::Write,
                };
            }
            _ if FIELDS_WITHOUT_EFFECT.contains(&field) => return Kind::Inert,
            _ if !FIELDS_OF_HEADER.contains(&field) => return Kind::Write,
            _ => {}
        }
        if skip_field(wire_type, field, &mut request, DecodeContext::default()).is_err() {
            return Kind::Write;
        }
    }
    Kind::Inert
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
    /// Absent before etcd 3.5.
    #[prost(message, optional, tag = "3")]
    pub(super) conf_state: Option<ConfState>,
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
pub(super) struct ConfChange {
    #[prost(uint64, tag = "1")]
    pub(super) request_id: u64,
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) member_id: u64,
    /// As JSON.
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) member: Bytes,
}

/// The kinds of a [`ConfChange`]. The first also promotes a learner.
pub(super) const ADD_VOTER: i32 = 0;
pub(super) const REMOVE: i32 = 1;
pub(super) const UPDATE: i32 = 2;
pub(super) const ADD_LEARNER: i32 = 3;
const ENTRY_REQUEST: i32 = 0;
pub(super) const ENTRY_CHANGE: i32 = 1;
const RECORD_METADATA: i64 = 1;
pub(super) const RECORD_ENTRY: i64 = 2;
const RECORD_STATE: i64 = 3;
pub(super) const RECORD_CRC: i64 = 4;
pub(super) const RECORD_SNAPSHOT: i64 = 5;
/// Fields of etcd's `InternalRaftRequest` that every kind of request may have.
const FIELDS_OF_HEADER: [u32; 2] = [1, 100];
const FIELD_V2: u32 = 2;
const FIELD_ALARM: u32 = 10;
const FIELD_LEASE_CHECKPOINT: u32 = 11;
/// The v2 store, ranges, logins, reads of users and roles, and the versions, downgrades
/// and attributes of the old members.
pub const FIELDS_WITHOUT_EFFECT: [u32; 12] = [
    2, 3, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302, 9900,
];
