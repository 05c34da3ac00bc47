//! The cut: commit the intent, fence the source, drain it, and open.
//!
//! Whatever fails after the intent, the next session's `Attach` commits `Following`, unless `Open`
//! is in the log before it. Only then is the fence lifted.

use std::time::Duration;

use futures_util::future::try_join;
use quoin_base::error_chain::error_chain;
use quoin_failpoint::failpoint;
use quoin_proto::etcdserverpb::AlarmMember;
use quoin_proto::quoinapipb::{
    MovePhase, MoveStatusResponse, SourceKind, finding::Kind, move_request,
};
use quoin_proto::quoinpb::command::Request;
use quoin_proto::reason::{FELL_BACK, UNFENCED};
use quoin_state::moving::{MoveStep, Opening};
use quoin_state::proposal::{ApplyError, ProposalError};
use quoin_state::replica::SurvivorNote;
use tokio::time::{Instant, sleep};

use super::verb::{SESSION_TIMEOUT, Verb, Work};
use crate::error::{Error, LEADERLESS, Result, within};
use crate::inbound::{Following, Polls};
use crate::outbound::{FENCE_UNCONFIRMED, Pace, last_shared, renew_before_fence};
use crate::source::fence::{self, Fence};
use crate::source::{Connection, lookout::Lookout, path};
use crate::status::RECORDING;
use crate::{member::TICK, member::step, notes::Note, rival};

/// etcd's leader may apply a grant later than the member that lists it.
const LEASE_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Enough for a volume that is a dozen switchovers old.
const ATTEMPTS_MAX: u32 = 16;

/// Sessions that a preflight check may need.
const SESSIONS_MAX: u32 = 3;
/// A smaller error is negligible beside a rollback window.
const CLOCK_ERROR_SECONDS_MAX: u64 = 10;

impl Verb {
    /// The leader begins a new session when it leaves a slow member of the source, which voids the
    /// steps of the old one. Before the fence nothing has changed, so the verb starts over.
    pub(super) async fn rehearse_and_cut(&mut self) -> Result<()> {
        let (before, epoch) = (self.response.clone(), self.local.mark().epoch);
        let mut sessions_count = 1;
        loop {
            let ended = match self.rehearse_cut().await {
                Ok(lookout) if self.is_cut_due() => self.cut(lookout.as_ref()).await,
                rehearsed => rehearsed.map(drop),
            };
            let mark = self.local.mark();
            let is_untouched = mark.epoch == epoch && !mark.is_halted;
            match ended {
                Err(error) if error.is_void() && is_untouched && sessions_count < SESSIONS_MAX => {
                    tracing::info!("the leader has begun a new session; repeating the checks");
                    self.response.clone_from(&before);
                    sessions_count += 1;
                }
                ended => return ended,
            }
        }
    }

    fn is_cut_due(&self) -> bool {
        self.request.verb() == move_request::Verb::Cut && self.may_go_on()
    }

    async fn rehearse_cut(&mut self) -> Result<Option<Lookout>> {
        let following = self.following().await?;
        let Following {
            session, source, ..
        } = &*following;
        catch_up(&following).await?;
        if let Some(polls) = &following.polls {
            if let Err(error) = Box::pin(following.verify_users()).await {
                let text = format!("etcd's users were not compared: {}", error_chain(&error));
                self.note(Kind::Obstacle, text);
            }
            let _activity = session.begin("comparing leases and users");
            following.sync_users().await?;
            polls.lock().await.sync(true).await?;
        }
        self.check_present(&following).await?;
        if source.is_etcd() {
            self.forecast_rollback(source).await?;
        }
        self.estimate_pause(dry_run(&following).await?);
        // These can take so long that the findings above are outdated. The first ends the session.
        let began = Instant::now();
        self.check_hashes().await?;
        let lookout = match source.is_etcd() {
            true => self.check_stragglers().await?,
            false => None,
        };
        if self.may_go_on() && began.elapsed() > TICK / 2 {
            let following = self.following().await?;
            self.check_present(&following).await?;
        }
        Ok(lookout)
    }

    /// The checks that are short, and whose subjects can change at any time.
    async fn check_present(&mut self, following: &Following) -> Result<()> {
        let (session, source) = (&following.session, &following.source);
        if let Err(error) = session.check_flags() {
            self.note(Kind::Obstacle, error.to_string());
        }
        self.check_alarms(source).await?;
        if let Some((kind, text)) = rival::finding(session) {
            self.note(kind, text);
        }
        // A Quoin refuses a second switchover. An etcd forgets the first with its alarm.
        self.note_survivor(
            if source.is_etcd() {
                Kind::Obstacle
            } else {
                Kind::Warning
            },
            "if that happened, restart those that watch, or stop the source and run `quoinctl move \
             promote`",
        );
        if let Some(problem) = session.open_port() {
            self.note(Kind::Obstacle, problem);
        }
        if source.is_etcd() {
            self.check_etcd_quota().await?;
            self.check_left_behind(source).await?;
            self.check_clients_beside(following).await?;
        } else {
            self.check_primary(&primary_status(following).await?);
        }
        Ok(())
    }

    /// The leader's next session may watch another member. Its stream would pass for a client
    /// there, and a client's at the first member for the leader's.
    pub(super) async fn check_clients_beside(&mut self, following: &Following) -> Result<()> {
        let etcd = &following.source;
        self.check_clients(etcd, Some(etcd.member_id)).await?;
        match following.session.ended.is_cancelled() {
            true => Err(ProposalError::Apply(ApplyError::Superseded).into()),
            false => Ok(()),
        }
    }

    async fn forecast_rollback(&mut self, etcd: &Connection) -> Result<()> {
        let seconds = match (self.request.way_back_seconds, self.replicates_back) {
            (0, _) => return Ok(()),
            (seconds, false) => seconds,
            (_, true) => {
                let text = format!(
                    "{UNFENCED}, so another client's write there is lost; close its client port \
                     to all but this cluster"
                );
                self.note(Kind::Warning, text);
                0
            }
        };
        if let Some(text) = self.local.old_release_problem() {
            self.note(Kind::Obstacle, text);
        }
        let error_seconds = self.local.clock.offset().unsigned_abs() / 1000;
        if error_seconds > CLOCK_ERROR_SECONDS_MAX && !self.local.clock.is_agreed() {
            let text = format!(
                "the members' clocks differ by {error_seconds} s and have no majority, so the \
                 rollback window may end that much early or late; start all members, and correct \
                 the clocks"
            );
            self.note(Kind::Obstacle, text);
        }
        let pace = Pace::estimate(&self.local, etcd).await?;
        match pace.rollback_time(pace.write_rate * f64::from(seconds)) {
            Ok(time) => self.note(
                Kind::Ok,
                format!(
                    "at the present rate of writes, a rollback at the end of --way-back would \
                     take {time}"
                ),
            ),
            Err(problem) => self.note(Kind::Warning, problem),
        }
        Ok(())
    }

    fn check_primary(&mut self, status: &MoveStatusResponse) {
        // As a standby, the source would no longer look for its own former primary or etcd.
        let has_third = ![0, self.local.cluster_id].contains(&status.source_cluster_id);
        if !status.problem.is_empty() {
            let is_forgotten = has_third && status.source_kind() == SourceKind::Quoin
                || status.problem.contains(FENCE_UNCONFIRMED);
            // Only the source's leader knows whether its archive records this standby.
            let may_be_unrecorded =
                status.problem.contains(RECORDING) || status.problem == LEADERLESS;
            // A new leader here may not have heard that rival yet.
            let has_rival = rival::is_named_in(&status.problem);
            let kind = match is_forgotten || may_be_unrecorded || has_rival {
                true => Kind::Obstacle,
                false => Kind::Warning,
            };
            self.note(kind, format!("the source reports: {}", status.problem));
        }
        if status.phase() != MovePhase::Open {
            self.note(
                Kind::Failure,
                "the source takes no writes itself; see `quoinctl move status` there",
            );
        } else if status.way_back_until != 0 {
            self.note(
                Kind::Failure,
                "the source has a rollback window; run `quoinctl move finish` there",
            );
        } else if status.source_endpoints.is_empty() {
            self.note(
                Kind::Warning,
                "the source has no --follow, and needs it to become this cluster's standby",
            );
        } else if !status.source_endpoints.iter().any(|it| self.is_own_url(it)) {
            let text = format!(
                "the source's --follow is {}, which no member here advertises; unless it leads \
                 here, the source will not become this cluster's standby",
                status.source_endpoints.join(",")
            );
            self.note(Kind::Warning, text);
        }
    }

    fn is_own_url(&self, url: &String) -> bool {
        let members = self.local.cluster.members(self.local.node.membership());
        members.iter().any(|it| it.client_urls.contains(url))
    }

    async fn cut(&mut self, lookout: Option<&Lookout>) -> Result<()> {
        // A standby on an old volume reuses epochs, so its source takes the request for a late
        // one, and stays open. Each attempt raises the epoch.
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt_cut(lookout).await {
                Err(Error::Ignored) => {}
                ended => return ended,
            }
        }
        self.attempt_cut(lookout).await
    }

    async fn attempt_cut(&mut self, lookout: Option<&Lookout>) -> Result<()> {
        let following = self.following().await?;
        let session = &following.session;
        let _activity = session.begin("cutting");
        let mut polls = match &following.polls {
            Some(polls) => Some(polls.lock().await),
            None => None,
        };
        if let Some(polls) = &mut polls {
            following.sync_users().await?;
            polls.sync(false).await?;
            if self.request.way_back_seconds > 0 {
                renew_before_fence(session).await?;
            }
        }
        if following.source.is_etcd() {
            // Beside NOSPACE, the fence of a cut that falls back could not be lifted.
            let fence = Fence::of(&session.mark());
            fence::refuse_others(&fence.sort_alarms(&following.source).await?.1)?;
            // The poll above has failed if etcd had the fence of a missed cutover.
            if let Some(note) = SurvivorNote::before_cut(&session.mark(), &session.cluster) {
                Box::pin(session.proposer.propose(Request::MemberAttributes(note))).await?;
            }
        }
        catch_up(&following).await?;
        step(|| {
            failpoint!("move-before-intent");
        })
        .await;
        let (began, _ends) = (Instant::now(), session.ended.drop_guard_ref());
        let epoch = session.mark().epoch;
        let opened = self
            .fence_and_open(&following, polls.as_deref_mut(), lookout)
            .await;
        self.set_pause(began.elapsed());
        if let Err(error) = opened {
            self.conclude(session).await?;
            if session.mark().follows() {
                let has_begun = !error.is_void() || session.mark().epoch != epoch;
                if matches!(error, Error::Ignored) || !has_begun {
                    return Err(error);
                }
                self.note(
                    Kind::Failure,
                    format!(
                        "the cut {FELL_BACK}, and can be repeated: {}",
                        error_chain(&error)
                    ),
                );
                return self.await_settled().await;
            }
        }
        let revision = session.mark().cut_revision;
        self.note(
            Kind::Ok,
            format!("fenced the source at revision {revision}; this cluster takes the writes"),
        );
        if self.replicates_back
            && session.mark().has_way_back()
            && let Err(error) = Note::ReverseReplication.write(session, "on").await
        {
            let text = format!("etcd may stay fenced until `quoinctl move back`: {error}");
            self.note(Kind::Warning, text);
        }
        if following.source.is_etcd() {
            // Without the note, the guard compares with the history for as long as that lasts.
            let _ = last_shared::note(session, revision).await;
        } else {
            let released = |work: &Work| matches!(work, Work::Released(_)).then_some(());
            match self.wait_for("the source", released).await {
                Ok(()) => self.note(
                    Kind::Ok,
                    "the old source takes no writes, and follows this cluster if it has --follow",
                ),
                Err(_) => self.note(
                    Kind::Warning,
                    "the old source stays fenced, and becomes a standby when it is reached again",
                ),
            }
        }
        Ok(())
    }

    async fn fence_and_open(
        &self,
        following: &Following,
        polls: Option<&mut Polls>,
        lookout: Option<&Lookout>,
    ) -> Result<()> {
        let session = &following.session;
        let _held = following.leases.hold().await;
        session.commit(MoveStep::Cut(())).await?;
        let drained = async {
            step(|| {
                failpoint!("move-before-fence");
            })
            .await;
            match polls {
                Some(polls) => fence_and_drain_etcd(following, polls, lookout).await,
                None => drain_quoin(following).await,
            }
        };
        let drained = within(
            self.pause_max(),
            "the fence and the last changes",
            session.ended.run_until_cancelled(drained),
        );
        let mut opening = drained
            .await?
            .ok_or(Error::Fence("the stream of changes broke"))??;
        if following.source.is_etcd() && self.request.way_back_seconds > 0 {
            opening.way_back_until =
                self.local.clock.now() + 1000 * i64::from(self.request.way_back_seconds);
        }
        step(|| {
            failpoint!("move-before-open");
        })
        .await;
        self.decide();
        session.commit(MoveStep::Open(opening)).await
    }
}

async fn catch_up(
    Following {
        session, source, ..
    }: &Following,
) -> Result<()> {
    within(
        SESSION_TIMEOUT,
        "this cluster to catch up",
        session.reached(source.revision().await?),
    )
    .await
}

/// The source's status, once it has recorded this standby in its archive or failed to.
async fn primary_status(following: &Following) -> Result<MoveStatusResponse> {
    // The leader there looks at its archive when it hears a standby.
    following.session.announce(&following.source).await?;
    let settled = async {
        loop {
            let status: MoveStatusResponse = following.source.call(path::MOVE_STATUS, &()).await?;
            if status.activity != RECORDING {
                return Ok(status);
            }
            sleep(TICK / 20).await;
        }
    };
    within(SESSION_TIMEOUT, "the source's archive", settled).await?
}

/// Times the calls and commits of a cut, with harmless ones in place of the fence and the phases.
async fn dry_run(following: &Following) -> Result<Duration> {
    let Following {
        session, source, ..
    } = following;
    let mut polls = match &following.polls {
        Some(polls) => Some(polls.lock().await),
        None => None,
    };
    let began = Instant::now();
    for _ in 0..2 {
        session.commit(MoveStep::Rows(Default::default())).await?;
    }
    fence::alarms(source).await?;
    catch_up(following).await?;
    if let Some(polls) = &mut polls {
        polls.differences(|_| false).await?;
        session.has_users_of(source).await?;
        fence::alarms(source).await?;
        source.revision().await?;
    }
    Ok(began.elapsed())
}

async fn fence_and_drain_etcd(
    following: &Following,
    polls: &mut Polls,
    lookout: Option<&Lookout>,
) -> Result<Opening> {
    let session = &following.session;
    let raised = Fence::of(&session.mark()).raise(&following.source).await?;
    let confirmed = async {
        match lookout {
            Some(lookout) => lookout.clone().confirm(session.link()?).await,
            None => Ok(()),
        }
    };
    Ok(try_join(drain_etcd(following, polls, raised), confirmed)
        .await?
        .0)
}

async fn drain_etcd(
    Following {
        session, source, ..
    }: &Following,
    polls: &mut Polls,
    raised: AlarmMember,
) -> Result<Opening> {
    let fence = Fence::of(&session.mark());
    before_drain().await;
    // etcd 3.4 answers an alarm without a revision.
    let revision = source.revision().await?;
    session.reached(revision).await;
    let rows = loop {
        match polls.differences(|_| false).await? {
            (rows, true) => break rows,
            _ => sleep(LEASE_RETRY_PAUSE).await,
        }
    };
    step(|| {
        failpoint!("move-before-check");
    })
    .await;
    if !session.has_users_of(source).await? {
        return Err(Error::Fence("etcd's users or roles have changed"));
    }
    let alarms = fence::alarms(source).await?;
    if !alarms.contains(&raised) {
        return Err(Error::Fence("the alarm was disarmed"));
    }
    if !alarms.iter().all(|alarm| fence.covers(alarm)) {
        return Err(Error::Fence(
            "etcd has another alarm, or another cluster's fence",
        ));
    }
    if source.revision().await? != revision {
        return Err(Error::Fence("etcd has taken a write"));
    }
    Ok(Opening {
        revision,
        rows,
        way_back_until: 0,
    })
}

async fn drain_quoin(
    Following {
        session,
        source,
        index,
        ..
    }: &Following,
) -> Result<Opening> {
    let fenced = session.announce(source).await?;
    if fenced.phase() == MovePhase::Open {
        return Err(Error::Ignored);
    }
    if (fenced.phase(), fenced.fenced_by) != (MovePhase::Fenced, session.mark().instance) {
        return Err(Error::Fence(
            "the source refused it; see `quoinctl move status` there",
        ));
    }
    before_drain().await;
    if quoin_failpoint::planted!("move-open-before-drain") {
        return Ok(Opening {
            revision: session.revision(),
            ..Opening::default()
        });
    }
    let _ = index
        .subscribe()
        .wait_for(|index| *index >= fenced.index)
        .await;
    Ok(Opening {
        revision: fenced.revision,
        ..Opening::default()
    })
}

async fn before_drain() {
    step(|| {
        failpoint!("move-before-drain");
    })
    .await;
}
