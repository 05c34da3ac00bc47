//! Makes the state durable in the engine, loads it at start, and reclaims its space.
//!
//! `thread` decides what runs next, and `checkpointer` writes one checkpoint. Between checkpoints
//! the same thread runs `collect`, `recycle`, `defragment` and `scrub`.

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
pub(crate) mod scrub;
pub(crate) mod shared;
pub(crate) mod space;
pub(crate) mod thread;
