//! What tells a directory that is being made (`offline/place`) from a member's.

use std::path::Path;

use quoin_base::{
    atomic_file,
    config::ServerConfig,
    markers::{LOG_MARK, PARTIAL_MEMBER},
};

use super::start_error::StartError;

/// Refuses what was not made to its end. A member would found an empty cluster beside it,
/// or take over a log that begins behind a state which is not there, and serve without it.
pub(super) fn check_finished(config: &ServerConfig) -> Result<(), StartError> {
    // The member directory gets its name when everything is there.
    if config.member_directory().exists() {
        return Ok(());
    }
    let signs = [
        config.data_directory.join(PARTIAL_MEMBER),
        config.wal_directory.join(LOG_MARK),
    ];
    match signs.iter().find(|sign| sign.exists()) {
        Some(sign) => Err(StartError::Unfinished {
            path: sign.display().to_string(),
        }),
        None => Ok(()),
    }
}

/// A member has opened the log in `directory`: from now on nothing may take it for one
/// that was never completed, wherever the data directory is by then.
pub(super) fn adopt_log(directory: &Path) -> Result<(), StartError> {
    let mark = directory.join(LOG_MARK);
    atomic_file::remove(&mark).map_err(|source| StartError::LogMark {
        path: mark.display().to_string(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_directory_in_the_making_is_refused_until_the_member_has_its_name() {
        let root = tempfile::tempdir().unwrap();
        let (data, wal) = (root.path().join("data"), root.path().join("wal"));
        let flags = [
            format!("--data-dir={}", data.display()),
            format!("--wal-dir={}", wal.display()),
        ];
        let config = quoin_base::config::load(&flags, &[]).unwrap().config;
        check_finished(&config).unwrap();
        for sign in [data.join(PARTIAL_MEMBER), wal.join(LOG_MARK)] {
            fs::create_dir_all(&sign).unwrap();
            let error = check_finished(&config).unwrap_err().to_string();
            assert!(error.contains(&sign.display().to_string()), "{error}");
            fs::create_dir_all(data.join("member")).unwrap();
            check_finished(&config).unwrap();
            fs::remove_dir_all(&data).unwrap();
        }
    }
}
