//! Targets that are no files: `-`, `/dev/stdout`, a pipe or a device.
//!
//! A verb that renames its finished file to such a name would replace the device or make a file
//! called `-`, and the user's redirection would get only the message of success.

use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use crate::failure::Failure;

fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"]
        .iter()
        .any(|it| path == Path::new(it))
        || path.is_symlink() && fs::metadata(path).is_ok_and(|it| is_same(&it, io::stdout()))
}

fn is_same(file: &Metadata, stream: impl AsFd) -> bool {
    let other = stream
        .as_fd()
        .try_clone_to_owned()
        .and_then(|it| File::from(it).metadata());
    other.is_ok_and(|it| (it.dev(), it.ino()) == (file.dev(), file.ino()))
}

pub(crate) fn is_stream(path: &Path) -> bool {
    let is_descriptor = path == Path::new("/dev/stderr") || path.starts_with("/dev/fd");
    is_stdout(path)
        || is_descriptor
        || fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Opens a target for which [`is_stream`] holds.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let stream = match is_stdout(path) {
        true => io::stdout().as_fd().try_clone_to_owned()?.into(),
        false => File::options().write(true).open(path)?,
    };
    if stream.is_terminal() || stream.metadata()?.file_type().is_block_device() {
        return Err(io::Error::other(
            "it is a terminal or a disk; name a file, or redirect the output",
        ));
    }
    if is_same(&stream.metadata()?, io::stderr()) {
        return Err(io::Error::other(
            "standard error goes there too; leave out 2>&1",
        ));
    }
    Ok(stream)
}

/// For the verbs that write files only.
pub(crate) fn refuse(path: &Path) -> Result<(), Failure> {
    match is_stream(path) {
        true => Err(Failure::arguments(format!(
            "this command cannot write to the stream {}; name a file",
            path.display()
        ))),
        false => Ok(()),
    }
}
