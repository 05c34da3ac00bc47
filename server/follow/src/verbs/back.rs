//! The return to etcd: hold the writes, let the mirror finish, and follow again.

use std::time::Duration;

use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::{MovePhase, finding::Kind};
use quoin_proto::reason::FELL_BACK;
use quoin_state::moving::MoveStep;
use tokio::time::{Instant, timeout};

use super::verb::Verb;
use crate::error::{Error, Result};
use crate::member::{TICK, step};
use crate::outbound::{Guarding, Steering};

/// How long etcd's lag may fail to shrink, beyond the quiet time that precedes the first write.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Each round leaves a smaller backlog for the pause, if etcd keeps up.
const ROUNDS_MAX: usize = 3;

/// Resets the mirror's steering when the verb ends.
struct SteeringGuard<'a>(&'a Guarding);

impl Drop for SteeringGuard<'_> {
    fn drop(&mut self) {
        *self.0.steering.lock() = Steering::Idle;
    }
}

impl Verb {
    pub(super) async fn back(&mut self, is_rehearsal: bool) -> Result<()> {
        let guarding = self.guarding().await?;
        let session = &guarding.session;
        let etcd = session.link()?.shared().await?;
        self.check_alarms(&etcd).await?;
        self.check_clients(&etcd, None).await?;
        if !self.may_go_on() {
            return Ok(());
        }
        let _steering = SteeringGuard(&guarding);
        let is_forced = self.request.force && !is_rehearsal;
        *guarding.steering.lock() = Steering::CatchingUp { is_forced };
        catch_up(&guarding).await?;
        self.check_hash(None).await?;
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

    async fn hold_and_return(&mut self, guarding: &Guarding) -> Result<()> {
        let session = &guarding.session;
        let _activity = session.begin("returning to etcd");
        step(|| {
            failpoint!("move-back-before-hold");
        })
        .await;
        let (began, _ends) = (Instant::now(), session.ended.drop_guard_ref());
        session.commit(MoveStep::Hold(())).await?;
        guarding.wake.notify_one();
        let decided = session
            .moving
            .wait_for(|mark| mark.phase() != MovePhase::Returning);
        let _ = timeout(self.pause_max(), decided).await;
        let problem = session.figures.borrow().problem.clone();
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
async fn catch_up(Guarding { session, wake, .. }: &Guarding) -> Result<Duration> {
    let activity = session.begin("writing changes to etcd");
    let (began, mut figures) = (Instant::now(), session.figures.subscribe());
    let (mut least_lag, mut shrunk) = (i64::MAX, began);
    wake.notify_one();
    while timeout(TICK, figures.wait_for(|it| it.current_at >= Some(began)))
        .await
        .is_err()
    {
        let lag = session.revision() - session.mark().mirrored_revision;
        activity.set(format!("writing changes to etcd: {lag} revisions left"));
        if lag < least_lag {
            (least_lag, shrunk) = (lag, Instant::now());
        }
        if !session.mark().has_way_back() || session.ended.is_cancelled() {
            return Err(Error::Superseded);
        }
        if shrunk.elapsed() > STALL_TIMEOUT + session.proposer.timeout() {
            return Err(Error::TimedOut(
                "etcd to catch up; if the status names no problem, write less",
            ));
        }
    }
    Ok(began.elapsed())
}
