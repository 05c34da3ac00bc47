//! The leader's session after a cut from a Quoin, or a promotion: the old source takes no writes.

use std::{convert::Infallible, time::Duration};

use quoin_proto::quoinapipb::{AnnounceRequest, AnnounceResponse, MovePhase, MoveStatusResponse};
use quoin_proto::reason::Reason;
use quoin_state::moving::MoveMark;
use tokio::time::sleep;

use crate::error::{Error, Result, SPLIT_ADVICE};
use crate::inbound::{is_own_successor, is_restored_source};
use crate::member::{Concern, Local, TICK};
use crate::source::{Connection, fence, path};
use crate::writer::{self, Writer};
use crate::{notes::Note, rival, session::Session};

/// The pause between two looks at a source that has given the writes up.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
const SETTLED: &str = "-";

/// What the cluster in the old source's place does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// It takes writes, or gets them from a third cluster.
    Open,
    Released,
    DeposedByAnother,
}

/// Runs until dropped. `on_release` is called whenever the source has given the writes up.
pub(crate) async fn run(session: &Session, on_release: impl Fn()) -> Infallible {
    loop {
        while let Err(error) = release(session).await {
            session.report(Some(&error));
            sleep(TICK).await;
        }
        session.report(None);
        on_release();
        // The source can return on an older or an empty volume.
        sleep(WATCH_PAUSE).await;
        while !may_be_open(session).await.unwrap_or(false) {
            sleep(WATCH_PAUSE).await;
        }
    }
}

/// Reports a standby in `--follow` that has gone on without this primary. One that has switched
/// over to a third cluster since its promotion no longer calls here. A restored cluster has
/// forgotten its role, and reports any primary or unfenced etcd there. Runs until dropped.
pub(crate) async fn watch_standby(local: &Local) -> Infallible {
    let is_primary =
        |mark: &MoveMark| mark.takes_writes() && !mark.is_of_etcd() || mark.awaits_switchover();
    loop {
        local
            .moving
            .wait_for(|mark| is_primary(mark) || mark.takes_writes())
            .await;
        sleep(WATCH_PAUSE).await;
        let (mark, mut is_split, mut seen) = (local.mark(), false, None);
        if let Ok(link) = local.link()
            && let Ok(other) = link.source_or_successor().await
            // The guard watches the etcd from which this cluster has come.
            && !(other.is_etcd() && mark.is_of_etcd())
        {
            match other.call(path::MOVE_STATUS, &()).await {
                Ok(status) if is_primary(&mark) => {
                    let is_open = match mark.has_standby(other.source.cluster_id) {
                        true => takes_writes(local, &status) || follows_twin(local, &status).await,
                        false => matches!(status.phase(), MovePhase::None | MovePhase::Open),
                    };
                    is_split = is_open && is_primary(&local.mark());
                    seen = Some(status);
                }
                Err(error) if error.code() == Some(tonic::Code::Unimplemented) => {
                    is_split = matches!(fence::is_raised(&other).await, Ok(false));
                }
                _ => {}
            }
        }
        rival::relay(local, seen.as_ref());
        let text = || {
            format!(
                "the cluster in --follow, or a cluster that it follows now, takes writes too; \
                 {SPLIT_ADVICE}"
            )
        };
        local.set_concern(Concern::Split, is_split.then(text));
    }
}

async fn release(session: &Session) -> Result<()> {
    // An earlier release has made this promotion.
    if is_failover(session) && !Note::Undeposed.is_set(session) {
        note_undeposed(session).await?;
    }
    if is_failover(session) && writer::promotion(session).is_none() {
        writer::name_promotion(session).await?;
        // After an upgrade, the old source may follow already, and needs time to learn the id.
        if is_settled(session) {
            sleep(WATCH_PAUSE).await;
        }
    }
    let mut is_heard = false;
    let announced = async {
        let source = session.link()?.shared().await?;
        is_heard = !is_drill(session) && announce(session, &source).await?;
        check_source(session, &source).await
    };
    let is_split = match announced.await {
        Ok(place) => place != Place::Released,
        Err(error) => {
            let Ok(cluster) = session.link()?.source_or_successor().await else {
                rival::relay(session, None);
                session.set_concern(Concern::Split, None);
                let is_gone = is_settled(session) && !session.link()?.is_answered().await;
                return is_gone
                    .then_some(())
                    .ok_or(Error::NotReleased(error.into()));
            };
            let is_replaced = error.status().and_then(Reason::of) == Some(Reason::Refounded)
                || cluster.source.cluster_id != session.mark().source.cluster_id;
            match check_source(session, &cluster).await {
                Ok(Place::Open) if is_replaced => {
                    warn_successor(session, &cluster).await;
                    !depose_restored(session, &cluster).await?
                }
                Ok(Place::Open) => true,
                // It is deposed, or was emptied to become a standby.
                Ok(_) if is_replaced => false,
                // It answers, so its refusal has the reason: another standby may have deposed it.
                Ok(_) if error.status().is_some() => return Err(error),
                _ => return Err(Error::NotReleased(error.into())),
            }
        }
    };
    if is_failover(session) && !is_split && (is_heard || follows_undeposed(session)) {
        note_settled(session).await?;
    } else if is_failover(session) && is_split && is_settled(session) {
        note_undeposed(session).await?;
    } else if is_failover(session) && is_split && is_heard && !was_settled(session) {
        // The promotion has had its chance, which a restore of the source would not remember.
        let list = format!("{SETTLED},{}", Note::Undeposed.read(session));
        Note::Undeposed.write(session, &list).await?;
    }
    (!is_split).then_some(()).ok_or(Error::NotDeposed)
}

/// Returns whether the source has taken the announcement.
async fn announce(session: &Session, source: &Connection) -> Result<bool> {
    let writer::Answer { writer, instance } = writer::ask(session, source).await;
    // A cluster that was rebuilt behind this one's standbys would take the call for a rival's.
    if writer == Writer::ThisCluster && instance != session.mark().source.instance {
        return Ok(false);
    }
    // A source that follows must record this too, or the promotion would depose it once it opens.
    session.announce(source).await?;
    if writer == Writer::Another {
        let _: AnnounceResponse = source.call(path::ANNOUNCE, &as_rival(session)).await?;
    }
    Ok(true)
}

/// An announcement that no release takes for that of a clone's original.
fn as_rival(session: &Session) -> AnnounceRequest {
    let own = session.announcement();
    AnnounceRequest {
        instance: writer::promotion(session).unwrap_or(own.instance),
        ..own
    }
}

/// Lets the cluster in the source's place report the split brain too.
async fn warn_successor(session: &Session, cluster: &Connection) {
    // No cluster has this instance, so each refuses the call, and none is deposed by it.
    let request = AnnounceRequest {
        source_instance: rand::random_range(1..=u64::MAX),
        ..as_rival(session)
    };
    if is_failover(session) {
        let _: Result<AnnounceResponse> = cluster.call(path::ANNOUNCE, &request).await;
    }
}

/// Deposes the cluster in the source's place, if it comes from the source's archive. Any other may
/// be unrelated, and is only reported.
async fn depose_restored(session: &Session, cluster: &Connection) -> Result<bool> {
    if is_drill(session) || !is_restored_source(session, cluster).await? {
        return Ok(false);
    }
    if may_have_replaced(session, cluster).await? {
        return Err(Error::Replaced(cluster.endpoint.clone()));
    }
    let greeted: AnnounceResponse = cluster.call(path::ANNOUNCE, &()).await?;
    let request = AnnounceRequest {
        source_instance: greeted.instance,
        ..session.announcement()
    };
    let reply: AnnounceResponse = cluster.call(path::ANNOUNCE, &request).await?;
    Ok(reply.phase() == MovePhase::Deposed)
}

/// Whether the restored `cluster` may be the operator's later choice, so that this one is a lost
/// primary which has returned. A promotion entitles a cluster to depose its source only once.
async fn may_have_replaced(local: &Local, cluster: &Connection) -> Result<bool> {
    let is_failing_over = local.mark().is_promoted && !was_settled(local);
    Ok(!is_failing_over || is_own_successor(local, cluster).await?)
}

async fn may_be_open(local: &Local) -> Result<bool> {
    let link = local.link()?;
    match link.source_or_successor().await {
        Ok(cluster) => Ok(check_source(local, &cluster).await? != Place::Released),
        Err(_) => {
            local.set_concern(Concern::Overtaken, None);
            local.set_concern(Concern::Split, None);
            rival::relay(local, None);
            Ok(is_failover(local) && link.is_answered().await)
        }
    }
}

/// Reports an old source that is ahead, or that follows a twin.
async fn check_source(local: &Local, source: &Connection) -> Result<Place> {
    let status = source.call(path::MOVE_STATUS, &()).await?;
    report_later_revisions(local, &status);
    let text = "the cluster in --follow has later revisions from a copy of this cluster or from a \
                former standby, which takes writes too; decide which keeps the clients, and stop \
                the other";
    let has_twin = follows_twin(local, &status).await;
    local.set_concern(Concern::Split, has_twin.then(|| text.to_owned()));
    rival::relay(local, Some(&status));
    let writer = match status.phase() {
        // A source that was just deposed notes its heir's promotion at this question.
        MovePhase::Following | MovePhase::Deposed => writer::ask(local, source).await.writer,
        _ => Writer::Unknown,
    };
    Ok(match (status.phase(), writer) {
        (MovePhase::Following, Writer::ThisCluster) => Place::Released,
        (MovePhase::Following, Writer::Another) => Place::Open,
        (MovePhase::Deposed, Writer::Another) => Place::DeposedByAnother,
        _ if takes_writes(local, &status) => Place::Open,
        _ => Place::Released,
    })
}

/// Whether a healthy copy that seems to be this cluster's has a revision that it has not made.
async fn follows_twin(local: &Local, status: &MoveStatusResponse) -> bool {
    let is_ahead = || status.revision > local.revision();
    status.phase() == MovePhase::Following
        && names_us(local, status.source_cluster_id)
        && status.problem.is_empty()
        && is_ahead()
        // Another member may feed it, and apply sooner than this one.
        && local.gate.pass().await.is_ok()
        && is_ahead()
}

/// Whether the cluster with `status` takes writes, or gets them from a third one.
fn takes_writes(local: &Local, status: &MoveStatusResponse) -> bool {
    use MovePhase::{Cutting, Deposed, Fenced, Following, Open, Returning, Seeding};
    let followed = status.source_cluster_id;
    let follows_us = followed == 0 || names_us(local, followed) && !misses_promotion(local, status);
    match status.phase() {
        MovePhase::None | Open | Returning => true,
        Seeding | Following | Cutting => !follows_us,
        Fenced | Deposed => false,
    }
}

/// Whether `cluster_id` is that of this cluster or of a standby. That proves nothing: a clone has
/// the same id, and a former standby may be a primary by now.
fn names_us(local: &Local, cluster_id: u64) -> bool {
    cluster_id == local.cluster_id || local.mark().has_standby(cluster_id)
}

/// Whether a copy is current with its writer, but lacks the revisions that this promotion skipped.
/// This is all the evidence if the promotion has no id, or an earlier release is in the chain.
fn misses_promotion(local: &Local, status: &MoveStatusResponse) -> bool {
    let mark = local.mark();
    // The promotion has compacted past its bump. A true copy can lag behind a later compaction too,
    // but not by half of that way.
    let halfway = mark.cut_revision.midpoint(local.store.compact_revision());
    mark.is_promoted && is_current_copy(status) && status.revision < halfway
}

/// Whether the cluster with `status` has just been level with its source.
pub(crate) fn is_current_copy(status: &MoveStatusResponse) -> bool {
    let is_recent = |lag| lag < writer::CURRENT_MILLIS_MAX;
    status.phase() == MovePhase::Following && status.lag_millis.is_some_and(is_recent)
}

/// A source that an operator has restored after the promotion has skipped this cluster's revisions.
/// Its clients have seen writes and revisions that this cluster lacks.
fn report_later_revisions(local: &Local, source: &MoveStatusResponse) {
    // A watch from before the compaction is cancelled, but a later compaction mends no watch.
    let is_ahead = source.phase() == MovePhase::Deposed
        && (source.revision > local.store.compact_revision()
            || local.has_concern(Concern::Overtaken));
    let text = format!(
        "the deposed source had reached revision {}, so its clients' watches miss writes here; \
         restart those clients, save its snapshot, and stop it",
        source.revision
    );
    local.set_concern(Concern::Overtaken, is_ahead.then_some(text));
}

pub(crate) fn is_drill(local: &Local) -> bool {
    local.mark().is_promoted && Note::Drill.is_set(local)
}

fn is_failover(local: &Local) -> bool {
    local.mark().is_promoted && !local.mark().is_of_etcd() && !is_drill(local)
}

/// Whether a promoted cluster has neither deposed its old source, nor still looks for it.
pub(crate) fn is_source_unwatched(local: &Local) -> bool {
    is_failover(local)
        && Note::Undeposed.is_set(local)
        && !is_settled(local)
        && !follows_undeposed(local)
}

/// Any other cluster in `--follow`, such as a new standby, says nothing about the old source.
fn follows_undeposed(local: &Local) -> bool {
    let noted = Note::Undeposed.read(local);
    let mut endpoints = local.link.iter().flat_map(|it| &it.source.endpoints);
    endpoints.any(|endpoint| noted.split(',').any(|it| it == endpoint))
}

pub(crate) fn is_settled(local: &Local) -> bool {
    Note::Undeposed.read(local) == SETTLED
}

pub(crate) fn was_settled(local: &Local) -> bool {
    Note::Undeposed.read(local).starts_with(SETTLED)
}

/// A source that takes writes again is watched again, but the note keeps that it was settled once.
pub(crate) async fn note_undeposed(local: &Local) -> Result<()> {
    let endpoints = local.link.iter().flat_map(|it| &it.source.endpoints);
    let settled = is_settled(local).then_some(SETTLED).into_iter();
    let list = Vec::from_iter(settled.chain(endpoints.map(String::as_str)));
    Note::Undeposed.write(local, &list.join(",")).await
}

pub(crate) async fn note_settled(local: &Local) -> Result<()> {
    Note::Undeposed.write(local, SETTLED).await
}
