//! An output file that gets its name only when it is whole and synced.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use quoin_offline::{BackupWriter, KeyFile, Unfinished};

use crate::failure::{Failure, STATUS_INTERRUPTED};
use crate::progress::Progress;
use crate::stream_target;

/// Gives the file its name, for good.
pub(crate) fn rename(part: Unfinished, path: &Path) -> std::io::Result<()> {
    part.rename(path)?;
    File::open(folder(path))?.sync_all()
}

/// The directory that a file is in.
pub(crate) fn folder(path: &Path) -> &Path {
    let parent = path.parent();
    let parent = parent.filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Readable by the owner only: it holds everything that the cluster holds. Refused while
/// another program writes it: backups that waited for the same member begin together.
pub(crate) fn create(path: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    // Some file systems have no locks: there it is written without one.
    let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // Whoever had it may have given it its own name just now.
    if is_taken || std::fs::metadata(path)?.ino() != file.metadata()?.ino() {
        return Err(std::io::Error::other("another program writes it"));
    }
    file.set_len(0)?;
    Ok(file)
}

pub(crate) fn file(path: &Path, error: &std::io::Error) -> Failure {
    Failure::new(
        STATUS_INTERRUPTED,
        format!("could not write {} ({error})", path.display()),
    )
}

/// Writes under a temporary name and renames what is whole and on disk.
pub(crate) fn write<T>(
    path: &Path,
    key: Option<&KeyFile>,
    save: impl FnOnce(&mut dyn Write) -> Result<T, Failure>,
) -> Result<T, Failure> {
    stream_target::refuse(path)?;
    let part = PathBuf::from(part_of(path));
    let opened = create(&part).map_err(|error| file(&part, &error))?;
    let unfinished = Unfinished::new(part);
    let out = BackupWriter::new(BufWriter::new(&opened), key);
    let mut out = out.map_err(|error| file(path, &error))?;
    let saved = save(&mut out)?;
    let _progress = Progress::start("syncing the file");
    let synced = out.finish().and_then(|()| opened.sync_all());
    let renamed = synced.and_then(|()| rename(unfinished, path));
    renamed.map_err(|error| file(path, &error))?;
    Ok(saved)
}

pub(crate) fn part_of(path: &Path) -> String {
    format!("{}.part", path.display())
}
