//! hashkv and defrag --data-dir: the forms of these verbs that need no running member.

use std::path::PathBuf;

use quoin_base::error_chain::error_chain;
use quoin_offline::{Source, defragment_directory, etcd_file_hash};

use super::recover::aside;
use crate::connect;
use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::output::{Reply, size};
use crate::progress::Progress;

pub(super) async fn hash_kv(flags: Flags<'_>) -> Result<(), Failure> {
    let path = match &flags.texts()[..] {
        [path] => PathBuf::from(path),
        _ => {
            let text = "hashkv expects one file; 'endpoint hashkv' asks running members";
            return Err(Failure::arguments(text));
        }
    };
    let revision = flags.integer("rev")?;
    if revision < 0 {
        return Err(Failure::arguments("--rev must not be negative"));
    }
    let printer = connect::printer(flags)?;
    let work = match flags.text("work-dir") {
        "" => std::env::temp_dir(),
        given => given.into(),
    };
    let key = super::encryption::key(flags)?;
    let _progress = Progress::start("hashing");
    aside(move || {
        let hash = etcd_file_hash(&path, revision, &work, key.as_ref());
        let hash = hash.map_err(|error| Failure::new(STATUS_ERROR, error_chain(&error)))?;
        printer.print(&Reply::FileHash(hash))
    })
    .await
}

pub(super) async fn defragment(flags: Flags<'_>) -> Result<(), Failure> {
    if flags.switch("cluster")? {
        return Err(Failure::arguments(
            "--data-dir and --cluster exclude each other",
        ));
    }
    let directory = flags.text("data-dir").to_owned();
    let source = Source {
        data_directory: PathBuf::from(&directory),
        wal_directory: flags
            .is_given("wal-dir")
            .then(|| flags.text("wal-dir").into()),
        key: super::encryption::key(flags)?,
    };
    let _progress = Progress::start("defragmenting");
    aside(move || {
        let (before, after) = defragment_directory(&source).map_err(|error| {
            let reason = error_chain(&error);
            let text = format!("Failed to defragment etcd data[{directory}] ({reason})");
            Failure::new(STATUS_ERROR, text)
        })?;
        let (before, after) = (size(before), size(after));
        let text = format!("Finished defragmenting {directory}: {before} before, {after} now\n");
        crate::output::write(text.as_bytes())
    })
    .await
}
