//! Downloads the source's snapshot into a file that has no name once it is open.

use std::io::{BufWriter, Write};
use std::os::unix::fs::DirBuilderExt;
use std::{fs, ops::ControlFlow, sync::Arc, time::Duration};

use futures_util::StreamExt;
use prost::Message;
use quoin_base::blocking;
use quoin_failpoint::failpoint;
use quoin_proto::etcdserverpb::SnapshotResponse;
use quoin_state::moving::Rows;
use quoin_store::backend::{Backend, Table};
use quoin_store::encryption::{BackupWriter, KeyFile};
use quoin_store::etcd_file::{EtcdFile, Image};
use quoin_store::mvcc::{change_set::Change, record};
use tempfile::NamedTempFile;
use tokio::time::Instant;

use crate::error::{Error, Result, within};
use crate::member::{Local, step};
use crate::source::{Connection, path};
use crate::users;

/// A Quoin reads its whole state once before the first message.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Messages of 32 KiB in one write.
const MESSAGES_PER_WRITE: usize = 64;

pub(super) struct Snapshot {
    pub(super) file: EtcdFile,
    pub(super) image: Image,
    /// The source took it after this time.
    pub(super) asked: Instant,
    bytes: u64,
    /// See [`crate::Source::reserve_bytes`].
    reserve_bytes: u64,
}

impl Snapshot {
    /// Waits first for as long as the unused downloads before it took, so that a lasting failure
    /// costs the source less and less.
    pub(super) async fn download(local: &Local, source: &Connection) -> Result<Arc<Self>> {
        let wasted = *local.wasted_downloads.lock();
        tokio::time::sleep(wasted.min(BACKOFF_MAX)).await;
        step(|| {
            failpoint!("move-before-snapshot");
        })
        .await;
        let began = Instant::now();
        let snapshot = Box::pin(Self::receive(local, source)).await;
        *local.wasted_downloads.lock() = wasted + began.elapsed();
        snapshot
    }

    pub(super) fn reset_backoff(local: &Local) {
        *local.wasted_downloads.lock() = Duration::ZERO;
    }

    async fn receive(local: &Local, source: &Connection) -> Result<Arc<Self>> {
        let activity = local.begin("downloading a snapshot");
        let settings = &local.link()?.source;
        let (folder, key_file) = (settings.scratch.clone(), settings.key_file.clone());
        let (backend, reserve_bytes) = (local.backend.clone(), settings.reserve_bytes);
        let create = move || {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder)?;
            let key = key_file.as_deref().map(KeyFile::read).transpose()?;
            let (file, path) = NamedTempFile::new_in(&folder)?.into_parts();
            let room_bytes = backend
                .available_bytes()
                .unwrap_or(u64::MAX)
                .saturating_sub(reserve_bytes);
            Ok::<_, Error>((
                BackupWriter::new(BufWriter::new(file), key.as_ref())?,
                path,
                key,
                room_bytes,
            ))
        };
        let (mut out, path, key, room_bytes) = blocking::spawn(create).await??;
        let asked = Instant::now();
        let replies = source
            .stream(path::SNAPSHOT, &(), FIRST_MESSAGE_TIMEOUT)
            .await?;
        let (mut replies, mut bytes, mut total_bytes) =
            (replies.ready_chunks(MESSAGES_PER_WRITE), 0, 0);
        while let Some(messages) = within(STALL_TIMEOUT, "the snapshot", replies.next()).await? {
            let mut blobs = Vec::new();
            for message in messages {
                let piece =
                    SnapshotResponse::decode(message.map_err(|status| source.failed(status))?)?;
                bytes += piece.blob.len() as u64;
                total_bytes = piece.remaining_bytes.saturating_add(bytes);
                blobs.push(piece.blob);
            }
            if total_bytes > room_bytes {
                return Err(Error::NoRoom {
                    total_bytes,
                    room_bytes,
                    reserve_bytes,
                });
            }
            activity.set(format!(
                "downloading a snapshot: {} of {} MiB",
                bytes >> 20,
                total_bytes >> 20
            ));
            let write = move || {
                blobs
                    .iter()
                    .try_for_each(|blob| out.write_all(blob))
                    .map(|()| out)
            };
            out = blocking::spawn(write).await??;
        }
        activity.set("checking the snapshot".to_owned());
        blocking::spawn(move || {
            out.into_inner()?.flush()?;
            let file = EtcdFile::open_with(&path, key.as_ref())?;
            drop(path);
            file.verify_hash()?;
            Ok(Arc::new(Self {
                image: Image::read(&file)?,
                file,
                asked,
                bytes,
                reserve_bytes,
            }))
        })
        .await?
    }

    /// Fails if the volume cannot take `tombstones`, and the records after the store's revision.
    /// Blocks.
    pub(super) fn check_room(&self, backend: &Backend, tombstones: &[Change]) -> Result<()> {
        let deleted_bytes: u64 = tombstones.iter().map(|it| it.encoded_len() as u64).sum();
        let free_bytes = backend.available_bytes().unwrap_or(u64::MAX);
        // The files hold each key twice, and so would its tombstone. The snapshot's own space,
        // which is free afterwards, covers one of those two.
        let needed = |bytes: u64, key_bytes: u64| {
            let log_bytes = (bytes + deleted_bytes).min(self.reserve_bytes);
            let file_bytes = bytes + key_bytes + 2 * deleted_bytes;
            file_bytes + key_bytes + log_bytes + backend.checkpoint_room_bytes(file_bytes)
        };
        if needed(self.bytes, self.bytes) <= free_bytes {
            return Ok(());
        }
        let (after, mut bytes, mut key_bytes) = (backend.read().revision(), 0, 0);
        let _ = self.file.for_each_record(&mut |revision, encoded| {
            if revision.main > after {
                bytes += encoded.len() as u64;
                key_bytes += record::key_of(encoded).len() as u64;
            }
            ControlFlow::Continue(())
        })?;
        let needed_bytes = needed(bytes, key_bytes);
        (needed_bytes <= free_bytes)
            .then_some(())
            .ok_or(Error::NoRoomToLoad(needed_bytes + self.bytes))
    }

    /// See [`EtcdFile::bumps`].
    pub(super) async fn bumps(self: &Arc<Self>) -> Result<Vec<i64>> {
        let shared = Arc::clone(self);
        Ok(blocking::spawn(move || shared.file.bumps()).await??)
    }

    /// The rows to commit before the keys, which are then never here without their permissions.
    pub(super) fn ahead_of_keys(&self, local: &Local) -> Rows {
        Rows {
            rows: users::ahead_of_keys(&local.backend.read(), &self.image.rows),
            compact_revision: None,
        }
    }

    /// The rows that make this cluster's `tables` equal to the snapshot's.
    pub(super) fn differences(&self, local: &Local, tables: &[Table]) -> Rows {
        Rows {
            rows: users::differences(&local.backend.read(), tables, &self.image.rows),
            compact_revision: None,
        }
    }
}

/// The revisions to which restores have bumped `etcd`. Only a snapshot shows them.
pub(crate) async fn bumps_of(local: &Local, etcd: &Connection) -> Result<Vec<i64>> {
    let snapshot = Snapshot::download(local, etcd).await?;
    Snapshot::reset_backoff(local);
    snapshot.bumps().await
}
