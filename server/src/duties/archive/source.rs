//! The leader records the timeline from which its cluster has its data (`quoin_archive::Source`).
//!
//! The cluster keeps that knowledge, so the leader writes it again whenever the record is missing:
//! after a change of the URL, a late mount, or damage.

use quoin_archive::{Owner, Parent, Source, Timeline};
use quoin_store::etcd_file::Provenance;
use quoin_store::mvcc::change_set::Position;

use super::{error::Error, worker::Worker};

/// Does nothing if `timeline` has a parent, or if the cluster knows none. Blocks.
pub(super) fn record(worker: &Worker, timeline: &Timeline, owner: &Owner) -> Result<(), Error> {
    let member = &worker.member;
    let (made_from, moving) = (
        Provenance::source_of(&member.backend.read()),
        member.moving.mark(),
    );
    let was_standby = moving.cuts_count > 0 && !moving.is_of_etcd();
    if made_from.is_none() && !was_standby
        || timeline.source()?.is_some()
        || timeline.parent()?.is_some()
    {
        return Ok(());
    }
    let source = match made_from {
        Some(made_from) => Some(Source {
            parent: Parent::up_to(&made_from.timeline, made_from.position),
            is_complete: made_from.is_complete,
        }),
        None => followed(worker, owner, moving.source.cluster_id, moving.cut_revision)?,
    };
    Ok(source.map_or(Ok(()), |it| timeline.write_source(&it))?)
}

/// The last owner in which the cluster `cluster_id` can have reached `revision`. Blocks.
fn followed(
    worker: &Worker,
    owner: &Owner,
    cluster_id: u64,
    revision: i64,
) -> Result<Option<Source>, Error> {
    for id in owner.line.iter().rev() {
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
