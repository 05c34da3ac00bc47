//! What sled does not look after in the files of its metadata, done before each opening.
//!
//! Format as written by sled 1.0 alpha 124: snapshots `snapshot_N`, and the logs `log_M`
//! that lead on from the newest, N and M in hexadecimal. A log is a row of frames, one for
//! each flush: six bytes for the length of its content, two of a checksum of these, the
//! content, and four of a checksum of all that.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use crate::backend::error::Error;

/// Refuses logs with damage anywhere but in their last frame.
///
/// sled takes the first frame that it cannot read for the one that a crash cut short, and
/// forgets those behind it. With what they said missing it then looks for rows where others
/// are now, without end.
///
/// # Errors
///
/// A log is damaged, or cannot be read.
pub(super) fn check_logs(metadata: &Path) -> Result<(), Error> {
    for name in names(metadata).map_err(Error::io("list", metadata))? {
        let path = metadata.join(&name);
        let name = name.to_string_lossy();
        if name.starts_with("log_")
            && is_damaged(&fs::read(&path).map_err(Error::io("read", &path))?)
        {
            return Err(Error::Corrupt {
                path: metadata.to_owned(),
                table: "metadata",
                key: name.into_owned(),
                reason: "bytes within it have changed".to_owned(),
            });
        }
    }
    Ok(())
}

/// Whether a whole frame lies behind something that is none.
fn is_damaged(log: &[u8]) -> bool {
    let mut rest = log;
    while let Some(behind) = behind_frame(rest) {
        rest = behind;
    }
    (1..rest.len()).any(|start| behind_frame(&rest[start..]).is_some())
}

/// What follows the whole frame at the beginning of `bytes`.
fn behind_frame(bytes: &[u8]) -> Option<&[u8]> {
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
    let is_whole = crc32fast::hash(frame) ^ 0xAF == u32::from_le_bytes(*checksum);
    is_whole.then_some(rest)
}

/// Makes sure that a log follows the newest snapshot of sled's metadata.
///
/// An opening merges snapshot and logs into a new snapshot, and then begins the next log,
/// whose name is not synced before the first flush. A crash can leave a snapshot that no
/// log follows. The next opening writes that again under the same name and then removes it
/// as the old one, and the one after it has lost the database. An empty log is enough to
/// give the new snapshot a name of its own.
pub(super) fn follow_snapshot(metadata: &Path) -> std::io::Result<()> {
    let numbers = names(metadata)?.into_iter();
    let newest = numbers.filter_map(|name| snapshot_number(&name)).max();
    let Some(next) = newest.and_then(|newest| newest.checked_add(1)) else {
        return Ok(());
    };
    // Not truncated: usually it is there, and holds the last flushes.
    let log = File::options()
        .create(true)
        .append(true)
        .open(metadata.join(format!("log_{next:016x}")));
    log.map(drop)
}

/// The names of all files; none where there is no database yet.
fn names(metadata: &Path) -> std::io::Result<Vec<OsString>> {
    match fs::read_dir(metadata) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed?.map(|entry| Ok(entry?.file_name())).collect(),
    }
}

/// The number of a snapshot of sled's metadata; `None` for other files and unfinished ones.
fn snapshot_number(name: &OsStr) -> Option<u64> {
    let number = name.to_str()?.strip_prefix("snapshot_")?;
    u64::from_str_radix(number, 16).ok()
}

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
}
