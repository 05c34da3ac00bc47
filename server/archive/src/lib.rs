//! The continuous backup's objects, and the directories and buckets that hold them.
//!
//! An archive has one [`Timeline`] for each history that was written to it. A timeline is made of
//! immutable [`Object`]s: bases, which are snapshot files, and [`segment`]s with the changes
//! between two positions. All content is committed, so the objects of an old and a new leader may
//! overlap but cannot disagree, and no [`Storage`] needs locks or conditional writes. A clone of
//! the cluster can disagree, so each object names the epoch of its writer.
//!
//! Everything here blocks. The leader's task is `archive` of `quoin-duties`, and restores are
//! `offline/archive`. Bytes: docs/formats/archive.md.

mod damaged_documents;
mod document;
mod error;
mod head;
mod object;
mod owner;
mod read_back;
mod relations;
mod restore_point;
pub mod segment;
mod standby_records;
pub mod storage;
mod timeline;
mod waivers;
mod writer;

pub use damaged_documents::{damaged_documents, damaged_documents_of};
pub use error::Error;
pub use head::Head;
pub use object::{Kind, Object, Rank, chain};
pub use owner::{Heir, Owner, Parent};
pub use read_back::{Cause, ReadBack, Unusable};
pub use relations::{Followed, Growth, Outlived, Source, last_of_site, site_document};
pub use restore_point::{Listing, RestorePoint};
pub use standby_records::SeenRecords;
pub use storage::Storage;
pub use timeline::Timeline;
pub use waivers::Waivers;
pub use writer::{SEGMENT_BYTES, Stamp, Writer};

#[cfg(test)]
mod segment_tests;
