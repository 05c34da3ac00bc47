//! Chooses the storage that a URL names.

use std::{io, sync::Arc};

use quoin_base::config::{ArchiveLocation, ArchiveUrl};

use super::{Storage, directory::Directory};

/// Checks the settings and credentials for `url`. It sends no request and creates no directory, so
/// a member starts while its storage is down.
///
/// # Errors
/// The settings can never work.
pub fn open(url: &ArchiveUrl) -> io::Result<Arc<dyn Storage>> {
    match url.location() {
        ArchiveLocation::Directory(root) => Ok(Arc::new(Directory::new(root.clone()))),
        ArchiveLocation::Bucket(_) => Err(io::Error::other(format!("{url} is not supported"))),
    }
}
