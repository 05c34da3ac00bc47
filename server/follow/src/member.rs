//! A member with its source, and the figures that its leader publishes.

use std::collections::{BTreeMap, VecDeque};
use std::{ops::Deref, sync::Arc, time::Duration};

use quoin_base::{budget::Client, error_chain::error_chain};
use quoin_proto::{
    quoinapipb::{MovePhase, SourceKind},
    reason::Reason,
};
use quoin_state::cluster::Feature;
use quoin_state::moving::{MoveCommand, MoveMark, MoveStep};
use quoin_state::proposal::{Envelope, ProposalError};
use quoin_state::{
    alarm::describe,
    replica::{Replica, SurvivorNote},
};
use quoin_store::mvcc::ReadTransaction;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use crate::error::{Error, Result, TWO_CLUSTERS, within};
use crate::notes::Note;
use crate::source::{Connection, Link, Source, Spool, has_same_auth, lull::Lull};

/// The interval of the leader's polls.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// The rate of writes is the mean over so many ticks.
const RATE_SAMPLES: usize = 30;

/// A member with its source.
#[derive(Debug)]
pub(crate) struct Local {
    replica: Replica,
    pub(crate) link: Option<Link>,
    /// Written by the leader's sessions. Other members copy the leader's each second.
    pub(crate) figures: watch::Sender<Figures>,
    /// On the leader: the last member that asked for the figures without having `--follow`, and
    /// when.
    pub(crate) unconfigured: parking_lot::Mutex<Option<(u64, Instant)>>,
    /// Written by `redials`.
    pub(crate) redial_failure: parking_lot::Mutex<Option<String>>,
    /// On the leader: the last such failure that another member has told it, and when.
    pub(crate) peer_redial_failure: parking_lot::Mutex<Option<(String, Instant)>>,
    /// On the leader: the last call of a promoted standby that has deposed nobody.
    pub(crate) rival: parking_lot::Mutex<Option<crate::rival::Call>>,
    /// The time spent on snapshots since one was last put to use.
    pub(crate) wasted_downloads: parking_lot::Mutex<Duration>,
    /// A stream that a verb has opened for the next session.
    pub(crate) next_stream: parking_lot::Mutex<Option<(Arc<Connection>, Spool)>>,
    /// When a standby next compares hashes, in whichever session.
    pub(crate) audit_due: parking_lot::Mutex<Option<Instant>>,
    /// When the leader has last timed an upload to etcd, and the seconds that a byte took.
    pub(crate) upload_pace: parking_lot::Mutex<Option<(Instant, f64)>>,
    /// By member of etcd, as of the last preflight check on this member.
    pub(crate) lulls: parking_lot::Mutex<BTreeMap<u64, Lull>>,
    /// A comparison that waits for the state which the next complete round leaves in etcd.
    pub(crate) replayed: parking_lot::Mutex<Option<oneshot::Sender<ReadTransaction>>>,
    /// The leader holds this while it has changes or a snapshot that the log still lacks.
    pub(crate) intake: tokio::sync::Mutex<()>,
    /// On the leader: the Raft term in a Quoin source's last message.
    pub(crate) source_term: watch::Sender<u64>,
    /// Written by `vigil`.
    pub(crate) users: watch::Sender<Freshness>,
    /// The end of the rollback window in the mark, and on this member's monotonic clock.
    window_end: parking_lot::Mutex<Option<(i64, Instant)>>,
    /// The revision at each of the last ticks, the newest first.
    revisions: parking_lot::Mutex<VecDeque<(Instant, i64)>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) source_revision: i64,
    /// The receiving side has everything that the other had at this time.
    pub(crate) current_at: Option<Instant>,
    pub(crate) activity: String,
    /// Why the leader's work does not advance.
    pub(crate) problem: String,
    /// What else the operator must know. Other members have these in `problem`.
    pub(crate) concerns: BTreeMap<Concern, String>,
    /// This cluster's permissions were those of etcd at this time.
    pub(crate) users_current_at: Option<Instant>,
    /// The member of etcd that the leader follows, and then those that it lists; else empty.
    pub(crate) etcd_members: Vec<u64>,
    /// How long a rollback would take, in words.
    pub(crate) rollback_time: Option<String>,
    /// This leader has seen etcd's fence since its election or the cut, or that etcd is stopped.
    pub(crate) has_checked_fence: bool,
}

/// Whether the copy of etcd's users may decide who reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    Fresh,
    /// Its age is not stored, so calls wait after a start.
    Unchecked,
    Stale,
}

/// The subject of a problem that does not stop the leader's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Concern {
    Split,
    Rival,
    Overtaken,
    FencedSource,
    FullVolume,
    Users,
    Alarm,
    OpenPort,
    Audit,
    Clients,
    Space,
    LargeRevision,
    Gap,
    Refusal,
    EtcdQuota,
    Pace,
    SlowLink,
    Renewals,
    OldRelease,
    Unrecorded,
    Clocks,
}

/// Shows long work in the status until it is dropped.
pub(crate) struct Activity<'a>(&'a Local);

impl Deref for Local {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Local {
    pub(crate) fn new(replica: Replica, source: Option<Source>) -> Self {
        assert_eq!(replica.has_source, source.is_some());
        let link = source.map(|it| Link::new(it, replica.cluster_id, replica.moving.clone()));
        Self {
            replica,
            link,
            figures: watch::Sender::default(),
            unconfigured: None.into(),
            redial_failure: None.into(),
            peer_redial_failure: None.into(),
            rival: None.into(),
            wasted_downloads: Duration::ZERO.into(),
            users: watch::Sender::new(Freshness::Fresh),
            source_term: watch::Sender::default(),
            next_stream: None.into(),
            audit_due: None.into(),
            lulls: BTreeMap::new().into(),
            replayed: None.into(),
            upload_pace: None.into(),
            intake: ().into(),
            window_end: None.into(),
            revisions: VecDeque::new().into(),
        }
    }

    pub(crate) fn link(&self) -> Result<&Link> {
        self.link.as_ref().ok_or(Error::NoSource)
    }

    pub(crate) fn mark(&self) -> Arc<MoveMark> {
        self.moving.mark()
    }

    /// Whether a fence at etcd may be that of a cutover which the lost members have completed.
    pub(crate) fn may_have_missed_cut(&self, mark: &MoveMark) -> bool {
        SurvivorNote::read(mark, &self.cluster).is_some_and(|it| it.may_have_missed_cut)
    }

    pub(crate) fn revision(&self) -> i64 {
        self.store.revision()
    }

    /// The source's last revision in this cluster at the latest cut or promotion.
    pub(crate) fn cut_revision(&self) -> i64 {
        Note::KeptRevision
            .number(self)
            .unwrap_or(self.mark().cut_revision)
    }

    /// The last revision that the old etcd is meant to have. A promotion out of a seed has skipped
    /// revisions before it opened.
    pub(crate) fn shared_revision(&self) -> i64 {
        Note::KeptRevision
            .number(self)
            .unwrap_or(self.mark().mirrored_revision)
    }

    /// The granted TTL of each lease, by its id.
    pub(crate) fn lease_ttls(&self) -> BTreeMap<i64, i64> {
        let ids = self.lessor.ids().into_iter();
        ids.filter_map(|id| Some((id, self.lessor.ttl(id)?)))
            .collect()
    }

    pub(crate) async fn reached(&self, revision: i64) {
        self.applied
            .wait_until(|| self.revision() >= revision)
            .await;
    }

    /// Whether a leader has work to do at the source.
    pub(crate) fn needs_source(&self) -> bool {
        let mark = self.mark();
        mark.follows() || mark.has_way_back()
    }

    /// Whether `--follow` is set, and has not been changed from a former etcd to a standby.
    pub(crate) fn names_source(&self) -> bool {
        self.link.as_ref().is_some_and(|it| !it.has_replaced_etcd())
    }

    /// Whether the leader knows of nothing that keeps it from following.
    pub(crate) fn is_following_well(&self) -> bool {
        !self.mark().is_halted && self.figures.borrow().problem.is_empty()
    }

    /// Whether the leader is to keep an old etcd fenced.
    pub(crate) fn guards_etcd(&self) -> bool {
        let mark = self.mark();
        matches!(self.phase(), MovePhase::Open | MovePhase::Returning)
            && mark.source.kind() == SourceKind::Etcd
            && !mark.is_halted
            && (self.link.is_some() || mark.has_way_back())
    }

    /// Whether the source has another history. A promotion halts the cluster too.
    pub(crate) fn has_diverged(&self) -> bool {
        let mark = self.mark();
        mark.is_halted && mark.follows() && !Note::KeptRevision.is_set(self)
    }

    /// Fails if a running member lacks `--follow`.
    pub(crate) fn check_flags(&self) -> Result<()> {
        match *self.unconfigured.lock() {
            Some((id, asked)) if asked.elapsed() < 3 * TICK => Err(Error::Unconfigured(id)),
            _ => Ok(()),
        }
    }

    /// Names a member that could not go on with the leader's work.
    pub(crate) fn redial_problem(&self) -> Option<String> {
        let told = self.peer_redial_failure.lock().clone();
        let told = told.filter(|(_, at)| at.elapsed() < 3 * TICK);
        let both = self
            .own_redial_problem()
            .into_iter()
            .chain(told.map(|it| it.0));
        both.min_by_key(|it| !it.contains(TWO_CLUSTERS))
    }

    pub(crate) fn own_redial_problem(&self) -> Option<String> {
        let (mark, failure) = (self.mark(), self.redial_failure.lock().clone());
        let link = self
            .link
            .as_ref()
            .filter(|_| mark.follows() && !mark.is_halted);
        let outliers = link.and_then(|it| it.outliers.problem(self.member_id));
        failure
            .into_iter()
            .chain(outliers)
            .min_by_key(|it| !it.contains(TWO_CLUSTERS))
    }

    /// The report of a member that has found the source split.
    pub(crate) fn split_problem(&self) -> Option<String> {
        self.redial_problem().filter(|it| it.contains(TWO_CLUSTERS))
    }

    pub(crate) fn check_releases(&self) -> Result<()> {
        self.require(Feature::Move)
            .map_err(|members| Error::Outdated(members[0].id))
    }

    /// Names a member that could not keep a rollback window.
    pub(crate) fn old_release_problem(&self) -> Option<String> {
        let outdated = self.require(Feature::MoveParts).err()?;
        Some(format!(
            "member {:x} runs a release before 0.11.0, which lifts etcd's fence whenever it \
             leads; upgrade it first",
            outdated[0].id
        ))
    }

    /// Commits a step that depends on no session.
    pub(crate) async fn commit(&self, step: MoveStep) -> Result<(), ProposalError> {
        self.submit(MoveCommand {
            term: None,
            session: None,
            step: Some(step),
        })
        .await
    }

    pub(crate) async fn submit(&self, command: MoveCommand) -> Result<(), ProposalError> {
        let (reply, _times) = Box::pin(
            self.proposer
                .submit(Client::INTERNAL, Envelope::moving(command)),
        )
        .await?;
        Ok(reply.map(drop)?)
    }

    pub(crate) fn begin(&self, activity: &str) -> Activity<'_> {
        tracing::info!(activity, "a step of the move begins");
        let shown = Activity(self);
        shown.set(activity.to_owned());
        shown
    }

    /// Publishes the leader's problem, or that it has none. Logs each new one.
    pub(crate) fn report(&self, error: Option<&Error>) {
        let mut problem = error.map(|error| error_chain(error)).unwrap_or_default();
        // The source's own advice cannot change, because released standbys match its text.
        if error.and_then(Error::status).and_then(Reason::of) == Some(Reason::Refounded) {
            let first = "this standby may have the only copy, so check the source's volumes first";
            problem = format!("{first}: {problem}");
        }
        if !problem.is_empty() && self.figures.borrow().problem != problem {
            tracing::warn!(
                problem,
                "the move does not advance; see `quoinctl move status`"
            );
        }
        self.figures
            .send_modify(|figures| figures.problem = problem);
    }

    /// Publishes a concern, or its end. Logs each new one.
    pub(crate) fn set_concern(&self, concern: Concern, text: Option<String>) {
        if let Some(problem) = text.as_ref().filter(|_| !self.has_concern(concern)) {
            tracing::warn!(
                problem,
                "the move has a problem; see `quoinctl move status`"
            );
        }
        self.figures.send_modify(|figures| {
            figures.concerns.remove(&concern);
            figures.concerns.extend(text.map(|text| (concern, text)));
        });
    }

    pub(crate) fn has_concern(&self, concern: Concern) -> bool {
        self.figures.borrow().concerns.contains_key(&concern)
    }

    /// Says so if this member lets clients use the source that the source itself would refuse.
    pub(crate) fn open_port(&self) -> Option<String> {
        let text = "this cluster shows its source a certificate, but serves anybody without one; \
                    give it https client URLs, --client-cert-auth and --trusted-ca-file";
        (self.link.as_ref()?.source.admits_more && !self.auth.is_enforced()).then(|| text.into())
    }

    /// What would stop this cluster's writes. It takes its source's despite its quota and alarms.
    pub(crate) fn own_obstacles(&self) -> Vec<String> {
        let alarms = self.alarms.list(0).into_iter().map(|it| describe(&it));
        let alarms =
            alarms.map(|it| format!("this cluster has the alarm {it}; see `quoinctl alarm list`"));
        let bytes = self.backend.charged_bytes();
        let quota = self
            .quota_bytes
            .filter(|quota| bytes > quota / 10 * 9)
            .map(|quota| {
                format!(
                    "this cluster uses {bytes} bytes of its quota of {quota}; raise \
                     --quota-backend-bytes, on volumes of three times that size"
                )
            });
        let requires_auth = self.link.as_ref().is_some_and(|it| it.source.requires_auth);
        let auth = (requires_auth && !self.auth.is_enforced()).then(|| {
            "--root-password-file would lock the clients out, because the source has no \
             authentication; enable it there, or drop the flag"
                .to_owned()
        });
        alarms.chain(quota).chain(auth).collect()
    }

    /// Whether this cluster has etcd's users and roles. If so, it may go on serving by them.
    pub(crate) async fn has_users_of(&self, etcd: &Connection) -> Result<bool> {
        let asked = Instant::now();
        let own = (self.auth.is_enforced(), self.auth.revision());
        let is_same = has_same_auth(self.link()?, etcd, own).await?;
        if is_same {
            self.note_users_current(asked);
        }
        Ok(is_same)
    }

    pub(crate) fn note_users_current(&self, at: Instant) {
        (self.figures).send_modify(|it| it.users_current_at = it.users_current_at.max(Some(at)));
    }

    /// The rest of the rollback window.
    pub(crate) fn window_left(&self) -> Duration {
        let until = self.mark().way_back_until;
        match self.steady_window_left() {
            Some(left) => left,
            // Clocks that disagree with each other may all be beyond the end.
            None if self.clock.has_reached(until) => Duration::ZERO,
            None => self.time_until(until),
        }
    }

    /// The same, once this member has fixed the end on its monotonic clock. The closing is final,
    /// so a wall clock that jumps ahead after that does not shorten the window.
    pub(crate) fn steady_window_left(&self) -> Option<Duration> {
        let (until, now) = (self.mark().way_back_until, Instant::now());
        let (left, mut end) = (self.time_until(until), self.window_end.lock());
        end.take_if(|(known, _)| *known != until);
        // A clock that is behind would prolong the window, also after its correction.
        if end.is_none() && self.clock.is_agreed() {
            *end = Some((until, now + left));
        }
        end.map(|(_, end)| left.max(end.duration_since(now)))
    }

    /// Passes the read barrier, after which the mark is the cluster's present one.
    pub(crate) async fn confirm(&self) -> Result<()> {
        Ok(within(self.proposer.timeout(), "a quorum", self.gate.pass()).await??)
    }

    fn time_until(&self, time: i64) -> Duration {
        Duration::from_millis(u64::try_from(time.saturating_sub(self.clock.now())).unwrap_or(0))
    }

    /// Takes the leader's [`Self::steady_window_left`], because this wall clock may be wrong.
    pub(crate) fn adopt_window(&self, until: i64, left: Duration) {
        *self.window_end.lock() = Some((until, Instant::now() + left));
    }

    /// Takes the leader's figures at each tick. A member's own would count its catch-up as writes.
    pub(crate) fn sample_revision(&self, phase: MovePhase, revision: i64) {
        let mut revisions = self.revisions.lock();
        revisions.push_front((Instant::now(), revision));
        // A seed's revisions are no new writes.
        let is_seeding = phase == MovePhase::Seeding;
        revisions.truncate(if is_seeding { 0 } else { RATE_SAMPLES });
    }

    /// Revisions a second, lately.
    pub(crate) fn write_rate(&self) -> f64 {
        let rate = |&(at, revision): &(Instant, i64)| {
            (self.revision() - revision).max(0) as f64 / at.elapsed().max(TICK).as_secs_f64()
        };
        self.revisions.lock().back().map_or(0.0, rate)
    }

    pub(crate) fn note_current(&self, at: Instant) {
        self.figures
            .send_modify(|figures| figures.current_at = Some(at));
    }

    pub(crate) fn note_checked_fence(&self, is_checked: bool) {
        let changes = |known: &mut bool| std::mem::replace(known, is_checked) != is_checked;
        (self.figures).send_if_modified(|it| changes(&mut it.has_checked_fence));
    }

    pub(crate) fn note_source_term(&self, term: u64) {
        let changes = |known: &mut u64| std::mem::replace(known, term) != term;
        self.source_term.send_if_modified(changes);
    }

    pub(crate) fn note_source_revision(&self, revision: i64) {
        self.figures
            .send_modify(|figures| figures.source_revision = revision);
    }
}

impl Activity<'_> {
    pub(crate) fn set(&self, text: String) {
        self.0
            .figures
            .send_modify(|figures| figures.activity = text);
    }
}

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        self.set(String::new());
    }
}

/// Passes a failpoint on another thread, so that a pause there holds only this step.
pub(crate) async fn step(failpoint: fn()) {
    if quoin_failpoint::is_built_in() {
        let _ = quoin_base::blocking::spawn(failpoint).await;
    }
}
