//! Recognises the data directory of an etcd.
//!
//! It has the same `member/snap` and `member/wal` as a quoin member's, with other files in them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::EtcdWal;

/// etcd exits before it opens anything if its data directory holds this name, that of its
/// former proxy mode. Source: etcd 3.7.
pub const FENCE: &str = "proxy";
/// What an adoption renames etcd's `member` to; followed by a number if the name is taken.
pub const KEPT_MEMBER: &str = "member.etcd";

/// Whether an adoption leaves this name in a data directory.
pub fn is_left_by_adoption(name: &OsStr) -> bool {
    name == FENCE || name.as_encoded_bytes().starts_with(KEPT_MEMBER.as_bytes())
}

/// The database or a log segment of an etcd, unless a quoin member has been started there.
/// Without its database an etcd makes it anew from the log.
pub fn etcd_file_in(member_directory: &Path, wal_directory: &Path) -> Option<PathBuf> {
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
