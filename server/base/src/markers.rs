//! Names that mark an unfinished restore, import, recovery or adoption in a data directory.

/// The data directory of the new member while an adoption builds it.
pub const STAGING: &str = "quoin.adopting";

/// Name of a member directory in the making.
pub const PARTIAL_MEMBER: &str = "member.partial";
/// File beside a log outside of its data directory that names the one it is made for.
pub const LOG_MARK: &str = "PARTIAL";

/// The data directory of a managed founder while it restores an archive.
pub const RESTORING: &str = "quoin.restoring";
/// The files of a managed member that its cluster has removed.
pub const REMOVED_MEMBER: &str = "member.removed";
/// File in a member directory that forbids its start (docs/formats/halted.md).
pub const HALTED: &str = "HALTED";
/// File in the directory of a member that a peer has told of its removal (the same page).
pub const TOLD_REMOVED: &str = "REMOVED";
/// File in the directory of a member that was last started with `--follow` (docs/formats/move.md).
pub const FOLLOWS: &str = "FOLLOWS";

/// The files of a member that has replaced itself, in the data directory and beside a separate log.
pub const DAMAGED_MEMBER: &str = "member.damaged";

/// In the data directory: the self-repair under way, or the last one.
pub const REPAIR_RECORD: &str = "repair.json";
