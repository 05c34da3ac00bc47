//! The leader records how far its cluster has followed a source, and contests the archive's owner
//! whenever a move has opened the cluster for writes.
//!
//! Without the contest, the source's signs of life would make an opened standby a copy, although
//! it has the newer writes. A drill contests too: nothing in its data tells it from a failover.

use std::sync::Arc;

use quoin_archive::{Followed, Parent, Timeline};
use quoin_base::config::member_id;
use quoin_proto::quoinapipb::MovePhase;
use quoin_raft::Member;
use quoin_state::moving::MoveMark;
use quoin_store::etcd_file::Provenance;

use super::{error::Error, ownership, worker::Worker};

/// Comes before each upload, because the cluster may be lost right after it.
pub(super) async fn note(worker: &Worker, timeline: &Timeline) -> Result<(), Error> {
    let moving = worker.member.moving.mark();
    let (Some(followed), timeline) = (followed(&moving), timeline.clone()) else {
        return Ok(());
    };
    let (has_opened, is_superseded) = (moving.takes_writes(), is_superseded(&moving));
    worker
        .run(move |worker| {
            let is_recorded = timeline.followed()? == Some(followed);
            if is_superseded && !(is_recorded && timeline.is_superseded()?) {
                timeline.write_superseded(followed.epoch)?;
            }
            if is_recorded {
                return Ok(());
            }
            let _turn = worker.owner_turn.lock();
            // An operator may have ruled on an opening that a forced or recovered cluster inherits.
            if has_opened && !is_inherited(&worker, &timeline, followed)? {
                // Before the record, so that a leader that dies in between contests again.
                contest(&worker, timeline.id())?;
            }
            Ok(timeline.write_followed(followed)?)
        })
        .await
}

/// Once these hosts are lost, a standby or a restore on other hosts may take the archive over. This
/// record keeps them from restoring that owner's timeline beside it when they return.
pub(super) async fn note_site(worker: &Worker, timeline: &Timeline) -> Result<(), Error> {
    let (sites, timeline) = (own_sites(worker), timeline.clone());
    let moving = worker.member.moving.mark();
    // A standby that has never opened leaves no writes behind.
    let has_opened = !moving.follows() || moving.was_standby() || !moving.standbys.is_empty();
    let note = move |_| {
        let recorded = timeline.sites()?;
        for &site in sites.iter().filter(|it| !recorded.contains(it)) {
            if has_opened || timeline.last_of_site(site)?.is_some() {
                timeline.write_site(site)?;
            }
        }
        for &site in recorded.iter().filter(|it| !sites.contains(it)) {
            timeline.leave_site(site)?;
        }
        Ok(())
    };
    worker.run(note).await
}

/// The sites of the member list. `--initial-cluster` may still name hosts that were replaced.
fn own_sites(worker: &Worker) -> Vec<u64> {
    let (archive, member) = (&worker.archive, &worker.member);
    let site = |urls: &[String]| member_id(urls, &archive.token, None);
    let flagged = site(&archive.peer_urls);
    let site_of = |it: &Member| match site(&it.peer_urls) {
        listed if it.id != member.member_id || listed == flagged => Some(listed),
        // The volume was moved, or one of the two URLs is outdated. A managed member restores by
        // its flags. Those of an unmanaged one may be left over from a host that it has replaced.
        _ => archive.is_managed.then_some(flagged),
    };
    member
        .node
        .membership()
        .iter()
        .filter_map(site_of)
        .collect()
}

/// The timeline which records that this cluster had left its writes to a standby, if it takes them
/// all the same. Its volumes are then from before that, so it may have forked from that timeline.
pub(super) async fn revived(worker: &Worker, timeline: &Timeline) -> Result<Option<String>, Error> {
    let (moving, timeline) = (worker.member.moving.mark(), timeline.clone());
    let parent: Option<Parent> = worker.member.note(timeline.id());
    let storage = Arc::clone(&worker.archive.target.storage);
    let (parent, epoch) = (
        parent.map(|it| Timeline::new(storage, &it.timeline)),
        moving.epoch,
    );
    let found = worker.run(move |_| {
        if timeline.superseded_in()? >= Some(epoch) {
            return Ok(Some(timeline));
        }
        // The parent's folder may be in cold storage.
        Ok(parent.filter(|it| it.superseded_in().is_ok_and(|it| it >= Some(epoch))))
    });
    let found = found.await?.map(|it| it.id().to_owned());
    Ok(found.filter(|_| moving.takes_writes() && worker.member.moving.mark().epoch == epoch))
}

/// Whether a standby of this cluster takes the writes, or may do so at any moment.
fn is_superseded(moving: &MoveMark) -> bool {
    let mut standbys = moving.standbys.iter();
    matches!(moving.phase(), MovePhase::Fenced | MovePhase::Deposed)
        || moving.follows() && standbys.any(|it| it.instance == moving.source.instance)
}

/// `None` if no move has ever closed the cluster.
fn followed(moving: &MoveMark) -> Option<Followed> {
    let until = match (moving.follows(), moving.cuts_count) {
        (true, _) => Some(i64::MAX),
        (false, 0) => None,
        // A promoted standby may have stood at that revision while its source went on.
        (false, _) => Some(moving.cut_revision + i64::from(moving.is_promoted)),
    };
    // A source is open in its first epoch, until it is fenced or deposed.
    let epoch = moving.epoch;
    (until.is_some() || epoch > 1).then_some(Followed { until, epoch })
}

/// Whether the timeline from which this cluster has its data directories had the same opening. A
/// volume from before that opening has had one of its own. Blocks.
fn is_inherited(worker: &Worker, timeline: &Timeline, own: Followed) -> Result<bool, Error> {
    let is_recovered = Provenance::source_of(&worker.member.backend.read()).is_some();
    let parent = match timeline.parent()? {
        None if is_recovered => timeline.source()?.map(|it| it.parent),
        parent => parent,
    };
    let Some(parent) = parent.filter(|it| Some(it.revision) >= own.until) else {
        return Ok(false);
    };
    let storage = Arc::clone(&worker.archive.target.storage);
    Ok(Timeline::new(storage, &parent.timeline).followed()? == Some(own))
}

/// Blocks.
fn contest(worker: &Worker, id: &str) -> Result<(), Error> {
    let storage = &worker.archive.target.storage;
    let (recorded, mut owner) = ownership::read(storage)?;
    let is_guest = owner.timeline().is_some_and(|it| it != id) && owner.heir_timeline() != Some(id);
    if is_guest && owner.contested_by.is_none() {
        owner.contested_by = Some(id.to_owned());
        ownership::replace(&**storage, recorded.as_ref(), &owner)?;
    }
    Ok(())
}
