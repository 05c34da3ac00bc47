//! Reads etcd's Raft snapshots, the files `member/snap/<term>-<index>.snap`.
//!
//! Such a file holds no key of the v3 API. It has Raft's voters and learners as of one entry,
//! and the v2 store as JSON, in which every release up to 3.7 also lists the members.
//! Layout: docs/formats/etcd_file.md. Source: etcd 3.4 to 3.7.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

/// Raft's membership, as etcd encodes it in snapshots, in its log and (as JSON) in its database.
#[derive(Message, Clone, Deserialize)]
#[serde(default)]
pub(super) struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    pub(super) voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub(super) learners: Vec<u64>,
    /// Only in a joint configuration, which etcd does not use.
    #[prost(uint64, repeated, tag = "3")]
    pub(super) voters_outgoing: Vec<u64>,
}

impl ConfState {
    /// Compares as sets.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        set(&self.voters) == set(&other.voters) && set(&self.learners) == set(&other.learners)
    }
}

/// The content of a `.snap` file.
#[derive(Debug, Default)]
pub(super) struct RaftSnapshot {
    /// The last entry that it covers.
    pub(super) index: u64,
    pub(super) conf_state: ConfState,
    /// The v2 store; empty before the first entry.
    pub(super) store: Bytes,
}

impl RaftSnapshot {
    /// `None` if the file is missing or damaged; etcd passes over such a file too. Blocks.
    pub(super) fn read(directory: &Path, term: u64, index: u64) -> Option<Self> {
        let path = directory.join(format!("{term:016x}-{index:016x}.snap"));
        let metadata = fs::metadata(&path).ok()?;
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return None;
        }
        let mut bytes = Vec::new();
        let mut file = File::open(path).ok()?.take(FILE_BYTES_MAX);
        file.read_to_end(&mut bytes).ok()?;
        let envelope = Envelope::decode(Bytes::from(bytes)).ok()?;
        if crc32c::crc32c(&envelope.data) != envelope.crc {
            return None;
        }
        let snapshot = Snapshot::decode(envelope.data).ok()?;
        let metadata = snapshot.metadata?;
        ((metadata.term, metadata.index) == (term, index)).then_some(Self {
            index,
            conf_state: metadata.conf_state?,
            store: snapshot.store,
        })
    }

    /// The highest index up to `index_max` that a file in `directory` is named after, or 0.
    pub(super) fn newest_index(directory: &Path, index_max: u64) -> u64 {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let indexes = entries.filter_map(|entry| {
            let name = entry.file_name();
            let (_term, index) = name.to_str()?.strip_suffix(".snap")?.split_once('-')?;
            u64::from_str_radix(index, 16).ok()
        });
        let usable = indexes.filter(|index| *index <= index_max);
        usable.max().unwrap_or(0)
    }
}

#[derive(Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    store: Bytes,
    #[prost(message, optional, tag = "2")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, optional, tag = "1")]
    conf_state: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

/// The file is read into memory, as etcd reads it. Without v2 keys it has some kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 30;
