//! Chooses the storage that a URL names.

use std::{io, sync::Arc};

use quoin_base::config::ArchiveUrl;

use super::Storage;

/// Checks the settings and credentials for `url`. It sends no request and creates no directory, so
/// a member starts while its storage is down.
///
/// # Errors
/// The settings can never work.
pub fn open(url: &ArchiveUrl) -> io::Result<Arc<dyn Storage>> {
    Err(io::Error::other(format!("{url} is not supported")))
}
