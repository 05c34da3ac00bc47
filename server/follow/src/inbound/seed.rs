//! Brings the store up to a snapshot of the source, through the log.

use std::{ops::ControlFlow, sync::Arc};

use prost::Message;
use quoin_base::blocking;
use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::MovePhase;
use quoin_state::moving::{Batch, MoveStep, Seeding, SourceId};
use quoin_store::backend::Table;
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use tokio::sync::mpsc::{self, error::TrySendError};

use super::batches::{commit_changes, commit_rows, commit_seed};
use super::snapshot::Snapshot;
use super::{ancestry, polls, restored_etcd, superseded};
use crate::error::{Error, Result};
use crate::member::{Activity, step};
use crate::source::{Connection, Spool, fence::Fence};
use crate::{notes::Note, session::Session};

/// Records that the reading thread hands over at once.
const CHUNK_BYTES: usize = 4 << 20;

/// Passes through `Seeding`, unless the cluster follows and the snapshot has every missing
/// revision. Once it has changed the store, it no longer needs the source.
pub(super) async fn load(
    session: &Session,
    source: &Arc<Connection>,
    id: SourceId,
    spool: &mut Spool,
) -> Result<()> {
    if session.mark().phase() == MovePhase::None {
        session.check_releases()?;
    }
    let snapshot = Snapshot::download(session, source).await?;
    if source.is_etcd() {
        restored_etcd::check_bumps(session, &snapshot).await?;
    } else {
        // The source may have had an election between the start of the feed and the snapshot.
        let spool_bytes = session.link()?.source.spool_bytes;
        spool.epoch = Spool::open(source, None, spool_bytes).await?.epoch;
    }
    let _intake = session.intake.lock().await;
    let (after, image) = (session.revision(), &snapshot.image);
    if image.revision < after {
        return Err(Error::Diverged(format!(
            "its snapshot ends at revision {}",
            image.revision
        )));
    }
    let activity = session.begin("loading the snapshot");
    let (view, shared) = (session.store.read(), Arc::clone(&snapshot));
    let backend = session.backend.clone();
    let prepare = move || {
        let tombstones = superseded::tombstones(&view, &shared)?;
        shared
            .check_room(&backend, &tombstones)
            .map(|()| tombstones)
    };
    let tombstones = blocking::spawn(prepare).await??;
    let is_seed = session.phase() == MovePhase::Seeding || image.compact_revision > Some(after);
    if is_seed && session.mark().phase() != MovePhase::Seeding {
        if session.phase() == MovePhase::Following {
            if source.is_etcd() {
                let (_, others) = Fence::of(&session.mark()).sort_alarms(source).await?;
                polls::note_missed_cut(session, &others).await?;
            }
            Note::WholeCopy.write(session, &after.to_string()).await?;
        }
        let instance = rand::random_range(1..=u64::MAX);
        session
            .commit(MoveStep::Begin(Seeding {
                instance,
                source: id,
            }))
            .await?;
    }
    ancestry::note(session, spool).await?;
    commit_rows(session, snapshot.ahead_of_keys(session)).await?;
    commit_records(session, &snapshot, tombstones, &activity).await?;
    let mut rows = snapshot.differences(session, &[Table::Lease]);
    if source.is_etcd() {
        // A member before 0.12.7 may have committed a grant since, so only a poll removes leases.
        rows.rows.retain(|row| row.value.is_some());
    }
    rows.compact_revision = image.compact_revision;
    commit_rows(session, rows).await?;
    session.note_users_current(snapshot.asked);
    if is_seed {
        step(|| {
            failpoint!("move-before-seeded");
        })
        .await;
        session.commit(MoveStep::Seeded(())).await?;
    }
    Snapshot::reset_backoff(session);
    Ok(())
}

async fn commit_records(
    session: &Session,
    snapshot: &Arc<Snapshot>,
    tombstones: Vec<Change>,
    activity: &Activity<'_>,
) -> Result<()> {
    let (after, image) = (session.revision(), &snapshot.image);
    let is_seed = session.phase() == MovePhase::Seeding;
    let ((sender, mut chunks), shared) = (mpsc::channel(2), Arc::clone(snapshot));
    let reader = blocking::spawn(move || read(&shared, after, tombstones, &sender));
    while let Some(mut chunk) = chunks.recv().await {
        if is_seed {
            commit_seed(session, &chunk).await?;
        } else {
            chunk
                .iter_mut()
                .for_each(|change| change.position.index = 0);
            commit_changes(session, chunk).await?;
        }
        activity.set(format!(
            "loading the snapshot: revision {} of {}, {} keys",
            session.revision(),
            image.revision,
            session.store.keys_count()
        ));
    }
    reader.await??;
    if is_seed {
        // Compaction may have left the last revisions without a record.
        session
            .commit(MoveStep::Seed(Batch {
                after: session.revision(),
                through: image.revision,
                changes: Vec::new(),
            }))
            .await?;
        // Only from here on may the old copy lose its leases and its history.
        let whole = image.revision.to_string();
        Note::WholeCopy.write(session, &whole).await?;
    }
    Ok(())
}

/// Sends the records after a revision, merged with `tombstones`, in chunks of whole revisions.
fn read(
    snapshot: &Snapshot,
    after: i64,
    tombstones: Vec<Change>,
    chunks: &mpsc::Sender<Vec<Change>>,
) -> Result<()> {
    let send = |chunk| match chunks.try_send(chunk) {
        // A simulation has no thread that could block, and never fills the channel.
        Err(TrySendError::Full(chunk)) => drop(chunks.blocking_send(chunk)),
        Ok(()) | Err(TrySendError::Closed(_)) => {}
    };
    let mut tombstones = tombstones.into_iter().peekable();
    let (mut chunk, mut bytes, mut last) = (Vec::new(), 0, after);
    let _ = snapshot.file.for_each_record(&mut |revision, encoded| {
        if revision.main > last {
            chunk.extend(std::iter::from_fn(|| {
                tombstones.next_if(|it| it.position.revision < revision.main)
            }));
            if bytes >= CHUNK_BYTES {
                send(std::mem::take(&mut chunk));
                bytes = 0;
            }
            last = revision.main;
        }
        if revision.main > after {
            let position = Position {
                revision: revision.main,
                index: revision.sub.unsigned_abs(),
            };
            let change = Change::new(position, Effect::Record(encoded.clone()));
            bytes += change.encoded_len();
            chunk.push(change);
        }
        if chunks.is_closed() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    chunk.extend(tombstones);
    send(chunk);
    Ok(())
}
