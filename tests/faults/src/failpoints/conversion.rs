//! Scenes in which a start converts its data directory: from etcd's, or to an encrypted one.

use std::{fs, path::Path};

use quoin_tests::cluster::{Cluster, Options, files_under};

use super::{
    alone::{OwnCluster, has, put, start_struck},
    deed::Case,
    lab::Played,
};
use crate::{Error, Result};

/// Keys of the recorded etcd: one in its database, and one in its log alone.
const ETCD_KEYS: [&str; 2] = ["early1", "late5"];
/// Keys of the plain member: one in its checkpoint, and one in its log alone.
const PLAIN_KEYS: [&str; 2] = ["classified-checkpointed", "classified-logged"];

/// A member adopts a killed etcd whose log has a directory of its own.
pub(super) async fn adoption(own: &mut OwnCluster, case: &Case) -> Result<Played> {
    let cluster = own.prepare(Options::new(1))?;
    let data = cluster.member(0)?.data.clone();
    let log = data.with_extension("wal");
    let recorded =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../testdata/etcd_file/killed/member");
    copy_files(&recorded.join("snap"), &data.join("member/snap"))?;
    copy_files(&recorded.join("wal"), &log)?;
    let log_flag = format!("--wal-dir={}", log.display());
    cluster.set_flags(0, &["--adopt-etcd-data", &log_flag])?;
    let played = start_struck(cluster, case).await?;
    check_keys(cluster, ETCD_KEYS).await?;
    let kept = data.join("member.etcd");
    for (original, copy) in [("snap", "snap"), ("wal", "wal.copy")] {
        if contents(&recorded.join(original))? != contents(&kept.join(copy))? {
            return Err(Error::malformed(copy, "etcd's files were not kept whole"));
        }
    }
    Ok(played)
}

/// A member that was killed with plain data is started with a key.
pub(super) async fn encryption(own: &mut OwnCluster, case: &Case) -> Result<Played> {
    let cluster = own.start(Options::new(1)).await?;
    put(cluster, 0, PLAIN_KEYS[0]).await?;
    cluster.terminate(0).await?;
    cluster.start_member(0)?;
    cluster.wait_ready().await?;
    put(cluster, 0, PLAIN_KEYS[1]).await?;
    cluster.kill(0)?;
    let data = cluster.member(0)?.data.clone();
    let key = data.with_extension("key");
    let made = quoin_server::offline::create_key_file(&key);
    made.map_err(|error| Error::malformed("key file", error.to_string()))?;
    cluster.set_flags(0, &[&format!("--encryption-key-file={}", key.display())])?;
    let played = start_struck(cluster, case).await?;
    check_keys(cluster, PLAIN_KEYS).await?;
    cluster.kill(0)?;
    let is_plain = |bytes: &Vec<u8>| memchr::memmem::find(bytes, b"classified").is_some();
    match contents(&data)?.iter().any(is_plain) {
        true => Err(Error::malformed("conversion", "a file has plain text")),
        false => Ok(played),
    }
}

/// Checks that the member has `keys`, and takes a write.
async fn check_keys(cluster: &Cluster, keys: [&str; 2]) -> Result<()> {
    for key in keys {
        if !has(cluster, 0, key).await? {
            return Err(Error::malformed(key, "the conversion lost this key"));
        }
    }
    put(cluster, 0, "since").await
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).map_err(Error::io("directory for etcd's files"))?;
    for file in files_under(from) {
        let copy = to.join(file.file_name().unwrap_or_default());
        fs::copy(&file, copy).map_err(Error::io("etcd's files"))?;
    }
    Ok(())
}

fn contents(folder: &Path) -> Result<Vec<Vec<u8>>> {
    let mut files = files_under(folder);
    files.sort();
    let read = |file| fs::read(file).map_err(Error::io("a member's file"));
    files.iter().map(read).collect()
}
