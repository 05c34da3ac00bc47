//! Recognises the data directory of an etcd.
//!
//! It has the same `member/snap` and `member/wal` as a quoin member's, with other files in them.

use std::path::{Path, PathBuf};

use super::EtcdWal;

/// The database or a log segment of an etcd, unless a quoin member has been started there.
/// Without its database an etcd makes it anew from the log.
pub(crate) fn etcd_file_in(member_directory: &Path, wal_directory: &Path) -> Option<PathBuf> {
    if member_directory.join("backend").exists() {
        return None;
    }
    let database = Some(member_directory.join("snap/db")).filter(|path| path.exists());
    database.or_else(|| {
        Some(
            EtcdWal::list(wal_directory)
                .ok()?
                .first_segment()?
                .to_owned(),
        )
    })
}
