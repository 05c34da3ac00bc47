//! The leader's session after a cut from etcd.
//!
//! Each round makes sure that the fence stands and that etcd has made no revision of its own. If
//! the operator allows it, the round replays the new changes instead of fencing, and in `Returning`
//! it hands over.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::MovePhase;
use quoin_state::apply::PLACEHOLDER_TTL;
use quoin_state::moving::{MoveMark, MoveStep};
use tokio::time::{Instant, timeout};

use super::last_shared::{self, OTHER_HISTORY, OTHER_USERS};
use super::mirror::{Mirror, OUT_OF_TURN, Progress};
use super::window::{Guarding, Steering};
use super::{lookout, outlook, renewals::Renewals, settling::Unanswered, strays};
use crate::error::{Error, Result, within};
use crate::member::{Concern, Local, TICK, step};
use crate::source::{Connection, Link, fence};
use crate::{notes::Note, session::Session};

const COMPARE_TIMEOUT: Duration = Duration::from_secs(30);
/// Beyond this, the mark lists no stray revisions, and the status names only their range.
const PROBLEM_BYTES_MAX: usize = 2000;
/// Ends the mark's problem from the close of a rollback window until the leader has seen the fence.
/// The text is stored and matched, so it cannot change (docs/formats/move.md).
pub(crate) const FENCE_UNCONFIRMED: &str =
    "etcd has not confirmed its fence, so it may take writes";
const SEPARATOR: &str = ". Also: ";

/// Runs until dropped.
pub(crate) async fn run(guarding: &Guarding) -> Infallible {
    let (session, renewals) = (&guarding.session, &Renewals::default());
    let mut mirror = Mirror::new(guarding, renewals);
    let rounds = async {
        let mut failures_count = 0_u64;
        loop {
            let result = Box::pin(mirror.round()).await;
            // Without a way back, the operator is meant to stop etcd, which fails one round's
            // calls. `redials` judges an etcd that takes no connection, and no replay is due.
            failures_count = match &result {
                Ok(_) | Err(Error::Unreachable(_) | Error::HeldBack(_)) => 0,
                Err(_) => failures_count + 1,
            };
            let is_problem = failures_count > 1 || session.mark().has_way_back();
            let error = result.as_ref().err().filter(|_| is_problem);
            session.report(error);
            if let Some(link) = session.link.as_ref().filter(|_| error.is_none())
                && !session.figures.borrow().has_checked_fence
                && Box::pin(is_stopped(link)).await
            {
                session.note_checked_fence(true);
            }
            let lasting = error.filter(|it| mirror.is_lasting(it));
            *guarding.obstacle.lock() = lasting.map(Error::to_string);
            if !matches!(result, Ok(Progress::Behind)) {
                let _ = timeout(TICK, guarding.wake.notified()).await;
            }
        }
    };
    tokio::select! {
        biased;
        never = renewals.run(session) => never,
        never = rounds => never,
        never = Box::pin(outlook::run(session)) => never,
        never = Box::pin(lookout::run(guarding, renewals)) => never,
    }
}

/// Whether every endpoint leads to a standby, or fails in a way that a running etcd would not.
async fn is_stopped(link: &Link) -> bool {
    let (members, errors) = link.redial(false).await;
    let may_run = |error: &Error| error.is_inconclusive() || error.is_refusal();
    !members.iter().any(Connection::is_etcd) && !errors.iter().any(may_run)
}

pub(super) async fn close(session: &Session, reason: &str) -> Result<()> {
    tracing::error!(reason, "the way back to etcd has closed");
    let problem = format!("the way back has closed: {reason}");
    session.commit(closing(session, &problem)).await
}

/// Notes a `difference`, which outlasts `move finish`, and closes a rollback window for `reason`.
async fn report(session: &Session, difference: &str, reason: &str) -> Result<()> {
    if session.mark().has_way_back() {
        close(session, reason).await?;
    }
    Note::Difference.write(session, difference).await
}

/// The step that ends the rollback window. `problem` is empty if that was planned.
pub(crate) fn closing(local: &Local, problem: &str) -> MoveStep {
    let notes = [Note::ReverseReplication, Note::RollbackBegun];
    let may_be_lifted = local.mark().has_way_back() && notes.iter().any(|it| it.is_set(local));
    MoveStep::Close(match (may_be_lifted, problem) {
        (false, _) => problem.to_owned(),
        (true, "") => FENCE_UNCONFIRMED.to_owned(),
        (true, _) => [problem, FENCE_UNCONFIRMED].join(SEPARATOR),
    })
}

pub(crate) fn is_fence_unconfirmed(mark: &MoveMark) -> bool {
    mark.problem.ends_with(FENCE_UNCONFIRMED)
}

impl Mirror<'_> {
    async fn round(&mut self) -> Result<Progress> {
        let (session, began) = (&self.guarding.session, Instant::now());
        let etcd = session.link()?.shared().await;
        let etcd = etcd.inspect_err(|_| session.set_concern(Concern::Alarm, None))?;
        self.check_fence(&etcd).await?;
        if session.mark().has_way_back() {
            self.list_leases(&etcd).await?;
        }
        self.check_history(&etcd).await?;
        self.recognise(&etcd).await?;
        if last_shared::has_other_users(session, &etcd).await? {
            report(session, OTHER_USERS, "etcd's users or roles have changed").await?;
        }
        session.note_checked_fence(true);
        if !self.guarding.may_write() {
            if !self.is_fenced {
                return Ok(Progress::Behind);
            }
            if let Some(rest) = session.mark().problem.strip_suffix(FENCE_UNCONFIRMED) {
                let rest = rest.trim_end_matches(SEPARATOR).to_owned();
                session.commit(MoveStep::Close(rest)).await?;
            }
            session.note_current(began);
            return self.renewals.check_alive().map(|()| Progress::Current);
        }
        if let Err(overdue) = self.renewals.check_timely() {
            // Behind the fence, a lease that runs out makes no revision.
            self.fence(&etcd).await?;
            return Err(overdue);
        }
        if self.is_fenced {
            // Reverse replication leaves the fence up until the first write.
            self.renewals.check_alive()?;
        }
        if let Some(unanswered) = self.unanswered.filter(|it| it.stops_replay(self.guarding)) {
            // Behind later revisions, such a write could create its keys a second time.
            tokio::select! {
                biased;
                settled = Box::pin(unanswered.settle(self.guarding, &etcd)) => {
                    // The next round finds the revisions and the leases that they have made.
                    (self.unanswered, self.has_listed_leases) = (settled?, false);
                }
                // `move back` may have given up, and a hung member must not delay the fence.
                () = self.guarding.wake.notified() => {}
            }
            return Ok(Progress::Behind);
        }
        let is_returning = session.phase() == MovePhase::Returning;
        // Apply publishes the phase before the writes of the same entry.
        session.confirm().await?;
        let written = self.write(&etcd).await;
        if written.as_ref().is_err_and(Error::may_leave_calls) {
            self.unanswered = Some(Unanswered::until_now(session));
        }
        self.commit_progress().await?;
        session.note_source_revision(self.revision);
        match written? {
            Progress::Behind => return Ok(Progress::Behind),
            Progress::Current if is_returning => self.hand_over(&etcd).await?,
            Progress::Current => {
                if matches!(*self.guarding.steering.lock(), Steering::Rehearsing { .. }) {
                    self.renew_all().await?;
                }
                session.note_current(began);
            }
        }
        Ok(Progress::Current)
    }

    async fn list_leases(&mut self, etcd: &Connection) -> Result<()> {
        if !self.has_listed_leases {
            let mut ids = Vec::from_iter(etcd.lease_ids().await?);
            ids.retain(|id| self.renewals.ttl(*id).is_none());
            for id in ids {
                let ttl = self.guarding.session.lessor.ttl(id);
                (self.renewals).insert(id, ttl.unwrap_or(PLACEHOLDER_TTL), None);
            }
            self.has_listed_leases = true;
        }
        Ok(())
    }

    /// Gives up if the next round has to raise the fence.
    async fn renew_all(&self) -> Result<()> {
        let may_go_on = || match self.guarding.may_write() {
            true => self.renewals.check_timely(),
            false => Err(Error::HeldBack("`move back` has ended")),
        };
        (self.renewals.renew_all(&self.guarding.session, may_go_on)).await
    }

    /// If etcd is still fenced, the next session lifts the fence once `Following` is committed.
    async fn hand_over(&self, etcd: &Connection) -> Result<()> {
        let session = &self.guarding.session;
        // This cluster has promised whole TTLs until it held the renewals.
        self.renew_all().await?;
        let is_short = |(id, ttl): &(i64, i64)| self.renewals.ttl(*id) < Some(*ttl);
        if let Some((id, _)) = session.lease_ttls().into_iter().find(is_short) {
            return Err(Error::ShortLease(id));
        }
        step(|| {
            failpoint!("move-back-before-return");
        })
        .await;
        if etcd.revision().await? != self.revision {
            return Err(OUT_OF_TURN);
        }
        session.commit(MoveStep::Return(self.revision)).await
    }

    /// Raises a missing fence, unless the operator allows it to be down.
    async fn check_fence(&mut self, etcd: &Arc<Connection>) -> Result<()> {
        let Guarding { session, fence, .. } = self.guarding;
        let began = Instant::now();
        let (standing, others) = fence.sort_alarms(etcd).await?;
        self.round_trip = began.elapsed();
        let other = fence::refuse_others(&others).err();
        session.set_concern(Concern::Alarm, other.map(|it| it.to_string()));
        self.is_fenced = !standing.is_empty();
        self.is_doubted |= !self.is_fenced && !self.recognised.ptr_eq(&Arc::downgrade(etcd));
        match self.guarding.may_write() {
            true => Ok(()),
            false => self.fence(etcd).await,
        }
    }

    async fn fence(&mut self, etcd: &Connection) -> Result<()> {
        let Guarding { session, fence, .. } = self.guarding;
        if self.is_fenced {
            return Ok(());
        }
        let theirs = etcd.revision().await?;
        if theirs < session.cut_revision() {
            let reason = format!(
                "etcd was restored or founded anew at revision {theirs}, and is not fenced; if \
                 clients have written there, compare all keys before you stop it"
            );
            session.commit(MoveStep::Halt(reason)).await?;
            return Err(Error::Superseded);
        }
        step(|| {
            failpoint!("move-back-before-refence");
        })
        .await;
        session.confirm().await?;
        if let Err(error) = fence.raise(etcd).await {
            // After a rollback the operator may stop this cluster, and nobody would lift it.
            self.unanswered = Some(Unanswered::until_now(session));
            return Err(error);
        }
        tracing::warn!("etcd was not fenced; raised the alarm CORRUPT there again");
        self.is_fenced = true;
        Ok(())
    }

    /// Reports a doubted etcd that differs, although its revision does not show that.
    async fn recognise(&mut self, etcd: &Arc<Connection>) -> Result<()> {
        let session = &self.guarding.session;
        if self.is_doubted && Note::Difference.read(session) != OTHER_HISTORY {
            let compared = Box::pin(last_shared::differs(session, etcd, self.revision));
            if within(COMPARE_TIMEOUT, "etcd's changes", compared).await?? {
                report(
                    session,
                    OTHER_HISTORY,
                    "etcd was restored, or runs on an old volume",
                )
                .await?;
            }
        }
        (self.is_doubted, self.recognised) = (false, Arc::downgrade(etcd));
        Ok(())
    }

    /// Accounts for every revision that etcd has.
    async fn check_history(&mut self, etcd: &Arc<Connection>) -> Result<()> {
        let session = &self.guarding.session;
        let (theirs, known_stray) = (etcd.revision().await?, session.mark().stray_revision);
        session.note_source_revision(theirs);
        if theirs > self.revision && known_stray == 0 {
            let skipped = strays::skip_own(session, etcd, &mut self.revision, theirs);
            match within(COMPARE_TIMEOUT, "etcd's changes", skipped).await? {
                Ok(()) | Err(Error::Compacted(_)) => self.commit_progress().await?,
                Err(error) => return Err(error),
            }
        }
        if theirs > self.revision.max(known_stray) {
            self.note_strays(etcd).await?;
        }
        if theirs < self.revision {
            let reason = format!("etcd is back at revision {theirs}");
            report(session, OTHER_HISTORY, &reason).await?;
        }
        Ok(())
    }

    async fn note_strays(&mut self, etcd: &Arc<Connection>) -> Result<()> {
        let (session, mark) = (&self.guarding.session, self.guarding.session.mark());
        self.fence(etcd).await?;
        let (after, theirs) = (
            self.revision.max(mark.stray_revision),
            etcd.revision().await?,
        );
        tracing::error!(
            first_revision = after + 1,
            last_revision = theirs,
            "etcd has made revisions that this cluster does not have; see `quoinctl move status`"
        );
        let found = timeout(
            COMPARE_TIMEOUT,
            strays::describe(session, etcd, after, theirs),
        )
        .await;
        let problem = match (found, mark.stray_revision, mark.problem.len()) {
            (Ok(Ok(found)), 0, _) => found,
            (Ok(Ok(found)), _, 1..PROBLEM_BYTES_MAX) => format!("{}; then {found}", mark.problem),
            (Ok(Err(error)), ..) if error.is_compacted() => {
                "etcd was restored, or has compacted writes that this cluster does not have; \
                 compare all keys"
                    .to_owned()
            }
            _ => String::new(),
        };
        session.commit(MoveStep::Close(problem)).await?;
        session.commit(MoveStep::Stray(theirs)).await
    }
}
