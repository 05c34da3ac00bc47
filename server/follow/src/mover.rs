//! A member's handle on its move. The Move service passes through it to the leader.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::BoxStream};
use prost::Message;
use quoin_base::error_chain::error_chain;
use quoin_proto::NAMELESS_SOURCE;
use quoin_proto::quoinapipb::{
    AnnounceRequest, AnnounceResponse, FeedResponse, MovePhase, MoveRequest, MoveResponse,
    MoveStatusResponse,
};
use quoin_proto::{quoinpb::MemberAttributes, reason::Reason};
use quoin_state::cluster::Feature;
use quoin_state::replica::Replica;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, LEADERLESS, Refusal, TWO_CLUSTERS, within};
use crate::member::{Freshness, Local, TICK};
use crate::question::{Answer, Question};
use crate::source::{Link, Prefer, Source};
use crate::verbs::{Jobs, Verb, Work};
use crate::{feed, forward::Forwarder, lead, notes::Note, status, vigil};

/// The leader answers a question about a running verb after this, well within a peer's deadline.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// A follower of etcd that lags by more counts as a member without a leader.
const LAG_MAX: Duration = Duration::from_secs(10);

/// A leader that has not reached the source for this long makes way for a member that does.
const CUT_OFF_MAX: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Mover {
    local: Arc<Local>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    forwarder: Forwarder,
    work: watch::Sender<Work>,
    jobs: Jobs,
    started: Instant,
}

impl Mover {
    /// `source` is `None` without `--follow`.
    pub fn new(replica: Replica, source: Option<Source>) -> Self {
        let local = Arc::new(Local::new(replica, source));
        let shared = Shared {
            forwarder: Forwarder::new(Arc::clone(&local)),
            work: watch::Sender::default(),
            jobs: Jobs::default(),
            started: Instant::now(),
        };
        Self {
            local,
            shared: Arc::new(shared),
        }
    }

    /// The member's task. Boxed, so that it is compiled in this crate.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, ()> {
        async move {
            tokio::join!(
                lead::run(&self.local, &self.shared.work),
                self.copy_figures(),
                self.log_phases(),
                Box::pin(crate::redials::run(&self.local)),
                vigil::watch_users(&self.local),
                vigil::watch_connection(&self.local)
            );
        }
        .boxed()
    }

    /// Where clients' calls go while this cluster takes no writes.
    pub fn forwarder(&self) -> &Forwarder {
        &self.shared.forwarder
    }

    /// The phase, unless the cluster takes writes. Takes no lock then.
    #[inline]
    pub fn closed_phase(&self) -> Option<MovePhase> {
        self.local.closed_phase()
    }

    /// Whether this cluster serves etcd's clients, and is so far behind that they should leave.
    pub fn is_stalled(&self) -> bool {
        let lag = || {
            self.local
                .figures
                .borrow()
                .current_at
                .unwrap_or(self.shared.started)
                .elapsed()
        };
        self.closed_phase() == Some(MovePhase::Following)
            && self.local.mark().is_of_etcd()
            && lag() > LAG_MAX
    }

    /// Whether the copy of etcd's users is too old to decide who may read.
    pub fn are_users_stale(&self) -> bool {
        *self.local.users.borrow() == Freshness::Stale
    }

    /// Resolves when [`Self::are_users_stale`].
    pub async fn users_stale(&self) {
        self.users_become(|it| *it == Freshness::Stale).await;
    }

    /// Waits after a start until [`Self::are_users_stale`] is known.
    pub async fn users_checked(&self) {
        self.users_become(|it| *it != Freshness::Unchecked).await;
    }

    async fn users_become(&self, condition: fn(&Freshness) -> bool) {
        // The sender lives in `self`, so the channel cannot close.
        let _ = self.local.users.subscribe().wait_for(condition).await;
    }

    /// Voids the note of the source's epoch, which an older release on this member may have left
    /// behind its revisions. To be committed before the member announces its new release.
    pub fn upgrade_note(&self) -> Option<MemberAttributes> {
        let local = &self.local;
        let is_upgraded = !(local.cluster).has_announced(local.member_id, Feature::MoveParts)
            && local.cluster.published_name(local.member_id).is_some();
        (is_upgraded && Note::SourceEpoch.is_set(local))
            .then(|| Note::SourceEpoch.encode(local, ""))
    }

    /// The value of [`quoin_proto::FOLLOWED_KEY`]; `None` if the cluster has never followed.
    pub fn followed(&self) -> Option<String> {
        let local = &self.local;
        let timeline = Note::SourceTimeline.read(local);
        if timeline.is_empty() {
            return (local.mark().source.cluster_id != 0).then(|| NAMELESS_SOURCE.to_owned());
        }
        let epoch = Note::SourceEpoch.read_despite_cuts(local);
        let epoch = epoch.as_deref().filter(|it| !it.is_empty());
        let revision = match local.mark().follows() {
            true => local.revision(),
            false => local.cut_revision(),
        };
        let (epoch, earlier) = (
            epoch.unwrap_or("0.0"),
            Note::EarlierEpochs.read_despite_cuts(local),
        );
        let text = format!(
            "{timeline} {epoch}.{revision} {}",
            earlier.unwrap_or_default()
        );
        Some(text.trim_end().to_owned())
    }

    /// This member's view, with the leader's figures of up to a second ago.
    fn local_status(&self) -> MoveStatusResponse {
        status::of(&self.local)
    }

    /// Reads this member's view without keeping the member alive, for metrics.
    pub fn weak_status(&self) -> impl Fn() -> MoveStatusResponse + Send + Sync + use<> {
        let local = Arc::downgrade(&self.local);
        move || {
            local
                .upgrade()
                .map(|local| status::of(&local))
                .unwrap_or_default()
        }
    }

    /// The leader's view, or else this member's.
    pub async fn status(&self) -> MoveStatusResponse {
        match timeout(STATUS_TIMEOUT, Question::default().ask(&self.local)).await {
            Ok(Ok(answer)) => answer.status,
            _ => MoveStatusResponse {
                problem: LEADERLESS.to_owned(),
                next: "start this cluster's members, and do not lift a fence by hand meanwhile"
                    .to_owned(),
                ..self.local_status()
            },
        }
    }

    /// Has the leader run a verb. `replicates_back`: after a cut from etcd, it keeps etcd current.
    /// The operator gave the command `age_millis` ago, and an abort since then ends it.
    ///
    /// # Errors
    /// Another verb runs, or the leader was lost.
    pub async fn act(
        &self,
        request: MoveRequest,
        replicates_back: bool,
        age_millis: u64,
    ) -> Result<MoveResponse, Refusal> {
        let mut question = Question {
            job: rand::random_range(1..=u64::MAX),
            request: Some(request),
            replicates_back,
            age_millis,
            ..Question::default()
        };
        loop {
            let answer = question.ask(&self.local).await?;
            if let Some(outcome) = answer.outcome {
                return Ok(MoveResponse {
                    status: Some(answer.status),
                    ..outcome
                });
            }
            question.request = None;
        }
    }

    /// Passes a standby's announcement, and the id of its `promotion`, to the leader.
    ///
    /// # Errors
    /// The standby is not this cluster's, or there is no leader.
    pub async fn announce(
        &self,
        standby: AnnounceRequest,
        promotion: Option<u64>,
    ) -> Result<AnnounceResponse, Refusal> {
        let question = Question {
            standby: Some(standby),
            promotion,
            ..Question::default()
        };
        let answer = question.ask(&self.local).await?;
        answer.announced.ok_or(Refusal::Unknown)
    }

    /// This member's changes after a revision, or from now on.
    ///
    /// # Errors
    /// They are compacted, or there is no quorum.
    pub async fn feed(
        &self,
        after: Option<i64>,
    ) -> Result<BoxStream<'static, Result<FeedResponse, Error>>, Error> {
        Ok(feed::open(Arc::clone(&self.local), after).await?.boxed())
    }

    /// Answers a member's call, without its first byte. At an error, that member asks again.
    #[inline(never)]
    pub fn answer(self, question: Bytes) -> BoxFuture<'static, Result<Bytes, Error>> {
        async move {
            let (question, term) = (
                Question::decode(question)?,
                self.local.term().ok_or(Error::Superseded)?,
            );
            let mut answer = Answer::default();
            if let Err(error) = self.decide(question, term, &mut answer).await {
                answer.refusal = Some(error_chain(&error));
                answer.reason = error.reason().map_or("", Reason::name).to_owned();
            }
            self.await_first_check().await;
            answer.status = self.local_status();
            let users_at = self.local.figures.borrow().users_current_at;
            let age = users_at.and_then(|at| at.elapsed().as_millis().try_into().ok());
            answer.users_age_millis = Some(age.unwrap_or(u64::MAX));
            let left = self.local.steady_window_left();
            answer.window_left_seconds = left.and_then(|it| it.as_secs().try_into().ok());
            answer
                .etcd_members
                .clone_from(&self.local.figures.borrow().etcd_members);
            answer.is_cut_off = self.is_cut_off();
            answer.avoided_id = self.local.link.as_ref().map_or(0, Link::avoided_id);
            Ok(answer.encode_to_vec().into())
        }
        .boxed()
    }

    /// Gives a new leader a moment for its first look at etcd, so that a sound fence shows no
    /// problem.
    async fn await_first_check(&self) {
        let mut figures = self.local.figures.subscribe();
        let checked = figures.wait_for(|it| !status::is_fence_unchecked(&self.local, it));
        let _ = timeout(STATUS_TIMEOUT / 2, checked).await;
    }

    async fn decide(
        &self,
        question: Question,
        term: u64,
        answer: &mut Answer,
    ) -> Result<(), Error> {
        let Shared { jobs, work, .. } = &*self.shared;
        if question.lease_id != 0 {
            let Work::Following(following) = work.borrow().clone() else {
                return Err(Error::Superseded);
            };
            following
                .copy_lease(question.lease_id, question.expects_lease)
                .await?;
            answer.has_copied_lease = true;
        }
        if question.member_id != 0 {
            self.compare_access(&question).await;
        }
        if let Some(text) = question.redial_failure
            && (text.contains(TWO_CLUSTERS) || self.local.split_problem().is_none())
        {
            *self.local.peer_redial_failure.lock() = Some((text, Instant::now()));
        }
        if let Some(standby) = question.standby {
            answer.announced = Some(feed::hear(&self.local, standby, question.promotion).await?);
        }
        if question.job == 0 && self.local.mark().unsettled() != MovePhase::None {
            // This status advises lifting a fence by hand, which a deposed leader must not do.
            within(STATUS_TIMEOUT, "a quorum", self.local.gate.pass()).await??;
        }
        if question.job != 0 {
            let mut outcome = match (jobs.find(question.job), question.request) {
                (Some(outcome), _) => outcome,
                (None, Some(request)) => {
                    let verb = Verb {
                        local: Arc::clone(&self.local),
                        term,
                        work: work.subscribe(),
                        request,
                        replicates_back: question.replicates_back,
                        response: MoveResponse::default(),
                        interruption: Arc::default(),
                    };
                    let age = Duration::from_millis(question.age_millis);
                    jobs.start(question.job, verb, age).ok_or(Error::Busy)?
                }
                (None, None) => return Err(Error::Superseded),
            };
            // A shutdown drops the verb's task, which then never has an outcome.
            if let Ok(Err(_)) = timeout(POLL_TIMEOUT, outcome.wait_for(Option::is_some)).await {
                return Err(Error::Superseded);
            }
            answer.outcome = outcome.borrow().clone();
        }
        Ok(())
    }

    /// Notes a member without `--follow`. A leader that lacks the flag, or a way to the source,
    /// makes way for a member that has it.
    async fn compare_access(&self, question: &Question) {
        let (local, member_id) = (&self.local, question.member_id);
        let awaits_seed = local.phase() == MovePhase::None && local.state.is_empty();
        let lacks_flag = local.link.is_none() && (local.needs_source() || awaits_seed);
        if !question.has_source {
            *local.unconfigured.lock() = Some((member_id, Instant::now()));
        } else if (lacks_flag || question.reaches_source && self.stays_cut_off().await)
            && local.node.voters().contains(&member_id)
        {
            match lacks_flag {
                true => tracing::warn!(
                    "this member has no --follow, and hands leadership to one that has"
                ),
                false => tracing::warn!(
                    "this member cannot reach the source, and hands leadership to one that can"
                ),
            }
            // That member asks again in a second.
            let _ = local.node.transfer_leadership(Some(member_id), TICK).await;
        }
    }

    /// Tries once more, because the source may have come back for all members.
    async fn stays_cut_off(&self) -> bool {
        if let Some(link) = &self.local.link {
            let _ = timeout(TICK, link.connect(Prefer::Leader)).await;
        }
        self.is_cut_off()
    }

    fn is_cut_off(&self) -> bool {
        let local = &self.local;
        (local.needs_source() || local.phase() == MovePhase::Seeding)
            && (local.link.as_ref()).is_some_and(|link| link.unreachable_time() > CUT_OFF_MAX)
    }

    /// Keeps the metrics and the lag current on a member that does not lead.
    async fn copy_figures(&self) {
        let (local, mut reaches_source) = (&self.local, false);
        let is_involved = || local.link.is_some() || local.needs_source();
        loop {
            // No later answer would replace a problem from a phase that has ended.
            if !is_involved() && local.term().is_none() {
                local.report(None);
            }
            local.moving.wait_for(|_| is_involved()).await;
            if local.term().is_some() {
                local.sample_revision(local.phase(), local.revision());
            }
            let (asked, epoch) = (Instant::now(), local.mark().epoch);
            let question = Question {
                member_id: local.member_id,
                has_source: local.link.is_some(),
                reaches_source: std::mem::take(&mut reaches_source),
                redial_failure: local.own_redial_problem(),
                ..Question::default()
            };
            if local.term().is_none()
                && let Ok(answer) = question.ask(&self.local).await
                && local.term().is_none()
            {
                local.sample_revision(answer.status.phase(), answer.status.revision);
                local.figures.send_modify(|it| answer.update(it, asked));
                if let Some(seconds) = answer.window_left_seconds {
                    let left = Duration::from_secs(seconds.into());
                    local.adopt_window(answer.status.way_back_until, left);
                }
                if let Some(link) = &local.link {
                    link.avoid(answer.avoided_id);
                    reaches_source =
                        answer.is_cut_off && link.connect(Prefer::Leader).await.is_ok();
                }
            }
            // At the end of a seed, calls wait until this member knows the age of the users.
            let _ = timeout(TICK, local.moving.wait_for(|mark| mark.epoch != epoch)).await;
        }
    }

    async fn log_phases(&self) {
        let local = &self.local;
        while local.link.is_some() && local.gate.pass().await.is_err() {
            sleep(TICK).await;
        }
        loop {
            let status = self.local_status();
            if let (MovePhase::Following, Some(problem)) = (status.phase(), local.open_port()) {
                tracing::warn!(problem, "the source's data is unprotected on this member");
            }
            match status.phase() {
                MovePhase::None if local.link.is_none() => {}
                MovePhase::None => {
                    tracing::warn!(reason = status.next, "--follow has no effect now")
                }
                phase => {
                    let (revision, next) = (status.revision, &status.next);
                    tracing::info!(?phase, revision, next, "the move is in a new phase");
                }
            }
            let has_changed = || local.phase() != status.phase();
            match status.phase() {
                // Another member's client can end the wait for a seed, without a change of the
                // mark.
                MovePhase::Seeding => local.applied.wait_until(has_changed).await,
                _ => local.moving.wait_for(|_| has_changed()).await,
            }
        }
    }
}
