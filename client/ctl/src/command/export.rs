//! export: a file that etcd 3.4 to 3.7 restore, from a running member or a data directory
//!
//! It is a snapshot without the rows that name the cluster's release and members.

use std::path::PathBuf;

use quoin_offline::{EtcdFile, Source, StateExport};

use crate::failure::{Failure, STATUS_ERROR};
use crate::files::part::{self, part_of, write};
use crate::files::{aside, download, failure, reporter};
use crate::flags::Flags;
use crate::output::size;
use crate::stream_target;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
    let path = flags.text("to-etcd");
    if path.is_empty() || !flags.texts().is_empty() {
        return Err(Failure::arguments(
            "export expects --to-etcd=<file>, and no other argument",
        ));
    }
    stream_target::refuse(path.as_ref())?;
    match flags.text("data-dir") {
        "" => from_member(flags, path.into()).await,
        _ => from_directory(flags, path.into()).await,
    }
}

async fn from_member(flags: Flags<'_>, path: PathBuf) -> Result<(), Failure> {
    if flags.is_given("encryption-key-file") {
        return Err(Failure::arguments(
            "--encryption-key-file only opens a --data-dir; an export is plain text",
        ));
    }
    if !flags.text("encryption-key-file").is_empty() {
        crate::complain("the export is plain text, although ETCDCTL_ENCRYPTION_KEY_FILE is set");
    }
    let part = part_of(&path);
    let may_be_stale = download::save(flags, &part, None, None).await?.may_be_stale;
    aside(move || {
        // The open snapshot needs no name, so the system frees it however this process ends.
        let saved = EtcdFile::open(part.as_ref());
        std::fs::remove_file(&part).map_err(|error| part::file(part.as_ref(), &error))?;
        let saved = saved.map_err(|error| failure(&error))?;
        write(&path, None, |out| {
            saved.save_portable(out).map_err(|error| failure(&error))
        })?;
        let path = path.display();
        let text = format!(
            "Exported to {path}. Make an etcd of it: etcdutl snapshot restore {path} --data-dir \
             <new directory>\n"
        );
        crate::output::write(text.as_bytes())?;
        match may_be_stale {
            true => Err(Failure::new(STATUS_ERROR, NOT_CURRENT)),
            false => Ok(()),
        }
    })
    .await
}

async fn from_directory(flags: Flags<'_>, path: PathBuf) -> Result<(), Failure> {
    let source = Source {
        data_directory: flags.text("data-dir").into(),
        wal_directory: match flags.text("wal-dir") {
            "" => None,
            given => Some(given.into()),
        },
        key: crate::files::key(flags)?,
    };
    let work = match flags.text("work-dir") {
        // Beside what will be written, where there must be room anyway.
        "" => part::folder(&path).to_owned(),
        given => given.into(),
    };
    aside(move || {
        let state = StateExport::open(&source, &work, &mut reporter());
        let state = state.map_err(|error| failure(&error))?;
        for damage in &state.damage {
            crate::complain(&format!("damaged: {damage}"));
        }
        if state.is_copy() {
            crate::complain("Warning: another cluster took the writes, so the file may lack some");
        } else if state.has_peers() {
            crate::complain(
                "Warning: this member lacks what the others wrote after it had stopped or left. \
                 Export the directory that `quoinctl recover --plan DIR...` finds freshest",
            );
        }
        if state.has_had_standby() {
            crate::complain("Warning: if this cluster's standby was promoted, it has later writes");
        }
        let bytes = write(&path, None, |out| {
            state.write_portable(out).map_err(|error| failure(&error))
        })?;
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
            true if state.was_disputed() => Err(Failure::new(STATUS_ERROR, DISPUTED)),
            true if state.is_copy() || state.is_left_behind() => {
                Err(Failure::new(STATUS_ERROR, NOT_CURRENT))
            }
            true => Ok(()),
            // Not for stderr alone: a script would go on and remove the directory.
            false => Err(Failure::new(STATUS_ERROR, NOT_WHOLE)),
        }
    })
    .await
}

const DISPUTED: &str = "the file may have wrong data, because the members' states were tied; \
    see docs/corruption.md, and export the member whose state is right";

/// The end of the log could not be applied, or there is none.
const NOT_WHOLE: &str = "acknowledged writes may be missing in the file, because the member's log \
    is not whole; name its directory with --wal-dir if it is elsewhere, or export another member";

/// Not for stderr alone either: a script would go on and stop the members that have them.
const NOT_CURRENT: &str = "acknowledged writes may be missing in the file; if there is one, export \
    a voter that has a quorum, in the cluster that takes the writes";
