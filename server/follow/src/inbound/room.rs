//! Holds the source's puts back while the copy fills the leader's volume.
//!
//! Only the source's quota limits a copy. Members with equal volumes would fill them together, and
//! could then neither start nor be promoted. As for NOSPACE, other files on the volume are no
//! reason to stop, and the copy keeps room to delete all its keys.

use std::time::Duration;

use quoin_base::blocking;
use quoin_proto::etcdserverpb::StatusResponse;
use quoin_state::moving::Rows;
use quoin_store::mvcc::change_set::{Change, Effect};
use quoin_store::mvcc::record;
use tokio::time::{Instant, sleep};

use super::batches::commit_rows;
use crate::error::{Error, Result};
use crate::member::{Concern, TICK};
use crate::session::Session;
use crate::source::{Connection, path};

/// Other members have the leader's concerns only as a text, which begins so.
pub(crate) const PAUSED: &str = "replication is paused";
/// The backend gives the space of a compaction back in the background.
const RECLAIM_TIME: Duration = Duration::from_secs(10);

/// Ends the concern with the wait, which a promotion may cut short.
struct Waiting<'a>(&'a Session);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set_concern(Concern::FullVolume, None);
    }
}

pub(super) async fn is_lacking_for(session: &Session, changes: &[Change]) -> Result<bool> {
    let is_put =
        |it: &Change| matches!(&it.effect, Some(Effect::Record(it)) if !record::is_tombstone(it));
    Ok(changes.iter().any(is_put) && is_lacking(session).await?)
}

async fn is_lacking(session: &Session) -> Result<bool> {
    if !session.backend.fills_volume() {
        return Ok(false);
    }
    let backend = session.backend.clone();
    Ok(blocking::spawn(move || backend.is_nearly_full()).await?)
}

/// Returns once the volume has grown, or a compaction has freed some of it.
///
/// # Errors
/// [`Error::Compacted`] if only a snapshot can bring the deletions behind the waiting puts.
pub(super) async fn wait(session: &Session, source: &Connection) -> Result<()> {
    let text = format!(
        "{PAUSED}, because the copy fills the volume of member {:x}",
        session.member_id
    );
    session.set_concern(Concern::FullVolume, Some(text));
    let (_waiting, mut compacted_at) = (Waiting(session), Instant::now());
    while is_lacking(session).await? {
        let known = session.store.compact_revision();
        // The session's other calls report a source that fails.
        if let Ok(Some(revision)) = source.compact_revision_above(known).await {
            if known < session.revision() {
                compact(session, revision).await?;
                compacted_at = Instant::now();
            } else if compacted_at.elapsed() > RECLAIM_TIME && would_gain(session, source).await? {
                return Err(Error::Compacted(known));
            }
        }
        sleep(TICK).await;
    }
    Ok(())
}

/// Whether the source's snapshot is smaller than the copy, and fits beside it. A session that
/// waits for room to load one serves no client of etcd, because it does not poll the users.
async fn would_gain(session: &Session, source: &Connection) -> Result<bool> {
    let Ok(status) = source.call::<StatusResponse>(path::STATUS, &()).await else {
        return Ok(false);
    };
    let data_bytes = status.db_size_in_use.unsigned_abs();
    // etcd sends its file, with the free pages.
    let download_bytes = match source.is_etcd() {
        true => status.db_size.unsigned_abs(),
        false => data_bytes,
    };
    let reserve_bytes = session.link()?.source.reserve_bytes;
    let backend = session.backend.clone();
    let fits = move || {
        let loading_bytes = data_bytes + backend.checkpoint_room_bytes(data_bytes);
        let log_bytes = data_bytes.min(reserve_bytes);
        let needed_bytes = download_bytes + (loading_bytes + log_bytes).max(reserve_bytes);
        data_bytes < backend.sizes().in_use_bytes
            && (backend.available_bytes()).is_ok_and(|bytes| needed_bytes <= bytes)
    };
    Ok(blocking::spawn(fits).await?)
}

/// Lets a full copy drop the history that the source's snapshot lacks, before it downloads that.
pub(super) async fn make_for_snapshot(session: &Session, source: &Connection) -> Result<()> {
    if is_lacking(session).await?
        && let known = session.store.compact_revision()
        && let Some(revision) = source.compact_revision_above(known).await?
    {
        compact(session, revision).await?;
    }
    Ok(())
}

/// Takes a compaction of the source ahead of the changes that precede it.
async fn compact(session: &Session, revision: i64) -> Result<()> {
    let rows = Rows {
        rows: Vec::new(),
        compact_revision: Some(revision.min(session.revision())),
    };
    commit_rows(session, rows).await
}
