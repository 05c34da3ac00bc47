//! export: etcd's file from the data directory of a stopped member
//!
//! `snapshot` has the export from a running member.

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use quoin_server::offline::{Source, StateExport};

use super::etcd_file::failure;
use super::recover::{aside, reporter};
use super::{encryption, snapshot};
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::size;

/// `export` from the directory of a member that does not run.
pub(super) async fn export(flags: Flags<'_>) -> Result<(), Failure> {
    let path = PathBuf::from(flags.text("to-etcd"));
    let source = Source {
        data_directory: flags.text("data-dir").into(),
        wal_directory: match flags.text("wal-dir") {
            "" => None,
            given => Some(given.into()),
        },
        key: encryption::key(flags)?,
    };
    let work = match flags.text("work-dir") {
        // Beside what will be written, where there must be room anyway.
        "" => snapshot::folder(&path).to_owned(),
        given => given.into(),
    };
    aside(move || {
        let state = StateExport::open(&source, &work, &mut reporter());
        let state = state.map_err(|error| failure(&error))?;
        for damage in &state.damage {
            crate::complain(&format!("damaged: {damage}"));
        }
        let part = PathBuf::from(format!("{}.part", path.display()));
        let out = snapshot::create(&part).map_err(|error| snapshot::file(&part, &error))?;
        let written = write(&state, out, &part, &path);
        if written.is_err() {
            // Best effort: the failure itself is what matters.
            let _ = std::fs::remove_file(&part);
        }
        let bytes = written?;
        let mut text = format!(
            "Exported to {}: revision {}, {}\n",
            path.display(),
            state.revision,
            size(bytes)
        );
        if state.uncommitted_count > 0 {
            text.push_str(&format!(
                "The last {} entries of its log are in it, which this member did not know to be \
                 committed: compare with the other members.\n",
                state.uncommitted_count
            ));
        }
        crate::output::write(text.as_bytes())?;
        match state.is_whole {
            true => Ok(()),
            // Not for stderr alone: a script would go on and remove the directory.
            false => Err(Failure::new(STATUS_ERROR, NOT_WHOLE)),
        }
    })
    .await
}

/// Writes under a temporary name and renames what is whole and on disk.
fn write(state: &StateExport, out: File, part: &Path, path: &Path) -> Result<u64, Failure> {
    let unwritten = |error: std::io::Error| snapshot::file(path, &error);
    let mut out = BufWriter::new(out);
    let bytes = state.write(&mut out).map_err(|error| failure(&error))?;
    let file = out
        .into_inner()
        .map_err(|error| unwritten(error.into_error()))?;
    file.sync_all().map_err(unwritten)?;
    snapshot::rename(part, path).map_err(unwritten)?;
    Ok(bytes)
}

/// The end of the log could not be applied, or there is none.
const NOT_WHOLE: &str = "acknowledged writes may be missing in the file, because the member's log \
    is not whole; name its directory with --wal-dir if it is elsewhere, or export another member";
