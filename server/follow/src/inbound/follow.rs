//! The leader's session while the source takes the writes.
//!
//! The stream of changes opens first, at the source's present. The gap before it is then filled
//! by a second watch or from a snapshot, so that the gap cannot grow while it is filled.

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use quoin_proto::quoinapipb::{MovePhase, MoveStatusResponse};
use quoin_state::moving::SourceId;
use quoin_store::mvcc::change_set::{Change, Effect};
use quoin_store::mvcc::record;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::lease_order::LeaseOrder;
use super::polls::{Polls, lift_abandoned_fences};
use super::{ancestry, batches::commit_changes, restored_etcd, room, seed};
use crate::error::{Error, FENCED_SOURCE, LEADERLESS, Result};
use crate::member::{Concern, TICK};
use crate::session::Session;
use crate::source::{Connection, Prefer, Spool, fence, path};

/// A member of the source that fails every read for this long is left for another.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// So is one whose stream brings nothing for this long, although it has later revisions.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Polls of the leases are this many times as far apart as one takes, up to the maximum.
const POLL_PAUSE_FACTOR: u32 = 10;
const POLL_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Of a source's problem. In a ring of standbys, the text would grow with each round.
const PROBLEM_BYTES_MAX: usize = 1000;
/// The source's archive forgets a standby that is silent for an hour.
const ANNOUNCEMENT_PAUSE: Duration = Duration::from_secs(300);
/// Probes that wait for their revision.
const PROBES_MAX: usize = 600;

/// A session whose stream runs.
#[derive(Debug)]
pub(crate) struct Following {
    pub(crate) session: Session,
    pub(crate) source: Arc<Connection>,
    /// `None` for a Quoin, whose feed has everything.
    pub(crate) polls: Option<Mutex<Polls>>,
    pub(crate) leases: Arc<LeaseOrder>,
    /// Held while etcd's users are copied, so that an older copy never follows a newer one.
    pub(super) users_turn: Mutex<()>,
    /// The log index of a Quoin source whose state this cluster has committed.
    pub(crate) index: watch::Sender<u64>,
}

/// Follows until something fails. `on_stream` is called once the gap is filled.
pub(crate) async fn run(
    session: &Session,
    needs_snapshot: bool,
    on_stream: impl FnOnce(Arc<Following>),
) -> Result<Infallible> {
    let mark = session.mark();
    if mark.is_of_etcd() && mark.unsettled() != MovePhase::None {
        // Before anything else, because no client can write meanwhile.
        lift_abandoned_fences(session).await?;
    }
    let (source, opened) = session.next_stream.lock().take().unzip();
    let source = match source {
        Some(source) => source,
        None => session.link()?.connect(Prefer::Follower).await?,
    };
    let id = greet(session, &source).await?;
    tokio::select! {
        biased;
        waited = Box::pin(wait_while_halted(session, &source)) => waited?,
        never = repeat_announcement(session, &source), if !source.is_etcd() => match never {},
    }
    let is_proven = !source.is_etcd() && Box::pin(ancestry::check(session, &source)).await?;
    if source.is_etcd() {
        Box::pin(restored_etcd::check(session, &source)).await?;
        publish_members(session, &source).await?;
    }
    if session.wasted_downloads.lock().is_zero() {
        session.report(None);
    }
    let spool = match opened.filter(|_| session.phase() == MovePhase::Following) {
        Some(spool) => spool,
        None => tokio::select! {
            biased;
            spool = Box::pin(catch_up(session, &source, id, needs_snapshot)) => spool?,
            never = announce_while_seeding(session, &source), if !source.is_etcd() => never,
        },
    };
    let leases = Arc::new(LeaseOrder::new());
    let polls = source
        .is_etcd()
        .then(|| Polls::new(session.clone(), Arc::clone(&source), Arc::clone(&leases)));
    // Before the first probe, because volumes from before a cutover have etcd's last revision.
    let checked = match &polls {
        Some(polls) => Box::pin(polls.check_alarms()).await,
        None => Ok(()),
    };
    session.report(checked.err().as_ref());
    let following = Arc::new(Following {
        session: session.clone(),
        source,
        polls: polls.map(Mutex::new),
        leases,
        users_turn: ().into(),
        index: watch::Sender::new(0),
    });
    on_stream(Arc::clone(&following));
    let checks = async {
        let has_seeded = session.mark().epoch != mark.epoch;
        let failed = Box::pin(following.check(is_proven, has_seeded)).await;
        // The source may be lost, and a promotion keeps only what the log has.
        drop(session.intake.lock().await);
        failed
    };
    tokio::select! {
        biased;
        failed = following.pump(spool) => failed,
        failed = checks => failed,
    }
}

/// Tells the members which etcd they may call.
async fn publish_members(session: &Session, etcd: &Connection) -> Result<()> {
    let ids = etcd.kin().await?;
    session.figures.send_modify(|it| it.etcd_members = ids);
    Ok(())
}

/// An operator can still promote a cluster that has stopped following, so it watches its source.
async fn wait_while_halted(session: &Session, source: &Connection) -> Result<()> {
    while session.mark().is_halted {
        let revision = match source.is_etcd() {
            true => {
                lift_abandoned_fences(session).await?;
                source.revision().await?
            }
            false => {
                ancestry::note_fork(session, source).await?;
                let status: MoveStatusResponse = source.call(path::MOVE_STATUS, &()).await?;
                session.note_source_term(status.header.unwrap_or_default().raft_term);
                status.revision
            }
        };
        // The source goes on taking writes, and a promotion must name and pass them.
        session.note_source_revision(revision);
        session.report(None);
        sleep(TICK).await;
    }
    Ok(())
}

/// Shows the source's leader that this standby lives: another member may serve the stream. A new
/// leader hears it at once, because it does not know whether the archive needs a record.
async fn repeat_announcement(session: &Session, source: &Connection) -> Infallible {
    let (mut terms, mut announced_term) = (session.source_term.subscribe(), 0);
    loop {
        let elected = async { drop(terms.wait_for(|term| *term != announced_term).await) };
        let _ = timeout(ANNOUNCEMENT_PAUSE, elected).await;
        let term = *terms.borrow();
        // An announcement during a cut raises the fence, which is the cut's own step. The session's
        // other calls report a source that fails.
        if session.phase() == MovePhase::Following && session.announce(source).await.is_ok() {
            announced_term = term;
        }
        sleep(TICK).await;
    }
}

/// A snapshot can take longer than the hour after which the source forgets a silent standby.
async fn announce_while_seeding(session: &Session, source: &Connection) -> ! {
    loop {
        sleep(ANNOUNCEMENT_PAUSE).await;
        if matches!(session.phase(), MovePhase::Seeding | MovePhase::Following) {
            // The download reports a source that fails.
            let _ = session.announce(source).await;
        }
    }
}

/// Identifies the source, and releases a Quoin from an abandoned cut.
async fn greet(session: &Session, source: &Connection) -> Result<SourceId> {
    let (mark, mut id) = (session.mark(), source.source);
    if source.is_etcd() {
        // This read barrier also brings the member's alarms up to date.
        let revision = source.revision().await?;
        if mark.phase() == MovePhase::None && fence::is_raised(source).await? {
            return Err(Error::Corrupt);
        }
        session.note_source_revision(revision);
        return Ok(id);
    }
    let reply = session.announce(source).await?;
    session.settle(&mark).await?;
    id.instance = reply.instance;
    let revision = reply.revision;
    session.note_source_revision(revision);
    match revision < session.revision() && !mark.is_halted {
        true => Err(Error::Diverged(format!(
            "it had gone back to revision {revision}"
        ))),
        false => Ok(id),
    }
}

async fn catch_up(
    session: &Session,
    source: &Arc<Connection>,
    id: SourceId,
    needs_snapshot: bool,
) -> Result<Spool> {
    let (settings, own) = (&session.link()?.source, session.revision());
    let may_resume = !needs_snapshot && session.phase() == MovePhase::Following;
    if may_resume && !source.is_etcd() {
        return Spool::open(source, Some(own), settings.spool_bytes).await;
    }
    let mut spool = Spool::open(source, None, settings.spool_bytes).await?;
    if !may_resume || spool.opened_at - own > settings.backlog_revisions_max {
        // A seed that was interrupted needs its history, to return to the last whole copy.
        if session.phase() == MovePhase::Following {
            room::make_for_snapshot(session, source).await?;
        }
        seed::load(session, source, id, &mut spool).await?;
    } else if spool.opened_at > own {
        // From the last known revision: a watch that begins at the compact revision lacks that
        // revision's deletions before etcd 3.5.16.
        let mut backlog = Spool::open(source, Some(own - 1), settings.spool_bytes).await?;
        while session.revision() < spool.opened_at {
            let next = backlog.next(settings.batch_bytes);
            let changes = source.receive(STALL_MAX, next).await??;
            check_overlap(session, own, &changes)?;
            if room::is_lacking_for(session, &changes).await? {
                // Clients' renewals and reads need the polls, which run only beside the stream.
                return Spool::open(source, Some(session.revision() - 1), settings.spool_bytes)
                    .await;
            }
            commit_changes(session, changes).await?;
        }
    }
    Ok(spool)
}

/// Notices an etcd that was restored from a backup, and has reached `revision` again since.
fn check_overlap(session: &Session, revision: i64, changes: &[Change]) -> Result<()> {
    let known = changes
        .iter()
        .take_while(|it| it.position.revision == revision);
    let Some(Effect::Record(theirs)) = known.clone().last().and_then(|it| it.effect.as_ref())
    else {
        return Ok(());
    };
    let (view, key) = (session.store.read(), record::key_of(theirs));
    // The revision before may be compacted. One with several records may have put the key itself.
    let may_have_existed = || {
        known.clone().count() > 1 || !matches!(view.key_value(key, (revision - 1).max(1)), Ok(None))
    };
    match view.key_value(key, revision)? {
        Some(own) if own == theirs => Ok(()),
        None if record::is_tombstone(theirs) && may_have_existed() => Ok(()),
        _ => Err(Error::Diverged(format!("revision {revision} differs"))),
    }
}

impl Following {
    /// See [`LeaseOrder::copy`]. A caller that gives up must not end the session in mid-commit.
    pub(crate) async fn copy_lease(self: Arc<Self>, id: i64, is_expected: bool) -> Result<()> {
        let task = tokio::spawn(async move {
            let copy = self.leases.copy(&self.session, id, is_expected);
            self.session.ended.run_until_cancelled(copy).await
        });
        task.await.ok().flatten().ok_or(Error::Superseded)?
    }

    async fn pump(&self, mut spool: Spool) -> Result<Infallible> {
        let session = &self.session;
        let (batch_bytes, mut intake) = (session.link()?.source.batch_bytes, None);
        loop {
            intake.take_if(|_| spool.is_empty());
            let is_due = session.figures.borrow().source_revision > session.revision()
                || !self.source.is_etcd();
            match self
                .source
                .receive(STALL_MAX, spool.next(batch_bytes))
                .await
            {
                Ok(changes) => {
                    let mut changes = changes?;
                    if room::is_lacking_for(session, &changes).await? {
                        // A promotion must not wait for changes that have no room.
                        intake = None;
                        Box::pin(room::wait(session, &self.source)).await?;
                    }
                    if intake.is_none() {
                        intake = Some(session.intake.lock().await);
                    }
                    ancestry::note(session, &spool).await?;
                    ancestry::note_users(session, &spool, &changes).await?;
                    if let Some((place, users)) = spool.users.take() {
                        commit_changes(session, changes.drain(..place).collect()).await?;
                        let rows = users.changes_from(&session.backend.read());
                        commit_changes(session, rows).await?;
                    }
                    commit_changes(session, changes).await?;
                }
                Err(stalled) if is_due => return Err(stalled),
                Err(_) => {}
            }
            self.index.send_replace(spool.index);
            session.note_source_term(spool.term);
        }
    }

    /// Runs beside the stream, until the source or its member fails.
    async fn check(&self, is_proven: bool, has_seeded: bool) -> Result<Infallible> {
        let (session, source) = (&self.session, &self.source);
        let Some(polls) = &self.polls else {
            if has_seeded {
                // The greeting had an earlier phase, and before a first seed no instance.
                session.announce(source).await?;
            }
            return tokio::select! {
                biased;
                failed = self.probe() => failed,
                failed = ancestry::audit(session, source, is_proven) => failed,
                never = repeat_announcement(session, source) => Ok(never),
            };
        };
        let link = session.link()?;
        tokio::select! {
            biased;
            failed = self.probe() => failed,
            never = self.poll(polls) => Ok(never),
            never = self.poll_users() => Ok(never),
            () = link.stalls(source) => Err(Error::Stalled(source.endpoint.clone())),
        }
    }

    /// Measures the lag, and notices a member of the source that has lost its cluster.
    async fn probe(&self) -> Result<Infallible> {
        let session = &self.session;
        let (mut probes, mut answered) = (VecDeque::new(), Instant::now());
        loop {
            self.source.check_identity()?;
            session.set_concern(Concern::Space, session.own_obstacles().pop());
            let asked = Instant::now();
            match self.ask_revision(asked).await {
                Ok((revision, as_of)) => {
                    answered = Instant::now();
                    session.note_source_revision(revision);
                    probes.truncate(PROBES_MAX);
                    probes.extend(as_of.map(|as_of| (revision, as_of)));
                    let _ = timeout_at(asked + TICK, session.reached(revision)).await;
                }
                Err(error) if answered.elapsed() > SILENCE_MAX => return Err(error),
                Err(_) => {}
            }
            while let Some((_, asked)) = probes.pop_front_if(|probe| probe.0 <= session.revision())
            {
                session.note_current(asked);
            }
            sleep_until(asked + TICK).await;
        }
    }

    /// The source's revision, and when that was the newest: a Quoin may lag behind its own source.
    async fn ask_revision(&self, now: Instant) -> Result<(i64, Option<Instant>)> {
        if self.source.is_etcd() {
            let published = publish_members(&self.session, &self.source);
            let (revision, ()) = tokio::try_join!(self.source.revision(), published)?;
            return Ok((revision, Some(now)));
        }
        let status: MoveStatusResponse = self.source.call(path::MOVE_STATUS, &()).await?;
        let follows = status.phase() == MovePhase::Following;
        let session = &self.session;
        let problem = match &status.problem[..status.problem.floor_char_boundary(PROBLEM_BYTES_MAX)]
        {
            _ if status.source_cluster_id == session.cluster_id => Some(Error::Ring),
            "" => None,
            text => Some(Error::Upstream(text.to_owned())),
        };
        session.report(problem.filter(|_| follows).as_ref());
        session.set_concern(Concern::OpenPort, session.open_port());
        let lag = match status.phase() {
            // That member may be cut off from a majority that takes writes.
            _ if status.problem == LEADERLESS => None,
            MovePhase::None | MovePhase::Open | MovePhase::Returning => Some(0),
            MovePhase::Seeding | MovePhase::Following | MovePhase::Cutting => status.lag_millis,
            // Another standby may take the writes, and the source does not get them.
            MovePhase::Fenced | MovePhase::Deposed => None,
        };
        let current_at = session.figures.borrow().current_at;
        let stays_fenced = status.phase() == MovePhase::Fenced
            && session.mark().unsettled() == MovePhase::None
            && session.phase() == MovePhase::Following
            && current_at.is_none_or(|at| at.elapsed() > SILENCE_MAX);
        let concern = stays_fenced.then(|| FENCED_SOURCE.to_owned());
        session.set_concern(Concern::FencedSource, concern);
        Ok((
            status.revision,
            lag.and_then(|lag| now.checked_sub(Duration::from_millis(lag))),
        ))
    }

    async fn poll(&self, polls: &Mutex<Polls>) -> Infallible {
        let (mut leases_due, mut noted) = (Instant::now(), restored_etcd::Extent::default());
        loop {
            let mut polls = polls.lock().await;
            let mut result = Box::pin(polls.check_alarms()).await;
            let began = Instant::now();
            if began >= leases_due {
                let synced = Box::pin(polls.audit_leases()).await;
                if synced.is_ok() {
                    leases_due = began + POLL_PAUSE_MAX.min(began.elapsed() * POLL_PAUSE_FACTOR);
                }
                result = result.and(synced);
            }
            drop(polls);
            let noting = restored_etcd::note_index(&self.session, &self.source, &mut noted);
            result = result.and(Box::pin(noting).await);
            self.session.report(result.err().as_ref());
            sleep(TICK).await;
        }
    }
}
