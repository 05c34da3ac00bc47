//! Ties a data directory to a log on another volume (docs/formats/identity.md).
//!
//! The ids of cluster and member do not: a member that starts without its volumes derives the same
//! ones again, and a disk snapshot keeps them. So each start draws an id. The log lists those of
//! its starts, and the data directory names its last one. A state that is older than its log still
//! belongs to it; one that has run with another log does not.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quoin_base::{atomic_file, volume::if_present};

/// In the member's directory.
const LAST_START: &str = "START";
/// In the log's directory, the newest first.
const STARTS: &str = "STARTS";
const STARTS_MAX: usize = 1000;
const FILE_BYTES_MAX: u64 = 32 << 10;

/// Refuses a log that the state in `member` has not last run with. Blocks.
///
/// # Errors
/// The text says what to do.
pub fn check(member: &Path, log: &Path) -> io::Result<()> {
    let last = member.join(LAST_START);
    match (ids_in(&last)?.first(), ids_in(&log.join(STARTS))?) {
        // Earlier releases wrote neither file, and an operator may have copied only the segments.
        (Some(id), known) if !known.is_empty() && !known.contains(id) => {
            Err(io::Error::other(format!(
                "the state in {} has last run with another log than that in {}, and both are left \
                 as they are. A volume is not mounted, or is back from an older copy: put the \
                 right one in place. If it is lost, replace the member, or delete {} and read \
                 what is left with `quoinctl recover --plan`",
                member.display(),
                log.display(),
                last.display()
            )))
        }
        _ => Ok(()),
    }
}

/// Whether `member` has run with a log of which the directory `log` has no trace. Blocks.
pub fn has_log_elsewhere(member: &Path, log: &Path) -> bool {
    member.join(LAST_START).exists() && !log.join(STARTS).exists()
}

/// Records the start with the random `id`, unless the log lies with the state. The caller has
/// locked the log, and found that it fits the state. Blocks.
///
/// # Errors
/// A file cannot be written. The two still belong together then.
pub fn record(member: &Path, log: &Path, id: u64) -> io::Result<()> {
    if log.canonicalize()?.starts_with(member.canonicalize()?)
        && log.metadata()?.dev() == member.metadata()?.dev()
    {
        return Ok(());
    }
    let (last, starts, id) = (
        member.join(LAST_START),
        log.join(STARTS),
        format!("{id:016x}\n"),
    );
    // The state's id stays near the top, however many starts end between the two writes.
    let (own, mut others) = (ids_in(&last)?, ids_in(&starts)?);
    others.retain(|it| !own.contains(it));
    let ids = [id.clone()].into_iter().chain(own).chain(others);
    atomic_file::write(&starts, String::from_iter(ids.take(STARTS_MAX)).as_bytes())?;
    atomic_file::write(&last, id.as_bytes())
}

/// The lines of a file, with their ends; none if it is absent.
fn ids_in(path: &Path) -> io::Result<Vec<String>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    if_present(read).map_err(|it| io::Error::other(format!("{}: {it}", path.display())))?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.split_inclusive('\n').map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_state_belongs_to_every_later_copy_of_its_log_and_to_no_other() {
        let folders = [(); 4].map(|()| tempfile::tempdir().unwrap());
        let [state, log, old_state, old_log] = folders.each_ref().map(|it| it.path());
        record(state, log, 1).unwrap();
        assert!(has_log_elsewhere(state, old_log) && !has_log_elsewhere(state, log));
        fs::copy(state.join(LAST_START), old_state.join(LAST_START)).unwrap();
        fs::copy(log.join(STARTS), old_log.join(STARTS)).unwrap();
        record(state, log, 2).unwrap();
        check(old_state, log).unwrap();
        check(state, old_log).unwrap_err();

        record(old_state, old_log, 3).unwrap();
        check(old_state, log).unwrap_err();
        check(state, log).unwrap();
    }
}
