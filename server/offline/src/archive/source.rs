//! A point of an archive as the file that a restore makes a member from.

use std::path::Path;

use quoin_store::etcd_file::ExportError;

use super::{error::ArchiveError, past::Past};
use crate::etcd::{EtcdSource, HashCheck};
use crate::progress::{Progress, Told};
use crate::scratch::Scratch;

impl Past<'_> {
    /// Writes the state below `work_directory`, sealed with a key that exists only in this process,
    /// and opens it. The file is unlinked when this returns. Members that were made from different
    /// data report `name` as their source. Blocks.
    ///
    /// # Errors
    /// As [`Self::save`], or the directory has no room.
    pub fn to_source(
        &self,
        work_directory: &Path,
        name: &str,
        told: Told<'_>,
    ) -> Result<EtcdSource, ArchiveError> {
        let scratch = Scratch::create(work_directory)?;
        let path = scratch.path_of(name);
        scratch.seal(&path, |out| self.save(out, told))?;
        told(&Progress::new("making the member".to_owned(), 0, "bytes"));
        // The seal authenticates every chunk, so a pass for the SHA-256 would add nothing.
        Ok(scratch
            .open_sealed(&path, HashCheck::Skipped)
            .map_err(ExportError::from)?)
    }
}
