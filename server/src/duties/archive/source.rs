//! The leader records the timeline from which its cluster has its data.
//!
//! The cluster keeps that knowledge, so the leader writes it again whenever the record is missing:
//! after a change of the URL, a late mount, or damage.

use quoin_archive::{Owner, Parent, Source, Timeline};
use quoin_store::etcd_file::Provenance;
use quoin_store::mvcc::change_set::Position;

use super::{error::Error, worker::Worker};

/// Does nothing if `timeline` has a parent, or if the cluster knows none. Blocks.
pub(super) fn restore(worker: &Worker, timeline: &Timeline, owner: &Owner) -> Result<(), Error> {
    let member = &worker.member;
    let earlier: Option<Parent> = member.note(timeline.id());
    let made_from = Provenance::source_of(&member.backend.read());
    let moving = member.moving.mark();
    let was_standby = moving.cuts_count > 0 && !moving.is_of_etcd();
    if earlier.is_none() && made_from.is_none() && !was_standby
        || timeline.source()?.is_some()
        || timeline.parent()?.is_some()
    {
        return Ok(());
    }
    match (earlier, made_from) {
        (Some(parent), _) => Ok(timeline.write_parent(&parent)?),
        (None, Some(made_from)) => record(worker, timeline, &made_from),
        (None, None) => {
            // After a switch and back, a later owner has its data from this timeline.
            let before = owner.line.split(|id| id == timeline.id()).next();
            let (cluster_id, revision) = (moving.source.cluster_id, moving.cut_revision);
            let source = followed(worker, before.unwrap_or_default(), cluster_id, revision)?;
            Ok(source.map_or(Ok(()), |it| timeline.write_source(&it))?)
        }
    }
}

/// Records the nearest ancestor that this archive has, if any. The data may have passed through a
/// cluster with another URL. Blocks.
pub(super) fn record(
    worker: &Worker,
    timeline: &Timeline,
    made_from: &Provenance,
) -> Result<(), Error> {
    let listed = Timeline::all(&worker.archive.target.storage)?;
    let is_here = |it: &&Provenance| listed.iter().any(|other| other.id() == it.timeline);
    let Some(nearest) = made_from.line().find(is_here) else {
        return Ok(());
    };
    Ok(timeline.write_source(&Source {
        parent: Parent::up_to(&nearest.timeline, nearest.position),
        is_complete: nearest.is_complete,
    })?)
}

/// The last of `owners` in which the cluster `cluster_id` can have reached `revision`. Blocks.
fn followed(
    worker: &Worker,
    owners: &[String],
    cluster_id: u64,
    revision: i64,
) -> Result<Option<Source>, Error> {
    for id in owners.iter().rev() {
        let head = Timeline::new(worker.archive.target.storage.clone(), id).head()?;
        if head.is_some_and(|it| it.cluster_id == cluster_id && it.first_revision <= revision) {
            return Ok(Some(Source {
                parent: Parent::up_to(id, Position::of_revision(revision)),
                is_complete: false,
            }));
        }
    }
    Ok(None)
}
