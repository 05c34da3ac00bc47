//! Targets that are no files: `-`, `/dev/stdout`, a pipe or a device.
//!
//! A verb that renames its finished file to such a name would replace the device or make a file
//! called `-`, and the user's redirection would get only the message of success.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::path::Path;

use crate::failure::Failure;

fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"]
        .iter()
        .any(|it| path == Path::new(it))
}

pub(crate) fn is_stream(path: &Path) -> bool {
    let is_descriptor = path == Path::new("/dev/stderr") || path.starts_with("/dev/fd");
    is_stdout(path)
        || is_descriptor
        || fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Opens a target for which [`is_stream`] holds.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::FileTypeExt as _;

    let stream = match is_stdout(path) {
        true => io::stdout().as_fd().try_clone_to_owned()?.into(),
        false => File::options().write(true).open(path)?,
    };
    if stream.is_terminal() || stream.metadata()?.file_type().is_block_device() {
        return Err(io::Error::other(
            "it is a terminal or a disk; name a file, or redirect the output",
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
