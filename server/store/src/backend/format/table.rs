//! The small tables: everything that is replicated but is not a record.
//!
//! All rows of them are in memory and every view has its own immutable version.
//! The number of a table is on disk and never reused.

/// Row of [`Table::Auth`] that says whether authentication is enforced: one byte, 0 or 1. Releases
/// without authentication must not open a state that has it.
pub const AUTH_ENFORCED_ROW: &[u8] = b"quoinEnforced";

/// Row of [`Table::Meta`] with the phase of a live move. Releases without moves must not open a
/// state that has it, because they would take writes in every phase.
pub const MOVE_ROW: &[u8] = b"quoinMove";

/// Row of [`Table::Meta`] with the archive's mark, which names the timeline of the state.
pub const ARCHIVE_ROW: &[u8] = b"quoinArchive";

/// Row of [`Table::Meta`] with the timeline from which the cluster was restored or recovered. It
/// never changes, and is in no digest or hash.
pub const SOURCE_ROW: &[u8] = b"quoinSource";

/// The rows of [`Table::Members`] whose ids differ from this one in the low 16 bits alone hold time
/// marks.
pub const TIME_MARK_ID: u64 = u64::from_be_bytes(*b"timemk\0\0");

/// Those whose ids differ from this one in that way hold the notes of a move.
#[doc(hidden)]
pub const MOVE_NOTE_ID: u64 = u64::from_be_bytes(*b"follow\0\0");

/// One small table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// Compaction progress and other single values of MVCC.
    Meta = 1,
    /// Leases.
    Lease = 2,
    /// Authentication switch and revision.
    Auth = 3,
    /// Users.
    AuthUsers = 4,
    /// Roles.
    AuthRoles = 5,
    /// Raised alarms.
    Alarm = 6,
    /// Members and their attributes.
    Members = 7,
    /// Ids of members that were removed.
    MembersRemoved = 8,
    /// Cluster-wide values such as the feature level.
    Cluster = 9,
    /// Internal to the backend: records in blocks that are dead. See `dead_marks`.
    Dead = 10,
}

impl Table {
    /// All tables, in the order of their numbers.
    pub const ALL: [Self; 10] = [
        Self::Meta,
        Self::Lease,
        Self::Auth,
        Self::AuthUsers,
        Self::AuthRoles,
        Self::Alarm,
        Self::Members,
        Self::MembersRemoved,
        Self::Cluster,
        Self::Dead,
    ];

    /// The number of the table on disk.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// The table with this number on disk.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.number() == number)
    }

    /// Place of the table in per-table arrays.
    pub(crate) const fn slot(self) -> usize {
        self as usize - 1
    }
}
