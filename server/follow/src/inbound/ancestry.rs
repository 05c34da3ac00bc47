//! Makes sure that a Quoin source continues the history which its standby has copied.
//!
//! `--force-new-cluster` and an old volume keep the source's ids, and reuse its revisions. So the
//! standby notes the source's epoch before it commits changes, and names that epoch when it
//! connects. Where the source cannot confirm it, the hashes decide.

use std::{convert::Infallible, time::Duration};

use quoin_proto::etcdserverpb::AuthStatusResponse;
use quoin_proto::quoinapipb::{
    AncestryRequest, AncestryResponse, HistoryPoint, MovePhase, Relation,
};
use quoin_state::cluster::{ArchiveMark, Feature};
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::mvcc::lineage::EpochId;
use tokio::time::{Instant, sleep_until};

use crate::error::{Error, Result};
use crate::hashes::{self, Hashes};
use crate::member::{Concern, Local};
use crate::notes::Note;
use crate::source::{Connection, Spool, path};
use crate::{users::AUTH_TABLES, writer};

/// Comparisons are at least this far apart, and take at most a hundredth of the time.
const AUDIT_PAUSE_MIN: Duration = Duration::from_secs(300);
const AUDIT_PAUSE_FACTOR: u32 = 100;

/// Elections that a standby remembers; its source uploads far more often than it has so many.
const EARLIER_EPOCHS_MAX: usize = 8;

/// Commits what `spool` knows of the source. This must precede the changes that it has returned.
pub(super) async fn note(local: &Local, spool: &Spool) -> Result<()> {
    if local.mark().is_of_etcd() {
        return Ok(());
    }
    let text = |EpochId { term, nonce }| format!("{term}.{nonce}");
    let epoch = spool.epoch.map(text).unwrap_or_default();
    let before = Note::SourceEpoch.read(local);
    // The source may be lost before its archive knows the new epoch.
    if !before.is_empty() && before != epoch && !spool.timeline.is_empty() {
        let point = format!("{before}.{}", local.revision());
        let earlier = Note::EarlierEpochs.read(local);
        let points = [point.as_str()]
            .into_iter()
            .chain(earlier.split_whitespace());
        let points = Vec::from_iter(points.take(EARLIER_EPOCHS_MAX)).join(" ");
        Note::EarlierEpochs.write(local, &points).await?;
    }
    Note::SourceEpoch.write(local, &epoch).await?;
    writer::note(local, spool).await?;
    Note::SourceTimeline.write(local, &spool.timeline).await
}

/// Notes the timeline that a source has begun since it diverged. A restore may take either one.
pub(super) async fn note_fork(local: &Local, source: &Connection) -> Result<()> {
    let present = ask(source, None).await?.timeline;
    let known = [Note::SourceTimeline, Note::SourceFork].map(|it| it.read(local));
    if present.is_empty() || known.contains(&present) {
        return Ok(());
    }
    Note::SourceFork.write(local, &present).await?;
    tracing::info!(
        timeline = present,
        "the source has begun another timeline in its archive"
    );
    Ok(())
}

/// Commits where the last of `changes` that alters a user or role stands in the source's history.
pub(super) async fn note_users(local: &Local, spool: &Spool, changes: &[Change]) -> Result<()> {
    // Each feed begins with whole tables.
    let alters_users = |it: &&Change| match &it.effect {
        Some(Effect::Row(row)) => row.table().is_some_and(|table| {
            AUTH_TABLES.contains(&table) && local.backend.read().row(table, &row.key) != row.value
        }),
        _ => false,
    };
    let (Some(epoch), Some(change)) = (spool.epoch, changes.iter().rfind(alters_users)) else {
        return Ok(());
    };
    let Position { revision, index } = change.position;
    let text = format!("{}.{}.{revision} {index}", epoch.term, epoch.nonce);
    Note::UsersPoint.write(local, &text).await
}

/// A change of users makes no revision, and enabling authentication not even an auth revision.
async fn has_lost_users(local: &Local, source: &Connection) -> Result<bool> {
    let theirs: AuthStatusResponse = source.call(path::AUTH_STATUS, &()).await?;
    let own = (local.auth.revision(), local.auth.is_enforced());
    let noted = Note::UsersPoint
        .read(local)
        .split_once(' ')
        .and_then(|(point, index)| {
            Some(HistoryPoint {
                index: index.parse().ok()?,
                ..quoin_proto::parse_point(point)?
            })
        });
    Ok((theirs.auth_revision.max(1), theirs.enabled) < own
        || noted.is_some() && ask(source, noted).await?.relation() == Relation::Foreign)
}

/// Fails with `Diverged` if `source` lacks a revision that this cluster has. Returns whether it
/// is proven to have them all.
pub(super) async fn check(local: &Local, source: &Connection) -> Result<bool> {
    let revision = local.revision();
    if revision == 1 && local.phase() != MovePhase::Following {
        return Ok(true);
    }
    let relation = ask(source, noted_point(local, revision)).await?.relation();
    if has_lost_users(local, source).await? {
        return Err(Error::Diverged(
            "it has lost changes of users or roles".to_owned(),
        ));
    }
    if revision == 1 || relation == Relation::Ancestor {
        return Ok(true);
    }
    let compared = match local.phase() {
        MovePhase::Seeding => Err(Error::Compacted(revision)),
        _ => hashes::compare(local, source, revision, &[]).await,
    };
    match compared {
        Ok(Some(hashes)) => require_equal(hashes, source).map(|()| true),
        Err(error) if !error.is_compacted() => Err(error),
        _ if relation == Relation::Foreign => Err(Error::Diverged(format!(
            "it has lost writes up to revision {revision}, as after --force-new-cluster or on an \
             old volume"
        ))),
        // The source has compacted at this revision, or beyond it. In the second case a snapshot
        // follows, and `superseded` compares the keys that it still has.
        Ok(None) | Err(_) => Ok(false),
    }
}

/// Compares hashes at intervals, until they differ. Unless [`check`] has `proven` the ancestry, the
/// first comparison comes as soon as this cluster has caught up.
pub(super) async fn audit(local: &Local, source: &Connection, proven: bool) -> Result<Infallible> {
    let mut due = match proven {
        true => *local
            .audit_due
            .lock()
            .get_or_insert(Instant::now() + AUDIT_PAUSE_MIN),
        false => Instant::now(),
    };
    loop {
        sleep_until(due).await;
        local.reached(source.revision().await?).await;
        let began = Instant::now();
        let failure = match hashes::compare(local, source, 0, &[]).await {
            Ok(Some(hashes)) => require_equal(hashes, source).map(|()| None)?,
            Ok(None) => Some(Error::NotCompared),
            Err(error) => Some(error),
        };
        let text = |error| format!("the last comparison of hashes did not finish: {error}");
        local.set_concern(Concern::Audit, failure.map(text));
        due = Instant::now() + AUDIT_PAUSE_MIN.max(began.elapsed() * AUDIT_PAUSE_FACTOR);
        *local.audit_due.lock() = Some(due);
    }
}

/// Whether `cluster` was restored from the archive of this cluster's source. After a take-over,
/// that restores this cluster's own timeline.
pub(crate) async fn is_restored_source(local: &Local, cluster: &Connection) -> Result<bool> {
    let own = ArchiveMark::read(&local.backend.read(), local.cluster_id).timeline;
    let known = [
        Note::SourceTimeline.read(local),
        Note::SourceFork.read(local),
        own,
    ];
    let theirs = ask(cluster, None).await?.source_timelines;
    Ok(known.iter().any(|it| !it.is_empty() && theirs.contains(it)))
}

/// Whether `cluster` was restored from this cluster's own timeline.
pub(crate) async fn is_own_successor(local: &Local, cluster: &Connection) -> Result<bool> {
    let own = ArchiveMark::read(&local.backend.read(), local.cluster_id).timeline;
    Ok(ask(cluster, None).await?.source_timelines.contains(&own))
}

/// The member answers after a read barrier.
async fn ask(source: &Connection, point: Option<HistoryPoint>) -> Result<AncestryResponse> {
    match source
        .call(path::ANCESTRY, &AncestryRequest { point })
        .await
    {
        Err(error) if error.code() == Some(tonic::Code::Unimplemented) => Ok(Default::default()),
        answer => answer,
    }
}

fn noted_point(local: &Local, revision: i64) -> Option<HistoryPoint> {
    // An older release copies revisions of later epochs without noting those.
    local.require(Feature::MoveParts).ok()?;
    quoin_proto::parse_point(&format!("{}.{revision}", Note::SourceEpoch.read(local)))
}

fn require_equal(hashes: Hashes, source: &Connection) -> Result<()> {
    match hashes.own == hashes.theirs {
        true => Ok(()),
        false => Err(Error::Diverged(format!(
            "HashKV at revision {} is {} here and {} at {}",
            hashes.revision, hashes.own, hashes.theirs, source.endpoint
        ))),
    }
}
