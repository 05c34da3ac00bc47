//! Stops a start that would leave behind the data which an earlier build wrote.
//!
//! Earlier builds ignored merges and keys that are not in lower case, so the same file can now
//! select another directory. The loader cannot tell which of the two the operator wants.

use std::path::Path;

use super::resolve::directories;
use super::resolved::ServerConfig;

/// Refuses `config` if `file`, as earlier builds read it, selects an existing member elsewhere.
pub(super) fn check_directories(file: &[u8], config: &ServerConfig) -> Result<(), String> {
    let Some(earlier) = super::file::parse_as_earlier_builds(file) else {
        return Ok(());
    };
    let (data, wal) = directories(&earlier, earlier.text("name"), &mut Vec::new());
    if !data.join("member").join("identity.json").exists() {
        return Ok(());
    }
    for (key, before, now) in [
        ("data-dir", &data, &config.data_directory),
        ("wal-dir", &wal, &config.wal_directory),
    ] {
        if before.exists() && !is_same(before, now) {
            let (before, now) = (before.display(), now.display());
            return Err(format!(
                "the configuration file sets {key} to {now}, but {before} holds a member's data. \
                 Earlier builds of quoin used that directory with this file, because they ignored \
                 merges (<<) and keys that are not in lower case. Move {before} to {now}, or end \
                 the file with the line `{key}: DIRECTORY` to choose one of them"
            ));
        }
    }
    Ok(())
}

fn is_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().ok() == other.canonicalize().ok()
}
