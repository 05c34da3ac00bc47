//! hashkv of a file, which needs no running member.

use std::path::PathBuf;

use quoin_base::error_chain::error_chain;
use quoin_offline::etcd_file_hash;

use crate::connect;
use crate::failure::{Failure, STATUS_ERROR};
use crate::files::aside;
use crate::flags::Flags;
use crate::output::Reply;
use crate::progress::Progress;

pub(super) async fn run(flags: Flags<'_>) -> Result<(), Failure> {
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
    let key = crate::files::key(flags)?;
    let _progress = Progress::start("hashing");
    aside(move || {
        let hash = etcd_file_hash(&path, revision, &work, key.as_ref());
        let hash = hash.map_err(|error| Failure::new(STATUS_ERROR, error_chain(&error)))?;
        printer.print(&Reply::FileHash(hash))
    })
    .await
}
