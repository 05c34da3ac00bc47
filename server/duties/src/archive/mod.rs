//! The continuous backup.
//!
//! Every member runs the `monitor`, which notes when changes happened, and `hold`, which gives up
//! held history that costs too much. The leader also runs `rounds`, which extend the `chain` of
//! segments until a `fork`. Beside them it renews the `bases`, confirms its `ownership`, runs the
//! `check` that the archive restores, and the `expiry` of old objects. The tasks only decide: every
//! read of records and call of the storage runs on a `worker` thread.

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
mod monitor;
mod notes;
mod ownership;
mod rounds;
mod shared;
mod source;
mod standby;
mod task;
mod worker;

pub use figures::Figures;
pub use flush::flush;
pub use shared::Archive;
pub use shared::{ArchiveKeys, ArchiveTarget};
pub(crate) use task::run;
