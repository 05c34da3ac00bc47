//! snapshot status, snapshot restore, import: files of etcd, without a server
//!
//! Texts of `status` and `restore`: etcdutl 3.7, observed.

use std::path::PathBuf;

use quoin_offline::{HashCheck, etcd_file_status};

use crate::failure::Failure;
use crate::files::new_member::Target;
use crate::files::{aside, failure, restore_once};
use crate::flags::Flags;
use crate::output::Reply;
use crate::{connect, log};

pub(super) async fn status(flags: Flags<'_>) -> Result<(), Failure> {
    let path = one_file(flags, "snapshot status requires exactly one argument")?;
    let printer = connect::printer(flags)?;
    let key = crate::files::key(flags)?;
    aside(move || {
        let status = etcd_file_status(&path, key.as_ref()).map_err(|error| failure(&error))?;
        printer.print(&Reply::FileStatus(status))?;
        // etcdutl passes a file here that its restore refuses.
        let opened = crate::files::open_backup(&path, key.as_ref());
        opened.map(drop).map_err(|error| failure(&error))
    })
    .await
}

pub(super) async fn restore(flags: Flags<'_>) -> Result<(), Failure> {
    let path = one_file(flags, "snapshot restore requires exactly one argument")?;
    let check = match flags.switch("skip-hash-check")? {
        true => HashCheck::Skipped,
        false => HashCheck::Required,
    };
    let target = Target::read(flags)?;
    let is_once = flags.switch("once")?;
    aside(move || {
        if is_once && restore_once::is_done(&target, &path, check)? {
            return Ok(());
        }
        let fields = target.log_fields(&path);
        log::console("restoring snapshot", &fields);
        if let (.., Some(note)) = target.make(&path, check)? {
            log::console(&note, &[]);
        }
        if is_once {
            restore_once::record(&target, &path)?;
        }
        log::console("restored snapshot", &fields);
        Ok(())
    })
    .await
}

pub(super) async fn import(flags: Flags<'_>) -> Result<(), Failure> {
    let sources = sources(flags)?;
    let check = match flags.switch("skip-hash-check")? {
        true => HashCheck::Skipped,
        false => HashCheck::IfPresent,
    };
    let target = Target::read(flags)?;
    aside(move || {
        let (import, revision, note) = match &sources[..] {
            [(file, _)] if !file.is_dir() => {
                let made = target.make(file, check)?;
                target.warn_of_fewer_members(made.0.old_member_ids.len())?;
                made
            }
            _ => target.make_from_freshest(&sources, check)?,
        };
        let note = note.map(|note| note + "\n").unwrap_or_default();
        crate::output::write((note + &target.report(&import, revision)).as_bytes())
    })
    .await
}

/// The sources of `import`, each with the directory of its log if one is named.
fn sources(flags: Flags<'_>) -> Result<Vec<(PathBuf, Option<PathBuf>)>, Failure> {
    let given = |name: &str| -> Vec<PathBuf> {
        let values = flags.0.get_many::<String>(name).into_iter().flatten();
        let values = values.filter(|value| !value.is_empty());
        values.map(PathBuf::from).collect()
    };
    let (mut paths, logs) = (given("from-etcd"), given("etcd-wal-dir"));
    if paths.is_empty() {
        return Err(Failure::arguments(
            "import expects --from-etcd=<file or data directory>",
        ));
    }
    paths.extend(flags.texts().into_iter().map(PathBuf::from));
    if !logs.is_empty() && logs.len() != paths.len() {
        return Err(Failure::arguments(
            "give --etcd-wal-dir once for each source, in their order, or not at all",
        ));
    }
    let mut logs = logs.into_iter();
    Ok(paths.into_iter().map(|path| (path, logs.next())).collect())
}

fn one_file(flags: Flags<'_>, complaint: &str) -> Result<PathBuf, Failure> {
    match &flags.texts()[..] {
        [path] => Ok(path.into()),
        _ => Err(Failure::arguments(complaint)),
    }
}
