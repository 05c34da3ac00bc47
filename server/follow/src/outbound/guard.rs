//! The leader's session after a cut from etcd.
//!
//! Each round makes sure that the fence stands and that etcd has made no revision of its own.
//! While the way back is open it then writes the new changes, and in `Returning` it hands over.

use std::sync::Arc;
use std::{collections::VecDeque, convert::Infallible, time::Duration};

use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::MovePhase;
use quoin_state::{apply::PLACEHOLDER_TTL, cluster::unix_milliseconds, moving::MoveStep};
use quoin_store::mvcc::change_set::Effect;
use tokio::time::{Instant, timeout};

use super::mirror::{Mirror, Progress};
use super::renewals::Renewals;
use super::window::{Guarding, Steering, Window};
use crate::error::{Error, Result, within};
use crate::member::{TICK, step};
use crate::source::{Connection, Spool, fence, has_same_auth};
use crate::tail::Tail;

const COMPARE_TIMEOUT: Duration = Duration::from_secs(30);
const COMPARE_BYTES: usize = 1 << 20;

/// Runs until dropped.
pub(crate) async fn run(guarding: &Guarding) -> Infallible {
    let (session, renewals) = (&guarding.session, &Renewals::default());
    let revision = session.mark().mirrored_revision;
    let tail = Tail::open(&session.store, Some(revision)).ok();
    let mut mirror = Mirror {
        guarding,
        renewals,
        revision,
        tail,
        window: Window::default(),
        knows_leases: false,
    };
    let rounds = async {
        loop {
            let result = Box::pin(mirror.round()).await;
            // Without a way back, the operator is meant to stop etcd.
            session.report(
                result
                    .as_ref()
                    .err()
                    .filter(|_| session.mark().has_way_back()),
            );
            if !matches!(result, Ok(Progress::Behind)) {
                let _ = timeout(TICK, guarding.wake.notified()).await;
            }
        }
    };
    tokio::select! {
        biased;
        never = renewals.run(session) => never,
        never = rounds => never,
    }
}

impl Mirror<'_> {
    async fn round(&mut self) -> Result<Progress> {
        let session = &self.guarding.session;
        if (1..=unix_milliseconds()).contains(&session.mark().way_back_until) {
            session.commit(MoveStep::Close(String::new())).await?;
        }
        let began = Instant::now();
        let checked = self.check().await;
        if !session.mark().has_way_back() {
            self.tail = None;
            checked?;
            session.note_current(began);
            return Ok(Progress::Current);
        }
        let etcd = checked?;
        if !self.knows_leases {
            for id in etcd.lease_ids().await? {
                self.renewals
                    .insert(id, session.lessor.ttl(id).unwrap_or(PLACEHOLDER_TTL), None);
            }
            self.knows_leases = true;
            // The quiet time counts from here.
            let _ = self.window.check_quiet(session).await;
        }
        let is_returning = session.phase() == MovePhase::Returning;
        // Apply publishes the phase before the writes of the same entry.
        session.confirm().await?;
        let written = self.write_all(&etcd, is_returning).await;
        self.window.close(self.guarding).await?;
        self.commit_progress().await?;
        session.note_source_revision(self.revision);
        match written {
            Err(
                error @ (Error::Compacted(_) | Error::TooLarge(_) | Error::NotReplayable { .. }),
            ) => {
                self.close(&error.to_string()).await?;
            }
            Ok(Progress::Current) if is_returning => self.hand_over(&etcd).await?,
            Ok(Progress::Current) => {
                if matches!(*self.guarding.steering.lock(), Steering::Rehearsing { .. }) {
                    self.renewals.renew_all(session).await?;
                }
                session.note_current(began);
            }
            behind => return behind,
        }
        Ok(Progress::Current)
    }

    async fn write_all(&mut self, etcd: &Arc<Connection>, is_returning: bool) -> Result<Progress> {
        let session = &self.guarding.session;
        let progress = self.write(etcd, session.applied.index()).await?;
        if progress == Progress::Current && is_returning {
            let leases = session.lease_ttls();
            self.set_leases(etcd, &leases).await?;

            if let Some((id, _)) = leases
                .into_iter()
                .find(|(id, ttl)| self.renewals.ttl(*id) < Some(*ttl))
            {
                return Err(Error::ShortLease(id));
            }
        }
        Ok(progress)
    }

    /// etcd is fenced now, and the next session lifts the fence once `Following` is committed.
    async fn hand_over(&self, etcd: &Connection) -> Result<()> {
        // This cluster has promised whole TTLs until it held the renewals.
        self.renewals.renew_all(&self.guarding.session).await?;
        step(|| {
            failpoint!("move-back-before-return");
        })
        .await;
        if etcd.revision().await? != self.revision {
            return Err(Error::Fence("etcd has made a revision out of turn"));
        }
        self.guarding
            .session
            .commit(MoveStep::Return(self.revision))
            .await
    }

    /// Raises a missing fence, and accounts for every revision that etcd has.
    async fn check(&mut self) -> Result<Arc<Connection>> {
        let Guarding { session, fence, .. } = self.guarding;
        let etcd = session.link()?.shared().await?;
        if fence.standing(&etcd).await?.is_empty() {
            self.fence_again(&etcd).await?;
        }
        let (theirs, known_stray) = (etcd.revision().await?, session.mark().stray_revision);
        session.note_source_revision(theirs);
        if theirs > self.revision && known_stray == 0 {
            match within(
                COMPARE_TIMEOUT,
                "etcd's changes",
                self.compare(&etcd, theirs),
            )
            .await?
            {
                Ok(()) | Err(Error::Compacted(_)) => {}
                Err(error) => return Err(error),
            }
            self.commit_progress().await?;
        }
        if theirs > self.revision.max(known_stray) {
            tracing::error!(
                first_revision = self.revision + 1,
                last_revision = theirs,
                "etcd has taken writes that this cluster does not have; see `quoinctl move status`"
            );
            session.commit(MoveStep::Stray(theirs)).await?;
            if !fence::holds(&etcd).await? {
                // In etcd 3.4 and 3.5 a later NOSPACE overrides CORRUPT, until that is raised anew.
                fence::lift(&etcd, &fence.standing(&etcd).await?).await?;
                fence.raise(&etcd).await?;
            }
        }
        if session.mark().has_way_back() {
            if theirs < self.revision {
                self.close(&format!("etcd is back at revision {theirs}"))
                    .await?;
            } else if !has_same_auth(session.link()?, &etcd, &session.auth).await? {
                // Under an alarm, etcd 3.4 and 3.5 let any client change them.
                self.close("etcd's users or roles have changed").await?;
            }
        }
        Ok(etcd)
    }

    async fn fence_again(&self, etcd: &Connection) -> Result<()> {
        let Guarding { session, fence, .. } = self.guarding;
        let theirs = etcd.revision().await?;
        if theirs < session.mark().cut_revision {
            let reason = format!(
                "etcd was restored or founded anew at revision {theirs}, and is not fenced"
            );
            session.commit(MoveStep::Halt(reason)).await?;
            return Err(Error::Superseded);
        }
        session.confirm().await?;
        fence.raise(etcd).await?;
        tracing::warn!("etcd was not fenced; raised the alarm CORRUPT there again");
        Ok(())
    }

    async fn close(&self, reason: &str) -> Result<()> {
        tracing::error!(reason, "the way back to etcd has closed");
        self.guarding
            .session
            .commit(MoveStep::Close(format!(
                "the way back has closed: {reason}"
            )))
            .await
    }

    /// Advances over the revisions that an earlier round or leader wrote without noting them.
    async fn compare(&mut self, etcd: &Arc<Connection>, theirs: i64) -> Result<()> {
        let session = &self.guarding.session;
        let (after, end) = (self.revision, theirs.min(session.revision()));
        let mut tail = self
            .tail
            .clone()
            .map_or_else(|| Tail::open(&session.store, Some(after)), Ok)?;
        let mut spool = Spool::open(etcd, Some(after), session.link()?.source.spool_bytes).await?;
        let mut own = VecDeque::new();
        while self.revision < end {
            for group in spool
                .next(COMPARE_BYTES)
                .await?
                .chunk_by(|one, next| one.position == next.position)
            {
                let revision = self.revision + 1;
                while tail.revision() < revision.min(end) {
                    let changes;
                    (changes, tail) = tail.next(COMPARE_BYTES).await?;
                    own.extend(changes.into_iter().filter(|it| {
                        it.position.revision > after && matches!(it.effect, Some(Effect::Record(_)))
                    }));
                }
                let count = own.partition_point(|it| it.position.revision == revision);
                if !own.drain(..count).eq(group.iter().cloned()) {
                    return Ok(());
                }
                self.revision = revision;
            }
        }
        Ok(())
    }
}
