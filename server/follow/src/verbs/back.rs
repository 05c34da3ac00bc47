//! The return to etcd: replay the changes, hold the writes for the last ones, and follow again.

use std::time::Duration;

use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::{MovePhase, finding::Kind};
use quoin_proto::reason::FELL_BACK;
use quoin_state::moving::MoveStep;
use tokio::time::{Instant, timeout};

use super::verb::Verb;
use crate::error::{Error, Result};
use crate::member::{Concern, TICK, step};
use crate::outbound::{Guarding, Pace, Steering, renewals_in_flight};
use crate::{notes::Note, source::Connection};

/// How long etcd's lag may fail to shrink, beyond the quiet time that precedes the first write.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Each round leaves a smaller backlog for the pause, if etcd keeps up.
const ROUNDS_MAX: usize = 3;

/// The calls to etcd in the last round, apart from renewals.
const LAST_ROUND_CALLS: u32 = 10;

/// With one of these, a lease would run out once the fence is lifted.
const LINK_CONCERNS: [Concern; 2] = [Concern::SlowLink, Concern::Renewals];

/// Ends the operator's confirmation with the verb, so that the guard fences etcd again.
struct SteeringGuard<'a>(&'a Guarding);

impl Drop for SteeringGuard<'_> {
    fn drop(&mut self) {
        *self.0.steering.lock() = Steering::Idle;
        self.0.wake.notify_one();
    }
}

impl Verb {
    /// quoinctl also asks for this when it has seen the members' hashes differ. Their own
    /// comparison then takes the wrong member out of service.
    pub(super) async fn rehearse_back(&mut self) -> Result<()> {
        self.back(true).await?;
        if self.local.members().len() > 1 {
            self.local.begin_hash().await?;
        }
        Ok(())
    }

    pub(super) async fn back(&mut self, is_rehearsal: bool) -> Result<()> {
        let guarding = self.guarding().await?;
        let session = &guarding.session;
        let etcd = session.link()?.shared_now().await?;
        if !is_rehearsal {
            Note::RollbackBegun.set(session, true).await?;
        }
        self.check_alarms(&etcd).await?;
        self.check_clients(&etcd, None).await?;
        for concern in LINK_CONCERNS {
            let problem = session.figures.borrow().concerns.get(&concern).cloned();
            if let Some(problem) = problem {
                self.note(Kind::Obstacle, problem);
            }
        }
        let is_fenced = !guarding.may_write();
        if is_fenced {
            self.check_fenced_hashes().await?;
        }
        if is_fenced && is_rehearsal {
            return self.forecast(&etcd).await;
        }
        if !self.may_go_on() {
            return Ok(());
        }
        let _steering = SteeringGuard(&guarding);
        let is_forced = self.request.force && !is_rehearsal;
        *guarding.steering.lock() = Steering::CatchingUp { is_forced };
        if is_fenced {
            // A round that has only checked the fence, in this same instant, is no catch-up.
            session.figures.send_modify(|it| it.current_at = None);
        }
        catch_up(&guarding).await?;
        self.check_hashes().await?;
        if !self.may_go_on() {
            return Ok(());
        }
        *guarding.steering.lock() = Steering::Rehearsing { is_forced };
        let mut pause = Duration::MAX;
        for _ in 0..ROUNDS_MAX {
            if pause > self.pause_max() / 10 {
                pause = catch_up(&guarding).await?;
            }
        }
        *guarding.steering.lock() = Steering::CatchingUp { is_forced };
        self.estimate_pause(pause);
        match is_rehearsal || !self.may_go_on() {
            true => Ok(()),
            false => self.hold_and_return(&guarding).await,
        }
    }

    /// Estimates a rollback without lifting the fence.
    async fn forecast(&mut self, etcd: &Connection) -> Result<()> {
        let local = self.local.clone();
        let pace = Pace::estimate(&local, etcd).await?;
        let mut figures = local.figures.borrow().clone();
        figures.concerns.remove(&Concern::Pace);
        let is_link_slow = LINK_CONCERNS.map(|it| figures.concerns.remove(&it)) != [None, None];
        let problems = figures.concerns.into_values().chain([figures.problem]);
        for problem in problems.filter(|it| !it.is_empty()) {
            self.note(Kind::Warning, problem);
        }
        let backlog = local.revision() - local.mark().mirrored_revision;
        match pace.rollback_time(backlog as f64) {
            Ok(_) if is_link_slow => {}
            Ok(time) => self.note(
                Kind::Ok,
                format!("etcd lacks {backlog} revisions, and their replay would take {time}"),
            ),
            Err(problem) => self.note(Kind::Warning, problem),
        }
        let renewals = local.lessor.leases_count() / renewals_in_flight(etcd);
        self.estimate_pause(pace.round_trip * (LAST_ROUND_CALLS + renewals as u32));
        Ok(())
    }

    async fn hold_and_return(&mut self, guarding: &Guarding) -> Result<()> {
        let session = &guarding.session;
        let _activity = session.begin("returning to etcd");
        step(|| {
            failpoint!("move-back-before-hold");
        })
        .await;
        let (began, _ends) = (Instant::now(), session.ended.drop_guard_ref());
        self.decide();
        session.commit(MoveStep::Hold(())).await?;
        guarding.wake.notify_one();
        let decided = session
            .moving
            .wait_for(|mark| mark.phase() != MovePhase::Returning);
        let problem = tokio::select! {
            biased;
            _ = timeout(self.pause_max(), decided) => session.figures.borrow().problem.clone(),
            name = self.interruption.by.wait() => Error::EndedBy(name).to_string(),
        };
        self.conclude(session).await?;
        if !session.mark().follows() {
            let problem = if problem.is_empty() {
                "etcd did not catch up within --max-pause"
            } else {
                &problem
            };
            self.note(
                Kind::Failure,
                format!("the return {FELL_BACK}, and this cluster takes the writes: {problem}"),
            );
        } else if self.following().await.is_ok() {
            self.note(
                Kind::Ok,
                "etcd has every change and takes the writes; this cluster follows it",
            );
        } else {
            self.note(
                Kind::Warning,
                "this cluster follows again, but has lost etcd, which may still be fenced",
            );
        }
        self.set_pause(began.elapsed());
        Ok(())
    }
}

/// Waits for a round of the mirror that begins now, and returns how long that took.
async fn catch_up(guarding: &Guarding) -> Result<Duration> {
    let (session, wake, obstacle) = (&guarding.session, &guarding.wake, &guarding.obstacle);
    let activity = session.begin("writing changes to etcd");
    let (began, mut figures) = (Instant::now(), session.figures.subscribe());
    let (mut least_lag, mut shrunk, mut mirrored) = (i64::MAX, began, 0);
    wake.notify_one();
    while timeout(TICK, figures.wait_for(|it| it.current_at >= Some(began)))
        .await
        .is_err()
    {
        let before = std::mem::replace(&mut mirrored, session.mark().mirrored_revision);
        let lag = session.revision() - mirrored;
        activity.set(format!("writing changes to etcd: {lag} revisions left"));
        if lag < least_lag {
            (least_lag, shrunk) = (lag, Instant::now());
        } else if mirrored == before && guarding.is_writing_leases() {
            // One round may grant or revoke thousands, and replays nothing meanwhile.
            shrunk += TICK;
        }
        if !session.mark().has_way_back() || session.ended.is_cancelled() {
            return Err(Error::Superseded);
        }
        if let Some(obstacle) = obstacle.lock().take() {
            return Err(Error::RollbackStopped(obstacle));
        }
        if shrunk.elapsed() > STALL_TIMEOUT + session.proposer.timeout() {
            let problem = Some(figures.borrow().problem.clone()).filter(|it| !it.is_empty());
            let slow = "etcd does not catch up; it needs fewer writes or leases, a faster link, \
                        or a stop and `quoinctl export --to-etcd`";
            return Err(Error::RollbackStopped(problem.unwrap_or(slow.to_owned())));
        }
    }
    // A round without a way back ends at once.
    let is_open = session.mark().has_way_back();
    is_open.then(|| began.elapsed()).ok_or(Error::Superseded)
}
