//! The store below MVCC: records by revision, and small tables.
//!
//! No engine is on the apply path. A batch appends encoded records to memory
//! segments and publishes a new view; one checkpoint thread packs them into
//! blocks and hands those to an engine behind the write-ahead log. Views are
//! immutable, so reads and snapshots need nothing from the engine but a block
//! by its id.
//!
//! Lock order: `Shared::writer` (taken out, not held), `Shared::collector`,
//! `Shared::publish`. Threads: the one that holds the batch (apply), the
//! checkpoint thread, any number of readers.

mod batch_transaction;
mod checkpoint;
mod config;
mod engine;
mod error;
mod file_check;
mod format;
mod free_space;
#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod hot_limit;
#[cfg(test)]
mod tests;
mod transfer;
mod view;

pub use self::batch_transaction::BatchTransaction;
#[doc(hidden)]
pub use self::checkpoint::pump::{Ground, Pump};
pub use self::checkpoint::scrub::ScrubCounters;
pub use self::checkpoint::space::Sizes;
pub use self::config::{Config, Durability, Unlogged};
pub use self::engine::EngineKind;
pub use self::engine::SealedCopy;
#[doc(hidden)]
pub use self::engine::simulated_disk::{SimulatedDisk, SimulatedEngine};
pub use self::engine::state_directory::{FORMAT, disk_bytes, engine_in, own_paths};
pub use self::error::Error;
pub use self::error::is_full;
pub use self::file_check::FileCheck;
pub use self::format::digest::Digest;
pub(crate) use self::format::level::{FOUNDING_ROW, LINEAGE_ROW};
pub use self::format::level::{LEVEL_ROW, RELEASE_LEVEL, level_of};
pub use self::format::meta::Identity;
pub use self::format::position::{Applied, Recovered};
pub use self::format::record::RecordInfo;
pub use self::format::table::Table;
pub use self::format::table::{
    ARCHIVE_ROW, AUTH_ENFORCED_ROW, MOVE_NOTE_ID, MOVE_ROW, SOURCE_ROW, TIME_MARK_ID,
};
pub use self::handle::Backend;
pub use self::transfer::export::Snapshot;
pub use self::transfer::stage::Staging;
pub use self::transfer::stream_writer::StreamWriter;
pub(crate) use self::view::packed_keys;
pub use self::view::read_transaction::ReadTransaction;
