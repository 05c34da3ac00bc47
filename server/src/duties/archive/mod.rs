//! The continuous backup.
//!
//! Every member runs the `monitor`, which notes when changes happened, and `hold`, which gives up
//! held history that costs too much. The leader also runs `rounds`, which extend the `chain` of
//! segments, and beside them `upkeep`, which renews the base and expires old objects. The tasks
//! only decide: every read of records and call of the storage runs on a `worker` thread.

mod backlog;
mod chain;
mod error;
mod figures;
mod flush;
mod hold;
mod member;
mod monitor;
mod rounds;
mod shared;
mod task;
mod upkeep;
mod worker;

pub(crate) use figures::Figures;
pub(crate) use flush::flush;
pub(crate) use member::Member;
pub(crate) use shared::Archive;
pub use shared::ArchiveTarget;
pub(crate) use task::run;
