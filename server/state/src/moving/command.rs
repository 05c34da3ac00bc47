//! The commands of a move. No client can send one.

use bytes::Bytes;
use quoin_proto::{quoinapipb::AnnounceRequest, quoinpb::LeaseRecord};
use quoin_store::mvcc::change_set::{Change, Row};

use super::{mark::SourceId, part::Part};

/// Revisions that a promotion skips by default: more than a day of 10,000 writes a second.
pub const PROMOTION_BUMP: u32 = 1_000_000_000;
/// The default of a standby that may have been promoted before. A restored primary must pass it.
pub const PROMOTION_BUMP_MAX: u32 = 2 * PROMOTION_BUMP;

/// One step, with the conditions under which it is void.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MoveCommand {
    /// If set, the step is void in an entry of another term.
    #[prost(uint64, optional, tag = "1")]
    pub term: Option<u64>,
    /// If set, the step is void unless the mark has this session.
    #[prost(uint64, optional, tag = "2")]
    pub session: Option<u64>,
    /// `None` is refused.
    #[prost(
        oneof = "MoveStep",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24"
    )]
    pub step: Option<MoveStep>,
}

/// The kinds of [`MoveCommand`]. Each is void outside the phases that `apply/moving` gives it.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum MoveStep {
    /// Begins the next session, and takes back an unfinished cut or return.
    #[prost(message, tag = "3")]
    Attach(()),
    /// Enters `Seeding`.
    #[prost(message, tag = "4")]
    Begin(Seeding),
    /// Appends records of a snapshot. The index of each position is the sub revision.
    #[prost(message, tag = "5")]
    Seed(Batch),
    /// Leaves `Seeding` for `Following`.
    #[prost(message, tag = "6")]
    Seeded(()),
    /// Applies the source's changes, with the checks of `apply/foreign`.
    #[prost(message, tag = "7")]
    Changes(Batch),
    /// Applies a range deletion whose tombstones would not fit into an entry.
    #[prost(message, tag = "8")]
    Delete(Deletion),
    /// Applies what a poll or a snapshot has found. A lease that has keys is not removed.
    #[prost(message, tag = "9")]
    Rows(Rows),
    /// etcd has granted a lease that a member forwarded.
    #[prost(message, tag = "10")]
    Granted(LeaseRecord),
    /// etcd has made a compaction that a member forwarded.
    #[prost(int64, tag = "11")]
    Compacted(i64),
    /// The source has another history, for this reason.
    #[prost(string, tag = "12")]
    Halt(String),
    /// Enters `Cutting`.
    #[prost(message, tag = "13")]
    Cut(()),
    /// Leaves `Cutting` for `Open`.
    #[prost(message, tag = "14")]
    Open(Opening),
    /// The source no longer has a fence of this cluster.
    #[prost(message, tag = "15")]
    Settled(()),
    /// Opens without the source, skips this many revisions, and compacts.
    #[prost(uint32, tag = "16")]
    Promote(u32),
    /// The old etcd has this cluster's history up to this revision.
    #[prost(int64, tag = "17")]
    Mirrored(i64),
    /// The old etcd has made revisions of its own, up to this one.
    #[prost(int64, tag = "18")]
    Stray(i64),
    /// Closes the way back; the text is empty unless a fault closed it.
    #[prost(string, tag = "19")]
    Close(String),
    /// Enters `Returning`.
    #[prost(message, tag = "20")]
    Hold(()),
    /// Leaves `Returning` for `Following`, if the store is at this revision.
    #[prost(int64, tag = "21")]
    Return(i64),
    /// A standby has reported its phase.
    #[prost(message, tag = "22")]
    Announce(Announcement),
    /// An operator opens a fenced or deposed cluster.
    #[prost(message, tag = "23")]
    Reopen(()),
    /// A part of a `Seed` or of `Changes`. Every member must have `Feature::MoveParts`.
    #[prost(message, tag = "24")]
    Part(Part),
}

/// See [`MoveStep::Begin`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Seeding {
    /// The cluster's instance, unless it has one.
    #[prost(uint64, tag = "1")]
    pub instance: u64,
    /// Its source, unless it has one.
    #[prost(message, required, tag = "2")]
    pub source: SourceId,
}

/// Whole revisions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Batch {
    /// The batch is void unless the store is at this revision.
    #[prost(int64, tag = "1")]
    pub after: i64,
    /// The store's revision afterwards.
    #[prost(int64, tag = "2")]
    pub through: i64,
    /// In the order of their positions.
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<Change>,
}

/// See [`MoveStep::Delete`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Deletion {
    /// The revision that it makes.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The first key.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The key after the last.
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
    /// The step is refused unless the range has this many keys.
    #[prost(int64, tag = "4")]
    pub count: i64,
}

/// Changes that have no revision.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Rows {
    /// Leases, users and roles.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
    /// The source's compact revision, if it has risen.
    #[prost(int64, optional, tag = "2")]
    pub compact_revision: Option<i64>,
}

/// See [`MoveStep::Open`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Opening {
    /// The step is void unless the store is at this revision, the fenced source's last.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The last differences from the source.
    #[prost(message, required, tag = "2")]
    pub rows: Rows,
    /// As in the mark.
    #[prost(int64, tag = "3")]
    pub way_back_until: i64,
}

/// See [`MoveStep::Announce`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Announcement {
    /// The cluster's instance, unless it has one.
    #[prost(uint64, tag = "1")]
    pub instance: u64,
    /// The standby's call.
    #[prost(message, required, tag = "2")]
    pub standby: AnnounceRequest,
}
