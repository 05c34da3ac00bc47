//! Checks and repairs of the files in which sled keeps its metadata.
//!
//! Format as written by sled 1.0 alpha 124: snapshots `snapshot_N`, and the logs `log_M`
//! that lead on from the newest, N and M in hexadecimal. A log is a row of frames, one for
//! each flush: six bytes for the length of its content, two of a checksum of these, the
//! content, and four of a checksum of all that.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use crate::backend::error::Error;

/// Refuses logs that follow a missing file, or have damage anywhere but in their last frame.
///
/// sled takes the first frame that it cannot read for the one that a crash cut short, and
/// forgets those behind it. With what they said missing it then looks for rows where others
/// are now, without end.
///
/// # Errors
///
/// A log is damaged, or cannot be read.
pub(super) fn check_logs(metadata: &Path) -> Result<(), Error> {
    let files = list(metadata).map_err(Error::io("list", metadata))?;
    let corrupt = |name: &str, reason: &str| Error::Corrupt {
        path: metadata.to_owned(),
        table: "metadata",
        key: name.to_owned(),
        reason: reason.to_owned(),
    };
    if let Some(name) = missing_before_logs(&files) {
        return Err(corrupt(&name, "the file is missing"));
    }
    if newest(&files, LOG).is_none() && metadata.join(OPENED).exists() {
        let name = newest(&files, SNAPSHOT).map_or(format!("{LOG}*"), log_after);
        return Err(corrupt(&name, "the file is missing"));
    }
    for name in files.keys() {
        if number(name, LOG).or(number(name, SNAPSHOT)).is_none() {
            let reason = "sled would take this file for its own; move it elsewhere";
            return Err(corrupt(&name.to_string_lossy(), reason));
        }
        let path = metadata.join(name);
        let name = name.to_string_lossy();
        if name.starts_with(LOG) && is_damaged(&fs::read(&path).map_err(Error::io("read", &path))?)
        {
            return Err(corrupt(&name, "bytes within it have changed"));
        }
    }
    Ok(())
}

/// The inode of each file.
type Files = BTreeMap<OsString, u64>;

/// Notices that an open database has lost a file of its metadata.
#[derive(Debug, Default)]
pub(super) struct FileWatch(Files);

impl FileWatch {
    /// A file that was deleted, moved or replaced since the opening. sled begins the next log
    /// before it merges the last one, names a snapshot before it deletes what that holds, and uses
    /// no name twice. Blocks.
    pub(super) fn displaced(&mut self, metadata: &Path) -> Option<PathBuf> {
        // Without a free descriptor the listing fails, and the next check repeats it.
        let files = list(metadata).ok()?;
        let is_other =
            |(name, inode): &(&OsString, &u64)| self.0.get(*name).is_some_and(|it| it != *inode);
        if let Some((name, _)) = files.iter().find(is_other) {
            return Some(metadata.join(name));
        }
        let missing = missing_before_logs(&files).or_else(|| match newest(&files, SNAPSHOT) {
            Some(snapshot) => (newest(&files, LOG) <= Some(snapshot)).then(|| log_after(snapshot)),
            None => Some(format!("{SNAPSHOT}*")),
        });
        let newest_before = newest(&self.0, SNAPSHOT);
        if newest(&files, SNAPSHOT).is_some_and(|it| Some(it) < newest_before) {
            // An older copy has come back.
            return Some(metadata.to_owned());
        }
        self.0 = files;
        // A listing is not atomic, so only an equal second one shows that sled was not renaming.
        let missing = missing.filter(|_| list(metadata).is_ok_and(|again| again == self.0))?;
        Some(metadata.join(missing))
    }
}

/// The name of a file without which the newest log makes no sense.
fn missing_before_logs(files: &Files) -> Option<String> {
    let last = newest(files, LOG)?;
    let Some(snapshot) = newest(files, SNAPSHOT) else {
        return Some(format!("{SNAPSHOT}*"));
    };
    (snapshot..last)
        .map(log_after)
        .find(|name| !files.contains_key(OsStr::new(name)))
}

/// Visits the content of the frames that an opening would apply, in that order.
pub(super) fn for_each_frame(
    metadata: &Path,
    mut visit: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> std::io::Result<()> {
    let files = list(metadata)?;
    let Some(snapshot) = newest(&files, SNAPSHOT) else {
        return Ok(());
    };
    let logs = (snapshot..newest(&files, LOG).unwrap_or(0)).map(log_after);
    for name in std::iter::once(format!("{SNAPSHOT}{snapshot:016x}")).chain(logs) {
        let bytes = fs::read(metadata.join(&name))?;
        let mut rest = &bytes[..];
        while let Some((content, behind)) = split_frame(rest) {
            visit(content)?;
            rest = behind;
        }
        if name.starts_with(SNAPSHOT) && rest.len() == bytes.len() {
            return Err(ErrorKind::InvalidData.into());
        }
    }
    Ok(())
}

/// Whether a whole frame lies behind something that is none.
fn is_damaged(log: &[u8]) -> bool {
    let mut rest = log;
    while let Some((_, behind)) = split_frame(rest) {
        rest = behind;
    }
    (1..rest.len()).any(|start| split_frame(&rest[start..]).is_some())
}

/// The content of the whole frame at the beginning of `bytes`, and what follows it.
fn split_frame(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<6>()?;
    let (length_checksum, _) = rest.split_first_chunk::<2>()?;
    if (crc32fast::hash(length) as u16).to_le_bytes() != *length_checksum {
        return None;
    }
    let mut wide = [0; 8];
    wide[..6].copy_from_slice(length);
    let content_bytes = usize::try_from(u64::from_le_bytes(wide)).ok()?;
    let (frame, rest) = bytes.split_at_checked(content_bytes.checked_add(8)?)?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    has_checksum(frame, *checksum).then_some((&frame[8..], rest))
}

/// sled ends both its frames and its slots with this checksum.
pub(super) fn has_checksum(bytes: &[u8], checksum: [u8; 4]) -> bool {
    crc32fast::hash(bytes) ^ 0xAF == u32::from_le_bytes(checksum)
}

/// Makes sure that a log follows the newest snapshot of sled's metadata.
///
/// An opening merges snapshot and logs into a new snapshot, and then begins the next log,
/// whose name is not synced before the first flush. A crash can leave a snapshot that no
/// log follows. The next opening writes that again under the same name and then removes it
/// as the old one, and the one after it has lost the database. An empty log is enough to
/// give the new snapshot a name of its own.
pub(super) fn follow_snapshot(metadata: &Path) -> std::io::Result<()> {
    let Some(snapshot) = newest(&list(metadata)?, SNAPSHOT) else {
        return Ok(());
    };
    // Not truncated: usually it is there, and holds the last flushes.
    let log = File::options()
        .create(true)
        .append(true)
        .open(metadata.join(log_after(snapshot)));
    log.map(drop)
}

/// Precedes an opening, during which a crash can leave a snapshot without a log.
pub(super) fn begin_opening(metadata: &Path) -> std::io::Result<()> {
    match fs::remove_file(metadata.join(OPENED)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(metadata)?.sync_all()),
    }
}

/// Lets later openings tell a missing log from such a crash.
pub(super) fn end_opening(metadata: &Path) -> std::io::Result<()> {
    File::open(metadata)?.sync_all()?;
    File::create(metadata.join(OPENED)).map(drop)
}

/// The snapshots and logs, without unfinished ones; none where there is no database yet.
fn list(metadata: &Path) -> std::io::Result<Files> {
    let mut files: Files = match fs::read_dir(metadata) {
        Err(error) if error.kind() == ErrorKind::NotFound => Files::new(),
        listed => listed?
            .map(|entry| entry.map(|it| (it.file_name(), it.ino())))
            .collect::<Result<_, _>>()?,
    };
    files.retain(|name, _| {
        let name = name.to_string_lossy();
        (name.starts_with("log") || name.starts_with("snapshot")) && !name.ends_with(".tmp")
    });
    Ok(files)
}

fn newest(files: &Files, prefix: &str) -> Option<u64> {
    files.keys().filter_map(|name| number(name, prefix)).max()
}

fn number(name: &OsStr, prefix: &str) -> Option<u64> {
    u64::from_str_radix(name.to_str()?.strip_prefix(prefix)?, 16).ok()
}

fn log_after(number: u64) -> String {
    format!("{LOG}{:016x}", number.saturating_add(1))
}

const SNAPSHOT: &str = "snapshot_";
const LOG: &str = "log_";
/// An empty file of ours: the last opening has ended, so there has been a log ever since.
const OPENED: &str = "OPENED";

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(content: &[u8]) -> Vec<u8> {
        let length = &(content.len() as u64).to_le_bytes()[..6];
        let length_checksum = (crc32fast::hash(length) as u16).to_le_bytes();
        let mut frame = [length, &length_checksum, content].concat();
        frame.extend((crc32fast::hash(&frame) ^ 0xAF).to_le_bytes());
        frame
    }

    #[test]
    fn only_the_end_of_a_log_may_be_unreadable() {
        let frames = [frame(b"first"), frame(b""), frame(&[0; 300])];
        let log = frames.concat();
        let last = log.len() - frames[2].len();
        assert!((0..=log.len()).all(|end| !is_damaged(&log[..end])));
        for place in 0..log.len() {
            let mut log = log.clone();
            log[place] ^= 4;
            assert_eq!(is_damaged(&log), place < last, "{place}");
        }
        let torn = [&log[..last + 20], &[0; 500]].concat();
        assert!(!is_damaged(&torn));
    }

    #[test]
    fn a_missing_file_is_named_but_no_step_of_a_merge() {
        // The files; what an open database lacks; whether an opening refuses them too.
        for (names, missing, is_refused) in [
            ("snapshot_4 log_5", "", false),
            ("snapshot_4 log_5 log_6 snapshot_5.tmp", "", false),
            ("snapshot_4 snapshot_5 log_5 log_6", "", false),
            ("snapshot_4 snapshot_5 log_6", "", false),
            ("snapshot_4 log_6", "log_5", true),
            ("log_5 snapshot_5.tmp", "snapshot_*", true),
            // A crash in an opening leaves these.
            ("snapshot_5 log_5", "log_6", false),
            ("", "snapshot_*", false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let path = |name: &str| {
                let width = if name.ends_with('*') { 0 } else { 15 };
                folder
                    .path()
                    .join(name.replace('_', &format!("_{}", "0".repeat(width))))
            };
            for name in names.split_whitespace() {
                fs::write(path(name), "").unwrap();
            }
            let expected = (!missing.is_empty()).then(|| path(missing));
            assert_eq!(
                FileWatch::default().displaced(folder.path()),
                expected,
                "{names}"
            );
            assert_eq!(check_logs(folder.path()).is_err(), is_refused, "{names}");
        }
    }

    #[test]
    fn a_snapshot_without_a_log_opens_only_after_an_interrupted_opening() {
        let folder = tempfile::tempdir().unwrap();
        let (metadata, mut watch) = (folder.path(), FileWatch::default());
        let write = |name| fs::write(metadata.join(name), "").unwrap();
        write("snapshot_0000000000000004");
        end_opening(metadata).unwrap();
        let refusal = check_logs(metadata).unwrap_err().to_string();
        assert!(refusal.contains("log_0000000000000005"), "{refusal}");
        begin_opening(metadata).unwrap();
        check_logs(metadata).unwrap();

        write("log_0000000000000005");
        assert_eq!(watch.displaced(metadata), None);
        fs::remove_file(metadata.join("snapshot_0000000000000004")).unwrap();
        write("snapshot_0000000000000003");
        write("log_0000000000000004");
        assert_eq!(watch.displaced(metadata).unwrap(), metadata);

        write("log_0000000000000005.bak");
        assert!(
            check_logs(metadata)
                .unwrap_err()
                .to_string()
                .contains(".bak")
        );
    }
}
