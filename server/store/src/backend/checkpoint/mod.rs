//! Makes the state durable in the engine, loads it at start, and reclaims its space.
//!
//! `thread` decides what runs next, and `checkpointer` writes one checkpoint. Between checkpoints
//! the same thread runs `collect`, `recycle`, `defragment` and `scrub`.
//!
//! 1. Applied records stay in memory (`view/segment`). `thread` starts a checkpoint by their size
//!    and age, or when `raft/core/applier` asks for one because the log has grown (through
//!    `raft/run` and `apply/snapshot`; openraft calls this building a snapshot).
//! 2. `checkpointer` pins a view. Its neighbours `block_writer` and `page` pack the records into
//!    blocks (`format/block`) and the small tables into pages.
//! 3. It waits until the local WAL holds the applied position durably (`raft/log_store/durable`).
//!    Then the engine, by default `engine/redb`, commits blocks, pages and that position
//!    (`format/meta`) atomically. With a `view/block_file`, it commits the layouts of the blocks.
//! 4. Reads now find those records through `view/cold`. After a checkpoint that Raft asked for,
//!    `raft/core/purge` drops old log entries.
//!
//! Each checkpoint carries counts and checksums of its rows, which a start compares with what it
//! reads (`inventory`). Between checkpoints their thread reads the state back from disk (`scrub`).
//!
//! Space comes back in two steps, both on that thread and bounded in their I/O (`collect`,
//! `recycle`): checkpoints also repack blocks that are mostly empty, and when the engine's files
//! are much larger than the blocks, these are copied into a new engine, to which the next
//! checkpoint goes. Readers and snapshots keep the engine that their view knows. The old files are
//! freed gradually (`engine/removal`).

mod block_life;
pub(crate) mod block_writer;
pub(crate) mod checkpointer;
mod collect;
mod defragment;
pub(crate) mod install;
pub(crate) mod inventory;
pub(crate) mod page;
pub(crate) mod pump;
pub(crate) mod recovery;
mod recycle;
mod runs;
pub(crate) mod scrub;
pub(crate) mod shared;
pub(crate) mod space;
pub(crate) mod thread;
