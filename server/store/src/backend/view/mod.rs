//! Immutable versions of the state, and reads from them.
//!
//! A `read_view` joins the records in memory (`segment`), the blocks in the engine (`directory`,
//! `cold`) and the small tables (`row_table`).

mod block_cache;
mod block_file;
mod checksums;
pub(crate) mod cold;
mod cold_blocks;
pub(crate) mod dead_marks;
pub(crate) mod directory;
mod extents;
pub(crate) mod packed_keys;
pub(crate) mod read_transaction;
pub(crate) mod read_view;
pub(crate) mod record_infos;
pub(crate) mod row_table;
mod scattered;
pub(crate) mod segment;
pub(crate) mod segment_list;
pub(crate) mod tombstone_run;
