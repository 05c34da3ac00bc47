//! The leader records the timeline from which its cluster has its data.
//!
//! The cluster keeps that knowledge, so the leader writes it again whenever the record is missing:
//! after a change of the URL, a late mount, or damage.

use std::sync::Arc;

use quoin_archive::{Owner, Parent, Source, Storage, Timeline};
use quoin_base::wall_time::{ERROR_MAX, SKEW_MAX};
use quoin_offline::archive::{Catalog, REVISION_BUMP, Role};
use quoin_state::moving::MoveMark;
use quoin_store::etcd_file::Provenance;
use quoin_store::mvcc::change_set::Position;

use super::{error::Error, worker::Worker};

/// Does nothing if `timeline` has a parent, or if the cluster knows none. Blocks.
pub(super) fn restore(worker: &Worker, timeline: &Timeline, owner: &Owner) -> Result<(), Error> {
    let member = &worker.member;
    let earlier: Option<Parent> = member.note(timeline.id());
    let made_from = Provenance::source_of(&member.backend.read());
    let moving = member.moving.mark();
    if earlier.is_none() && made_from.is_none() && !moving.was_standby()
        || timeline.source()?.is_some()
        || timeline.parent()?.is_some()
    {
        return Ok(());
    }
    if let Some(parent) = earlier {
        return Ok(timeline.write_parent(&parent)?);
    }
    let storage = &worker.archive.target.storage;
    let source = match made_from {
        Some(made_from) => nearest(storage, &made_from)?,
        None => {
            // After a switch and back, a later owner has its data from this timeline.
            let before = owner.line.split(|id| id == timeline.id()).next();
            // A forced or restored cluster that never took over may have been the source too.
            let mut guests = Timeline::all(storage)?;
            guests.retain(|it| it.id() != timeline.id() && !owner.has_in_line(it.id()));
            followed(storage, before.unwrap_or_default(), &guests, &moving)?
        }
    };
    if let Some(source) = source {
        // An unreadable timeline must not keep the leader from its record.
        let all = Catalog::read_all(storage).unwrap_or_default();
        note_clock(worker, timeline, &all)?;
        timeline.write_source(&source)?;
    }
    Ok(())
}

/// The nearest ancestor that this archive has, if any. The data may have passed through a cluster
/// with another URL. Blocks.
pub(super) fn nearest(
    storage: &Arc<dyn Storage>,
    made_from: &Provenance,
) -> Result<Option<Source>, Error> {
    let listed = Timeline::all(storage)?;
    let is_here = |it: &&Provenance| listed.iter().any(|other| other.id() == it.timeline);
    Ok(made_from.line().find(is_here).map(|nearest| Source {
        parent: Parent::up_to(&nearest.timeline, nearest.position),
        is_complete: nearest.is_complete,
        is_presumed: false,
    }))
}

/// Records the latest stamp of the other timelines, if it proves a wrong clock: all were made
/// before now. The stamps of an unset clock count only if there are no others, because readers
/// ignore them. Blocks.
pub(super) fn note_clock(
    worker: &Worker,
    timeline: &Timeline,
    all: &[Catalog],
) -> Result<(), Error> {
    let now = worker.archive.now();
    let others = all
        .iter()
        .filter(|it| it.role != Role::Copy && it.id() != timeline.id());
    let times = others.flat_map(Catalog::dated).map(|it| it.time);
    let later = times.filter(|time| *time > now.saturating_add(SKEW_MAX));
    let latest = later.max_by_key(|time| (*time <= now.saturating_add(ERROR_MAX), *time));
    Ok(latest.map_or(Ok(()), |time| timeline.write_overtaken_time(time))?)
}

/// The last of `owners` that a standby can have followed. It knows only its source's cluster id,
/// which a restore or a forced start may keep. `guests` can only cast doubt, because a drill may
/// have that id too. Blocks.
fn followed(
    storage: &Arc<dyn Storage>,
    owners: &[String],
    guests: &[Timeline],
    moving: &MoveMark,
) -> Result<Option<Source>, Error> {
    let (revision, mut candidates) = (moving.cut_revision, Vec::new());
    let fitting_head = |id: &str| {
        let head = Timeline::new(Arc::clone(storage), id).head()?;
        let head = head.filter(|it| it.cluster_id == moving.source.cluster_id);
        Ok::<_, Error>(head.filter(|it| it.first_revision <= revision))
    };
    for id in owners {
        if let Some(head) = fitting_head(id)? {
            // The standby may be ahead of its source's uploads, but not by a restore's bump.
            let beyond = head.first_revision - REVISION_BUMP / 2;
            candidates.retain(|(_, end)| *end > beyond);
            candidates.push((id, head.end.map_or(head.first_revision, |it| it.revision)));
        }
    }
    let mut is_presumed = candidates.len() > 1;
    for guest in guests {
        // An abandoned standby has no writes of its own.
        let has_opened = || {
            Ok::<_, Error>(
                guest
                    .followed()?
                    .is_none_or(|it| it.until != Some(i64::MAX)),
            )
        };
        is_presumed |= fitting_head(guest.id())?.is_some() && has_opened()?;
    }
    Ok(candidates.last().map(|(id, _)| Source {
        parent: Parent::up_to(id, Position::of_revision(revision)),
        is_complete: false,
        is_presumed,
    }))
}
