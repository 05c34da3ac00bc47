//! `snapshot restore --once`, for an init container, which runs again with each new Pod.

use std::io::{self, Read};
use std::{fs::File, path::Path};

use quoin_base::atomic_file;
use quoin_offline::HashCheck;

use super::new_member::Target;
use crate::failure::{Failure, STATUS_ERROR};

/// In the data directory: the file that it was restored from, and the bump.
const RECORD: &str = "restored-from";
const RECORD_BYTES_MAX: u64 = 8192;

/// Whether `target` was restored from `file` before. It reads the whole file first, because an
/// operator deletes the old data on its word. Blocks.
pub(crate) fn is_done(target: &Target, file: &Path, check: HashCheck) -> Result<bool, Failure> {
    let directory = target.data_directory();
    if !directory.read_dir().is_ok_and(|mut it| it.next().is_some()) {
        return Ok(false);
    }
    let revision = target.open(file, check)?.import().revision;
    let whole = format!("{} is intact, at revision {revision}", file.display());
    let recorded = File::open(directory.join(RECORD))
        .and_then(|it| io::read_to_string(it.take(RECORD_BYTES_MAX)));
    if recorded.is_ok_and(|it| it == text_of(target, file)) {
        crate::complain(&format!("{whole}, and was restored here before."));
        return Ok(true);
    }
    let text = format!(
        "{whole}, but {} has other data; to replace that, empty the directory or its volume",
        directory.display()
    );
    Err(Failure::new(STATUS_ERROR, text))
}

/// Comes after the restore. Blocks.
pub(crate) fn record(target: &Target, file: &Path) -> Result<(), Failure> {
    let path = target.data_directory().join(RECORD);
    atomic_file::write(&path, text_of(target, file).as_bytes())
        .map_err(|error| Failure::new(STATUS_ERROR, format!("{}: {error}", path.display())))
}

/// A later restore of the same file has another bump, because it must skip the first's revisions.
fn text_of(target: &Target, file: &Path) -> String {
    format!("{}\n{}\n", file.display(), target.bump.unwrap_or(0))
}
