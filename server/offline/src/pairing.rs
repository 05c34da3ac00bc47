//! Ties a data directory to its log, which may be on another volume (docs/formats/identity.md).
//!
//! The ids of cluster and member do not: a member that starts without its volumes derives the same
//! ones again, and a disk snapshot keeps them. So each start draws an id. The log lists those of
//! its starts, and the data directory names its last one. A state that is older than its log still
//! belongs to it; one that has run with another log does not.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quoin_base::{atomic_file, volume::if_present};
use quoin_store::backend::{engine_in, is_full};

/// In the member's directory.
const LAST_START: &str = "START";
/// In the log's directory, the newest first.
const STARTS: &str = "STARTS";
/// The id of a state that an earlier release or a restore has made.
const UNRECORDED: &str = "0000000000000000\n";
const STARTS_MAX: usize = 1000;
const FILE_BYTES_MAX: u64 = 32 << 10;

/// Refuses a log that the state in `member` has not last run with. Blocks.
///
/// # Errors
/// The text says what to do.
pub fn check(member: &Path, log: &Path) -> io::Result<()> {
    let known = ids_in(&log.join(STARTS))?;
    let belongs = |id: String| {
        known.contains(&id) || known.is_empty() && (id == UNRECORDED || !has_state(member))
    };
    if !has_log(log) || last_start(member)?.is_none_or(belongs) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "the state in {} has last run with another log than that in {}, and both are left as \
             they are. A volume is not mounted or is an older copy, or --wal-dir is wrong: put the \
             right one in place, with its file {STARTS}. If the log is lost, replace the member, \
             or read the state alone with `quoinctl recover --plan DATA_DIR=EMPTY_DIR`{}",
            member.display(),
            log.display(),
            hint(member, &known)?
        ),
    ))
}

/// Refuses an empty `member` beside a log that has run with a state. A start would rebuild that
/// state under the mount point, and then purge the entries that the real one needs. Blocks.
///
/// # Errors
/// The text says what to do.
pub fn check_mounted(member: &Path, log: &Path) -> io::Result<()> {
    let is_used = [LAST_START, crate::identity::FILE_NAME, "backend"]
        .iter()
        .any(|it| member.join(it).exists());
    if is_used || !has_log(log) || log.starts_with(member) && !log.is_symlink() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} is empty, but the log in {} has run with a state, and is left as it is. Mount the \
         volume of --data-dir. If that is lost, replace the member, or create the directory \
         {0}/backend to rebuild the state from a log that was never purged",
        member.display(),
        log.display()
    )))
}

/// Offers to drop the records only where they prove nothing, because that can splice two histories.
fn hint(member: &Path, known: &[String]) -> io::Result<&'static str> {
    let own = ids_in(&member.join(LAST_START))?;
    let inner = ids_in(&member.join("wal").join(STARTS))?;
    let is_id = |id: &String| {
        id.len() == UNRECORDED.len() && u64::from_str_radix(id.trim_end(), 16).is_ok()
    };
    let is_whole = |ids: &[String]| ids.first().is_some_and(is_id);
    Ok(if own.first().is_some_and(|id| inner.contains(id)) {
        ". It has last run with member/wal; docs/storage.md says how to read the other log"
    } else if is_whole(&own) && is_whole(known) {
        ""
    } else {
        ". START or STARTS is missing or damaged. Only if you know that the two have last run \
         together, keep a copy of both directories, and delete both files"
    })
}

/// Whether there is a log in a directory: a new disk is not empty either.
pub fn has_log(directory: &Path) -> bool {
    let is_segment = |path: &Path| path.extension().is_some_and(|suffix| suffix == "wal");
    match std::fs::read_dir(directory) {
        Ok(entries) => entries.flatten().any(|entry| is_segment(&entry.path())),
        // The caller that opens the log reports any other error.
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Whether `member` has run with a log, and the directory `log` has none. Blocks.
pub fn lacks_log(member: &Path, log: &Path) -> bool {
    let has_checkpoint = member.join("backend").is_dir() && has_state(member);
    !has_log(log) && (member.join(LAST_START).exists() || has_checkpoint)
}

/// Whether `member` has run with a log of which the directory `log` has no trace. Blocks.
pub fn has_log_elsewhere(member: &Path, log: &Path) -> bool {
    member.join(LAST_START).exists() && !log.join(STARTS).exists()
}

/// Whether `log` is the directory that `member` has last run with, whatever is left in it. Blocks.
pub fn is_own_directory(member: &Path, log: &Path) -> bool {
    let ids = |path: &Path| ids_in(path).unwrap_or_default();
    (ids(&member.join(LAST_START)).first()).is_some_and(|id| ids(&log.join(STARTS)).contains(id))
}

/// The two files that [`record`] writes.
pub fn records(member: &Path, log: &Path) -> [PathBuf; 2] {
    [member.join(LAST_START), log.join(STARTS)]
}

/// Records the start with the random `id`. An inner log gets it too, because it may be the copy
/// that a move has left behind. The caller has locked the log, and found that it fits. Blocks.
///
/// # Errors
/// A file cannot be written, unless the volume is full and the two still belong together.
pub fn record(member: &Path, log: &Path, id: u64) -> io::Result<()> {
    let ([last, starts], id) = (records(member, log), format!("{id:016x}\n"));
    // The state's id stays near the top, however many starts end between the two writes.
    let (own, mut others) = (last_start(member)?, ids_in(&starts)?);
    let has_run = own.is_some();
    // After a crash between the writes, an earlier release may make the first state.
    let own = own.unwrap_or_else(|| UNRECORDED.to_owned());
    others.retain(|it| *it != own);
    let ids = [id.clone(), own].into_iter().chain(others);
    let ids = String::from_iter(ids.take(STARTS_MAX));
    let write = || {
        atomic_file::write(&starts, ids.as_bytes())?;
        atomic_file::write(&last, id.as_bytes())?;
        // Other states have that id too, so it is listed only until this one has its own.
        match ids.contains(UNRECORDED) {
            true => atomic_file::write(&starts, ids.replace(UNRECORDED, "").as_bytes()),
            false => Ok(()),
        }
    };
    match write() {
        // A full disk must not keep the member from freeing its space. A failing one stops it.
        Err(error) if has_run && is_full(error.kind()) => {
            tracing::warn!(%error, "cannot record this start beside the log");
            Ok(())
        }
        written => written,
    }
}

/// `None` for a directory that has no state yet, which any log can build.
fn last_start(member: &Path) -> io::Result<Option<String>> {
    let recorded = ids_in(&member.join(LAST_START))?.into_iter().next();
    Ok(recorded.or_else(|| has_state(member).then(|| UNRECORDED.to_owned())))
}

fn has_state(member: &Path) -> bool {
    !matches!(engine_in(&member.join("backend")), Ok(None))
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

    fn folders() -> [tempfile::TempDir; 4] {
        let folders = [(); 4].map(|()| tempfile::tempdir().unwrap());
        for folder in &folders {
            fs::write(folder.path().join("1.wal"), "").unwrap();
        }
        folders
    }

    #[test]
    fn the_volumes_of_an_earlier_release_belong_to_no_new_bootstrap() {
        let folders = folders();
        let [state, log, new_state, new_log] = folders.each_ref().map(|it| it.path());
        record(new_state, new_log, 1).unwrap();
        check(new_state, log).unwrap();
        for member in [state, new_state] {
            fs::create_dir(member.join("backend")).unwrap();
            fs::write(member.join("backend/CURRENT"), "").unwrap();
        }
        check(state, new_log).unwrap_err();
        check(new_state, log).unwrap_err();
        check(state, log).unwrap();

        // The member's first start ends between its two writes.
        fs::write(log.join(STARTS), format!("{:016x}\n{UNRECORDED}", 2)).unwrap();
        check(state, log).unwrap();
        record(state, log, 3).unwrap();
        check(state, log).unwrap();
        fs::remove_file(new_state.join(LAST_START)).unwrap();
        check(new_state, log).unwrap_err();
    }

    #[test]
    fn a_start_with_an_inner_log_parts_the_state_from_its_separate_one() {
        let [state, log, ..] = folders();
        let (state, log, inner) = (state.path(), log.path(), state.path().join("wal"));
        fs::create_dir(&inner).unwrap();
        fs::create_dir(state.join("backend")).unwrap();
        fs::write(state.join("backend/CURRENT"), "").unwrap();
        check(state, log).unwrap();
        record(state, &inner, 2).unwrap();
        let says = |text| check(state, log).unwrap_err().to_string().contains(text);
        assert!(says("has last run with member/wal") && !says("delete"));
        fs::write(state.join(LAST_START), "damaged").unwrap();
        assert!(says("delete both files"));
    }

    #[test]
    fn a_state_belongs_to_every_later_copy_of_its_log_and_to_no_other() {
        let folders = folders();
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
