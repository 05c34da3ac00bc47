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
mod block;
mod block_cache;
mod block_writer;
mod checkpoint;
mod checkpoint_thread;
mod cold;
mod collect;
mod config;
mod dead_marks;
mod defragment;
mod digest;
mod directory;
mod engine;
mod error;
mod export;
mod file_check;
mod free_space;
#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod hot_limit;
mod install;
mod inventory;
mod meta;
mod page;
mod position;
mod pump;
mod read_transaction;
mod read_view;
mod record;
mod recovery;
mod recycle;
mod removal;
mod row_table;
mod scrub;
mod segment;
mod segment_list;
mod shared;
mod simulated_disk;
mod space;
mod stage;
mod state_directory;
mod stream_writer;
mod table;
#[cfg(test)]
mod tests;

pub use self::batch_transaction::BatchTransaction;
pub use self::config::{Config, Durability, Unlogged};
pub use self::digest::Digest;
pub use self::engine::EngineKind;
pub(crate) use self::engine::SealedCopy;
pub use self::error::Error;
pub(crate) use self::error::is_full;
pub use self::export::Snapshot;
pub(crate) use self::file_check::FileCheck;
pub use self::handle::Backend;
pub use self::meta::Identity;
pub use self::position::{Applied, Recovered};
#[doc(hidden)]
pub use self::pump::{Ground, Pump};
pub use self::read_transaction::ReadTransaction;
pub use self::record::RecordInfo;
pub use self::scrub::ScrubCounters;
#[doc(hidden)]
pub use self::simulated_disk::{SimulatedDisk, SimulatedEngine};
pub use self::space::Sizes;
pub use self::stage::Staging;
pub(crate) use self::state_directory::{FORMAT, disk_bytes, engine_in};
pub use self::stream_writer::StreamWriter;
pub use self::table::Table;
pub(crate) use self::table::{AUTH_ENFORCED_ROW, TIME_MARK_ID};
