//! HashKV of a snapshot file, and defragmentation of a stopped member, by the code that a
//! running member uses for both.

use std::{os::unix::fs::MetadataExt as _, path::Path, sync::Arc};

use quoin_raft::storage::{Anchor, check_anchors};
use quoin_store::{
    backend::{self, Backend, disk_bytes},
    encryption::Keyring,
    mvcc::{HashKv, Store},
};

use crate::{
    EtcdError, EtcdSource, Founder, HashCheck, KeyFile, OfflineError, Source, scratch::Scratch,
    survivor::Survivor,
};

/// What HashKV answers for `revision` (0: the newest) on a member restored from the file at
/// `path`. The file is only read; it is unpacked below `work_directory`. Blocks.
///
/// # Errors
/// The file is damaged, there is no room, or the revision is compacted or in the future.
pub fn etcd_file_hash(
    path: &Path,
    revision: i64,
    work_directory: &Path,
    key: Option<&KeyFile>,
) -> Result<HashKv, EtcdError> {
    let source = EtcdSource::open_with(path, HashCheck::IfPresent, key)?;
    let scratch = Scratch::create(work_directory)?;
    let backend = scratch.unpack(&source, &Founder::from_flags(&[])?)?;
    let store = Store::open(backend).map_err(OfflineError::state(path))?;
    let hash = store.hash_kv(revision);
    hash.map_err(|error| EtcdError::refused(path, error.to_string()))
}

/// Gives the free space in a stopped member's backend back to the file system. Returns the bytes
/// on disk before and after. A crash meanwhile is as harmless as in a running member. Blocks.
///
/// # Errors
/// The directory is no member's, in use, damaged, another user's, or behind its key file.
pub fn defragment_directory(source: &Source) -> Result<(u64, u64), OfflineError> {
    let data = &source.data_directory;
    let _anchors = [data, &data.join("member/backend")].map(|it| Anchor::new(it));
    // Holds the lock of the log, so that no member starts meanwhile.
    let survivor = Survivor::open(source)?;
    let (report, directory) = (&survivor.report, &survivor.backend_directory);
    if let Some(damage) = report.damage.first() {
        let advice = "nothing was changed; give --wal-dir if the log is elsewhere";
        return Err(OfflineError::Flags(format!("{damage}; {advice}")));
    }
    let metadata = directory.metadata();
    let user = metadata
        .map_err(OfflineError::io("look at", directory))?
        .uid();
    if user != rustix::process::geteuid().as_raw() {
        return Err(OfflineError::Flags(format!(
            "{} belongs to user {user}; run as that user, or the member could not open the new files",
            directory.display()
        )));
    }
    check_key(&survivor, source.key.as_ref())?;
    let before_bytes = disk_bytes(directory);
    // Without a state, only a log from its first entry on is whole, and the open says so.
    if backend::engine_in(directory)?.is_some() || purged_index(&survivor) > 0 {
        let owner = backend::Identity {
            cluster_id: report.cluster_id,
            member_id: report.member_id,
        };
        let backend = open(&survivor, owner)?;
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.map_err(OfflineError::io("start a runtime for", directory))?;
        runtime.block_on(backend.defragment())?;
        backend.close()?;
    }
    check_anchors(directory).map_err(OfflineError::io("defragment", directory))?;
    Ok((before_bytes, disk_bytes(directory)))
}

/// Only the member may rotate, because this key file could be a copy that it never gets.
fn check_key(survivor: &Survivor, file: Option<&KeyFile>) -> Result<(), OfflineError> {
    let keyring = Keyring::open(&survivor.member_directory, file)?;
    match keyring.zip(file) {
        Some((keyring, file)) if keyring.key_id() != file.id() => {
            Err(OfflineError::Flags(format!(
                "the member has not taken up the key {} yet, so its data would stay under an old \
                 key; start it once with this key file, or give the file from before the rotation",
                file.id()
            )))
        }
        _ => Ok(()),
    }
}

fn open(survivor: &Survivor, owner: backend::Identity) -> Result<Backend, OfflineError> {
    let directory = &survivor.backend_directory;
    let engine = backend::engine_in(directory)?.unwrap_or_default();
    let mut config = backend::Config::new(directory, engine, owner);
    // Finds damage before anything is rewritten.
    config.verifies_files = true;
    config.cipher.clone_from(&survivor.cipher);
    config.purged_index = purged_index(survivor);
    Ok(Backend::open(config, Arc::new(backend::Unlogged))?)
}

fn purged_index(survivor: &Survivor) -> u64 {
    (survivor.log.as_ref()).map_or(0, |log| log.first_index().saturating_sub(1))
}
