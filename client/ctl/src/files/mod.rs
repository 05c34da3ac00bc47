//! Backup files and data directories, as several commands read and write them.

pub(crate) mod bump;
pub(crate) mod download;
pub(crate) mod new_member;
mod offline;
pub(crate) mod part;
pub(crate) mod restore_once;
mod series;
mod uncached;

pub(crate) use offline::{aside, failure, key, open_backup, reporter};
