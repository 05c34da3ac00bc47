//! Reads what etcd keeps outside its database: the log, Raft's membership and the v2 keys.
//!
//! Like a starting etcd, it takes the newest Raft snapshot that the log names, and follows the
//! log from there. Damage before the database's last entry costs the membership at most, never
//! the tail of the log.

use std::path::Path;

use super::EtcdWal;
use super::log::{EtcdLog, Kind, SnapshotMark};
use super::members::Description;
use super::membership::{Membership, UnknownMembership};
use super::raft_snapshot::RaftSnapshot;
use super::v2::V2Keys;

/// The log of one etcd member, and what follows from it.
#[derive(Debug)]
pub struct History {
    /// The member's log.
    pub log: EtcdLog,
    /// The members, or why they cannot be derived.
    pub membership: Result<Membership, UnknownMembership>,
    /// Keys of the v2 store.
    pub v2_keys: V2Keys,
}

impl History {
    /// Reads `wal` and the Raft snapshots in `snap_directory`. Blocks.
    pub fn read(wal: &EtcdWal, snap_directory: &Path, database: &Description) -> Self {
        let position = database.position;
        let read = |since| {
            let log = wal.read_since(position, since);
            let base = stored_base(&log, snap_directory, position.index);
            (log, base)
        };
        let newest = RaftSnapshot::newest_index(snap_directory, position.index);
        let (mut log, mut base) = read(newest);
        if base.is_none() && newest > 0 {
            (log, base) = read(0);
        }
        let mut v2_keys = v2_keys(&log, base.as_ref());
        // Later releases have no v2 API.
        v2_keys.is_partial &= database.release.is_none_or(|release| release < (3, 6));
        if log.damage.is_some() {
            (log, base) = read(position.index);
        }
        let membership = match base.or_else(|| marked_base(&log, position.index)) {
            _ if log.damage.is_some() => Err(UnknownMembership::Damaged),
            Some(base) => Membership::derive(&base, &log, database),
            None => Err(UnknownMembership::NoSnapshot),
        };
        let is_listed =
            database.member(log.member_id).is_some() || database.may_list_others_than(&log);
        // Without the membership, only the log's own id ties it to the database.
        let membership = membership.map_err(|unknown| match is_listed || log.member_id == 0 {
            true => unknown,
            false => UnknownMembership::Foreign,
        });
        Self {
            log,
            membership,
            v2_keys,
        }
    }
}

/// The snapshot records that the log continues and the database has reached, newest first.
fn usable_marks(log: &EtcdLog, index_max: u64) -> impl Iterator<Item = &SnapshotMark> {
    let marks = log.marks_from(0).rev();
    marks.filter(move |mark| mark.index <= index_max)
}

/// The newest snapshot with a readable file, or the empty state that a log begins with.
fn stored_base(log: &EtcdLog, directory: &Path, index_max: u64) -> Option<RaftSnapshot> {
    usable_marks(log, index_max).find_map(|mark| match mark.index {
        0 => Some(RaftSnapshot::default()),
        index => RaftSnapshot::read(directory, mark.term, index),
    })
}

/// From 3.5 on, the log's record of a snapshot repeats the voters and learners.
fn marked_base(log: &EtcdLog, index_max: u64) -> Option<RaftSnapshot> {
    usable_marks(log, index_max).find_map(|mark| {
        Some(RaftSnapshot {
            index: mark.index,
            conf_state: mark.conf_state.clone()?,
            ..RaftSnapshot::default()
        })
    })
}

fn v2_keys(log: &EtcdLog, base: Option<&RaftSnapshot>) -> V2Keys {
    let mut keys = base.map_or_else(V2Keys::default, |base| V2Keys::of_store(&base.store));
    keys.is_partial |= base.is_none() || log.damage.is_some();
    let entries = log.history_after(base.map_or(0, |base| base.index));
    for entry in entries.filter(|entry| entry.kind == Kind::V2) {
        match log.request(entry) {
            Ok(request) => keys.apply(entry.index, request),
            Err(_) => keys.is_partial = true,
        }
    }
    keys
}

#[cfg(test)]
#[path = "history_tests.rs"]
mod tests;
