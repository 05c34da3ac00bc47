//! Decides whether a timeline still has only this cluster's history, and begins another if not.

use std::sync::{Arc, atomic::Ordering};
use std::{collections::BTreeMap, ops::ControlFlow};

use quoin_archive::{Cause, Head, Kind, Object, Parent, Timeline};
use quoin_state::cluster::{ArchiveMark, ArchiveStep, Feature};
use quoin_store::mvcc::Feed;
use quoin_store::mvcc::change_set::Effect;
use xxhash_rust::xxh3::Xxh3Default;

use super::ownership::{self, Beginning};
use super::{archivist::ignores_epochs, chain::Survey, error::Error, worker::Worker};

/// Lists this cluster's timeline, after it has begun a new one if it must.
/// The caller has passed the read barrier.
pub(super) async fn survey(worker: &Worker) -> Result<(Timeline, Survey), Error> {
    let Worker {
        member, archive, ..
    } = worker;
    let open = |id: &str| Timeline::new(Arc::clone(&archive.target.storage), id);
    let (mark, revision) = (member.mark(), member.store.revision());
    let after_distrusted = |id: &str| {
        Beginning::Sequel(Parent {
            timeline: id.to_owned(),
            revision,
            index: None,
        })
    };
    let beginning = match (&*mark.timeline, &*mark.distrusted) {
        ("", "") => {
            worker.run(|worker| distrust_inherited(&worker)).await?;
            Beginning::First
        }
        ("", distrusted) => after_distrusted(distrusted),
        (id, _) => {
            let (timeline, archived) = (open(id), mark.archived);
            let (survey, is_distrusted) = worker
                .run(move |_| {
                    Ok((
                        Survey::take(&timeline, archived)?,
                        timeline.is_distrusted()?,
                    ))
                })
                .await?;
            // A deposed leader must apply its successor's entries before it judges their objects.
            member.gate.pass().await?;
            let timeline = open(id);
            match worker
                .run(move |worker| Ok((has_forked(&worker, &timeline, &survey)?, survey)))
                .await?
            {
                // The writer's quarantine would come too late to mark a timeline that has ended.
                (true, _) if has_writer_diverged(worker) => {
                    let timeline = open(id);
                    worker.run(move |_| Ok(timeline.distrust()?)).await?;
                    after_distrusted(id)
                }
                (true, _) => Beginning::Fork(Parent::up_to(id, archived.unwrap_or_default())),
                _ if is_distrusted && !member.alarms.is_tied() => after_distrusted(id),
                _ if archive.must_branch.load(Ordering::Relaxed) => {
                    // Not the store's revision, which a bump has moved past the parent's writes.
                    Beginning::Sequel(Parent::up_to(
                        id,
                        member.mark().intended.unwrap_or_default(),
                    ))
                }
                (false, survey) => return Ok((open(id), survey)),
            }
        }
    };
    let timeline = begin(worker, &mark.timeline, beginning).await?;
    Ok((timeline, Survey::default()))
}

/// Begins a timeline in place of `old`, which is empty if the cluster has none.
async fn begin(worker: &Worker, old: &str, beginning: Beginning) -> Result<Timeline, Error> {
    let Worker {
        member, archive, ..
    } = worker;
    let open = |id: &str| Timeline::new(Arc::clone(&archive.target.storage), id);
    if member.mark().timeline != old {
        return Err(Error::Ended);
    }
    // Only here: later an older member must not block the hold, so it meets a command and stops.
    member
        .require(Feature::Archive)
        .map_err(|members| Error::Outdated(members[0].id))?;
    let id = Timeline::new_id(archive.now());
    let timeline = open(&id);
    let parent = match &beginning {
        Beginning::First => None,
        Beginning::Sequel(parent) | Beginning::Fork(parent) => Some(parent.clone()),
    };
    worker.requests.lock().is_leaving = true;
    let begun = async {
        let announce = move |worker| ownership::announce(&worker, &timeline, &beginning);
        worker.run(announce).await?;
        let begin = ArchiveStep::Begin(id.clone());
        member.commit(worker.term, old, begin).await
    };
    let begun = begun.await;
    worker.requests.lock().is_leaving = false;
    begun?;
    worker.requests.lock().has_begun = true;
    archive.must_branch.store(false, Ordering::Relaxed);
    // Without this note the parent is still in the archive, but could not be written again.
    let _ = member.publish(&id, &parent).await;
    match old {
        "" => tracing::info!(timeline = id, "began a timeline in the archive"),
        old => tracing::warn!(
            timeline = id,
            old,
            "began a timeline in the archive, since this cluster's history has forked"
        ),
    }
    Ok(open(&id))
}

/// Marks a timeline whose cluster was lost before it could do so. The first timeline of this
/// cluster will replace the only record of it. Blocks.
fn distrust_inherited(worker: &Worker) -> Result<(), Error> {
    if let Some(id) = ArchiveMark::last_distrusted(&worker.member.backend.read()) {
        let timeline = Timeline::new(Arc::clone(&worker.archive.target.storage), &id);
        if !timeline.bases()?.is_empty() {
            timeline.distrust()?;
        }
    }
    Ok(())
}

/// Whether an earlier leader has made more revisions of the same log than this member did. A copy
/// of the cluster cannot cause that, since its intents are not in this log.
fn has_writer_diverged(worker: &Worker) -> bool {
    let member = &worker.member;
    let (mark, lineage) = (member.mark(), member.lineage().unwrap_or_default());
    let inherited = lineage.epochs().iter().rev().find_map(|it| it.end);
    let inherited = inherited.map_or_else(|| member.store.revision(), |end| end.revision);
    mark.intended.is_some_and(|it| it.revision > inherited)
        // Else the intent may be of this term, or of a later one.
        && mark.writers.first() != Some(&member.member_id)
        && member.leader.borrow().term == worker.term
}

/// Whether another history has written to the timeline. Blocks.
fn has_forked(worker: &Worker, timeline: &Timeline, survey: &Survey) -> Result<bool, Error> {
    let (member, mark) = (&worker.member, worker.member.mark());
    if survey.furthest() > mark.intended {
        return Ok(true);
    }
    if ignores_epochs() {
        return Ok(false);
    }
    if member.is_foreign(survey.head.as_ref().and_then(Head::point)) {
        return Ok(true);
    }
    // Many objects share an epoch, and the last of them vouches for the others.
    let ends = survey
        .objects()
        .filter_map(|it| Some((it.epoch?, it.point())));
    if BTreeMap::from_iter(ends)
        .into_values()
        .any(|end| member.is_foreign(end))
    {
        return Ok(true);
    }
    // Until an upgrade is finalized, only its content shows who wrote an unconfirmed segment.
    for object in survey.objects().filter(|it| it.epoch.is_none()) {
        if object.kind == Kind::Segment
            && Some(object.to) > mark.archived
            && differs(worker, timeline, object)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `segment` is readable, and has other records than this member's store. Blocks.
fn differs(worker: &Worker, timeline: &Timeline, segment: &Object) -> Result<bool, Error> {
    let (mut own, mut found) = (Xxh3Default::new(), Xxh3Default::new());
    let store = &worker.member.store;
    let hashed = Feed::open(store, &store.read(), segment.from).and_then(|feed| {
        feed.read(segment.from, &mut |change| {
            if change.position > segment.to {
                return ControlFlow::Break(());
            }
            if let Some(Effect::Record(record)) = &change.effect {
                own.update(record);
            }
            ControlFlow::Continue(())
        })
    });
    let read = worker.read_back(timeline, |read_back| {
        read_back.segment(segment, &mut |_, effect| {
            if let Effect::Record(record) = effect {
                found.update(&record);
            }
        })
    });
    match read {
        Err(error) if error.cause == Cause::Storage => Err(error.into()),
        read => Ok(hashed.is_ok() && read.is_ok() && own.digest128() != found.digest128()),
    }
}
