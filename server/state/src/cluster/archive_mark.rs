//! The replicated progress of the archive, and the command that changes it.
//!
//! The leader commits an intent before it uploads anything up to a position. An object beyond the
//! intent therefore comes from a history that this cluster does not have: its data directories
//! were rolled back or copied. The leader then begins a new timeline.

use bytes::Bytes;
use prost::Message;
use quoin_store::backend::{ARCHIVE_ROW, ReadTransaction, Table};
use quoin_store::mvcc::change_set::Position;

/// The state of the archive on which all members agree. A snapshot file keeps `timeline` and
/// `intended` under their field numbers (`quoin_store::etcd_file::Provenance`).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ArchiveMark {
    /// The cluster that wrote the mark. A recovery copies the row into another cluster.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// The id of the timeline; empty if the leader must begin one.
    #[prost(string, tag = "2")]
    pub timeline: String,
    /// The store's revision when the timeline began.
    #[prost(int64, tag = "3")]
    pub first_revision: i64,
    /// No object that this history has written ends later.
    #[prost(message, optional, tag = "4")]
    pub intended: Option<Position>,
    /// A base and its segments have reached this far; `None` before the first base.
    #[prost(message, optional, tag = "5")]
    pub archived: Option<Position>,
    /// The members that have last uploaded to the timeline, the latest first.
    #[prost(uint64, repeated, tag = "6")]
    pub writers: Vec<u64>,
    /// The gaps in all timelines of this cluster.
    #[prost(uint64, tag = "7")]
    pub gaps_count: u64,
    /// No base has closed the last gap yet.
    #[prost(bool, tag = "8")]
    pub is_in_gap: bool,
    /// How often a stopping member has asked the leader to upload.
    #[prost(uint64, tag = "9")]
    pub flushes_count: u64,
    /// The last timeline that ended because one of its writers may have been wrong; may be empty.
    #[prost(string, tag = "10")]
    pub distrusted: String,
}

/// Changes the [`ArchiveMark`] and the history hold. No client can send one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ArchiveCommand {
    /// The command is void in an entry of another term, so a deposed leader changes nothing.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The command is void unless the mark names this timeline.
    #[prost(string, tag = "2")]
    pub timeline: String,
    /// The proposing member.
    #[prost(uint64, tag = "3")]
    pub member_id: u64,
    /// `None` is refused.
    #[prost(oneof = "ArchiveStep", tags = "4, 5, 6, 7, 8, 9, 10")]
    pub step: Option<ArchiveStep>,
}

/// The kinds of [`ArchiveCommand`].
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum ArchiveStep {
    /// Begins the timeline with this id.
    #[prost(string, tag = "4")]
    Begin(String),
    /// The leader is about to upload objects up to this position.
    #[prost(message, tag = "5")]
    Intend(Position),
    /// The archive reaches this position; compaction may remove the history up to it.
    #[prost(message, tag = "6")]
    Archived(Position),
    /// The leader cannot continue any earlier object, and holds history for a base of the present.
    #[prost(message, tag = "7")]
    Rebase(()),
    /// Any member ends the hold, because a compaction cannot wait for it any longer.
    #[prost(message, tag = "8")]
    Release(()),
    /// Segments reach this revision while their base is still being uploaded; the hold moves here.
    #[prost(int64, tag = "9")]
    Hold(i64),
    /// A stopping member asks the leader to upload now, while there is still a quorum.
    #[prost(message, tag = "10")]
    Flush(()),
}

impl ArchiveMark {
    /// More than a cluster has voters, and a bound for one that replaces its members for years.
    pub const WRITERS_MAX: usize = 32;

    /// The mark of the cluster `cluster_id`; an empty one if it has never archived.
    pub fn read(view: &ReadTransaction, cluster_id: u64) -> Self {
        Self::of_row(view.row(Table::Meta, ARCHIVE_ROW), cluster_id)
    }

    /// The last distrusted timeline, also if the mark is of the cluster that this was made from.
    pub fn last_distrusted(view: &ReadTransaction) -> Option<String> {
        let mark = Self::decode(view.row(Table::Meta, ARCHIVE_ROW)?).ok()?;
        Some(mark.distrusted).filter(|id| !id.is_empty())
    }

    /// Holds after every command that has made this mark of `before`. Does nothing in release
    /// builds.
    pub(crate) fn check_invariants(&self, before: &Self) {
        debug_assert!(
            self.archived <= self.intended,
            "the next leader would take this history's objects for those of a fork"
        );
        debug_assert!(!self.is_in_gap || self.archived.is_some() && self.gaps_count > 0);
        debug_assert!(self.gaps_count >= before.gaps_count);
        debug_assert!(
            self.timeline != before.timeline
                || self.archived >= before.archived && self.intended >= before.intended
        );
    }

    pub(crate) fn of_row(row: Option<Bytes>, cluster_id: u64) -> Self {
        let stored = row.and_then(|row| Self::decode(row).ok());
        let own = stored.filter(|mark| mark.cluster_id == cluster_id);
        own.unwrap_or(Self {
            cluster_id,
            ..Self::default()
        })
    }
}
