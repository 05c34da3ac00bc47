//! etcd's database file: the state of a store, out and in.
//!
//! A snapshot file is a bbolt image with ten buckets and a SHA-256 behind it; a
//! member's own file has no SHA-256. [`Export`] makes the former from a view of
//! the store, [`EtcdFile`] and [`Import`] read either. Buckets and encodings:
//! docs/formats/etcd_file.md. Source: etcd 3.7, observed; every file that is
//! written has been read by etcdutl and served by etcd.

mod comparison;
mod directory;
mod error;
mod export;
mod file;
mod history;
mod image;
mod import;
mod layout;
mod log;
mod members;
mod membership;
mod pairs;
mod portable;
mod provenance;
mod raft_snapshot;
mod record;
mod status;
mod trailer;
mod v2;
mod wal;

#[cfg(test)]
mod tests;

pub use directory::{FENCE, KEPT_MEMBER, etcd_file_in, is_left_by_adoption};
pub use error::{ExportError, ImportError};
pub use export::Export;
pub use file::EtcdFile;
pub use history::History;
pub use image::{Image, VisitRecord};
pub use import::{Changes, Import};
pub use log::{EtcdLog, FIELDS_WITHOUT_EFFECT, TailEntry};
pub use members::{Description, release_of};
pub use membership::{Membership, UnknownMembership};
pub use pairs::LivePairs;
pub use provenance::Provenance;
pub use status::FileStatus;
pub use trailer::has_right_hash;
pub use wal::{EtcdWal, WalCheck};

/// Length of the SHA-256 behind the image.
pub const TRAILER_BYTES: usize = 32;
