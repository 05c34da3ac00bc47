//! The continuous backup's objects, and the directories and buckets that hold them.
//!
//! An archive has one [`Timeline`] for each history that was written to it. A timeline is made of
//! immutable [`Object`]s: bases, which are snapshot files, and [`segment`]s with the changes
//! between two positions. All content is committed, so the objects of an old and a new leader may
//! overlap but cannot disagree, and no [`Storage`] needs locks or conditional writes.
//!
//! Everything here blocks. The leader's task is `duties/archive` of the server, and restores are
//! `offline/archive`. Bytes: docs/formats/archive.md.

mod error;
mod head;
mod object;
pub mod segment;
pub mod storage;
mod timeline;
mod writer;

pub use error::Error;
pub use head::Head;
pub use object::{Kind, Object, chain};
pub use storage::Storage;
pub use timeline::Timeline;
pub use writer::{SEGMENT_BYTES, Stamp, Writer};

#[cfg(test)]
mod segment_tests;
