//! The continuous backup.
//!
//! Every member runs the `monitor`, which notes when changes happened, and `hold`, which gives up
//! held history that costs too much. The leader also runs `rounds`, which extend the `chain` of
//! segments until a `fork`. Beside them it renews the `bases`, confirms its `ownership`, runs the
//! `check` that the archive restores, and the `expiry` of old objects. The tasks only decide: every
//! read of records and call of the storage runs on a `worker` thread.
//!
//! 1. `mvcc/feed` merges the records after a position with the changes of leases and users, which
//!    `mvcc/journal` keeps in memory.
//! 2. The leader (`rounds`) commits an intent, uploads the feed as segments (`archive/writer`), and
//!    commits how far it got (`cluster/archive_mark`). Beside that it renews bases, confirms that
//!    it owns the archive, reads it back and expires it (`task`).
//! 3. That mark moves the history hold (`mvcc/hold`), behind which no member's compaction removes
//!    records. So any leader can continue. A member at its limit commits a release (`hold`), and a
//!    new base closes the gap.
//! 4. `offline/archive/role` ranks the timelines by the records of their owner (`archive/owner`),
//!    and `offline/archive/descent` finds a cluster's past by their parents. `offline/archive/past`
//!    turns a base and segments into a snapshot file without a store. `offline/archive/verify`
//!    replays them through the command for foreign changes, and compares the result with the next
//!    base.
//!
//! docs/decisions/0008-archive.md has the reasons.

mod ages;
mod archivist;
mod backlog;
mod bases;
mod chain;
mod check;
mod error;
mod expiry;
mod figures;
mod flush;
mod fork;
mod hold;
mod latecomers;
mod monitor;
mod notes;
mod ownership;
mod reach;
mod rounds;
mod shared;
mod source;
mod standby;
mod standby_record;
mod task;
mod worker;
mod writers;

pub use figures::Figures;
pub use flush::flush;
pub use shared::Archive;
pub use shared::{ArchiveKeys, ArchiveTarget};
pub(crate) use task::run;
pub(crate) use writers::leave_writers;
