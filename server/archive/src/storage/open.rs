//! Chooses the storage that a URL names.

use std::{env, io, sync::Arc};

use quoin_base::config::{ArchiveLocation, ArchiveUrl};

use super::{Storage, directory::Directory};

/// Checks the settings and credentials for `url`. It sends no request and creates no directory, so
/// a member starts while its storage is down.
///
/// # Errors
/// The settings can never work.
pub fn open(url: &ArchiveUrl) -> io::Result<Arc<dyn Storage>> {
    let variables = env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    open_with(url, &variables.collect::<Vec<_>>())
}

/// Like [`open`], with `variables` in place of the process's environment.
///
/// # Errors
/// As [`open`].
#[cfg_attr(
    not(feature = "s3"),
    expect(unused_variables, reason = "only S3 has variables")
)]
pub fn open_with(url: &ArchiveUrl, variables: &[(String, String)]) -> io::Result<Arc<dyn Storage>> {
    match url.location() {
        ArchiveLocation::Directory(root) => Ok(Arc::new(Directory::new(root.clone()))),
        #[cfg(feature = "s3")]
        ArchiveLocation::Bucket(location) => {
            Ok(Arc::new(super::s3::Bucket::open(location, variables)?))
        }
        #[cfg(not(feature = "s3"))]
        ArchiveLocation::Bucket(_) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this program was built without the feature s3; build it with that, or use file://",
        )),
    }
}
