//! Lifts the fence for the replay, once the operator has confirmed that only Quoin writes to etcd.
//!
//! etcd has no fence that lets one client through. And etcd 3.4 and 3.5 diverge if CORRUPT is
//! disarmed beside NOSPACE. So the fence comes down once for each confirmation, never beside
//! another alarm, and it stays down for as long as that confirmation lasts.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::MovePhase;
use tokio::{sync::Notify, time::Instant};

use crate::error::{Error, Result};
use crate::source::fence::{self, Fence};
use crate::source::{Connection, census::Census};
use crate::{member::TICK, member::step, notes::Note, session::Session};

/// A session after a cut, as `move back` steers it.
#[derive(Debug)]
pub(crate) struct Guarding {
    pub(crate) session: Session,
    /// Begins the next round now.
    pub(crate) wake: Notify,
    pub(crate) steering: Mutex<Steering>,
    /// Why the last round of the replay failed, if only the operator can remove the cause.
    pub(crate) obstacle: Mutex<Option<String>>,
    /// When etcd has last taken grants or revocations, which leave its lag as it is.
    pub(super) leases_written_at: Mutex<Option<Instant>>,
    pub(super) fence: Fence,
    /// For each endpoint: the writes that it has refused, and since when that number is unchanged.
    refusals: Mutex<BTreeMap<usize, (i64, Instant)>>,
}

/// The step that `move back` has reached. If it `is_forced`, the operator has accepted the risk of
/// etcd's other clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Steering {
    Idle,
    CatchingUp {
        is_forced: bool,
    },
    /// Each round also renews every lease, so that it takes as long as the last one will.
    Rehearsing {
        is_forced: bool,
    },
}

impl Guarding {
    pub(crate) fn new(session: Session) -> Self {
        Self {
            fence: Fence::of(&session.mark()),
            session,
            wake: Notify::new(),
            steering: Steering::Idle.into(),
            obstacle: None.into(),
            leases_written_at: None.into(),
            refusals: Mutex::default(),
        }
    }

    pub(crate) fn is_writing_leases(&self) -> bool {
        (self.leases_written_at.lock()).is_some_and(|at| at.elapsed() < 3 * TICK)
    }

    /// Whether the operator allows the fence to be down now.
    pub(crate) fn may_write(&self) -> bool {
        let is_asked = !matches!(*self.steering.lock(), Steering::Idle);
        self.session.mark().has_way_back()
            && (is_asked || Note::ReverseReplication.is_set(&self.session))
    }

    pub(super) fn is_forced(&self) -> bool {
        match *self.steering.lock() {
            Steering::Idle => false,
            Steering::CatchingUp { is_forced } | Steering::Rehearsing { is_forced } => is_forced,
        }
    }

    pub(super) async fn lift_fence(&self, etcd: &Connection) -> Result<()> {
        // `move back` has looked for clients before it held the writes.
        if !self.is_forced() && self.session.phase() != MovePhase::Returning {
            self.check_quiet(etcd).await?;
        }
        step(|| {
            failpoint!("move-back-before-lift");
        })
        .await;
        // In this order, so that a deposed leader does not lift its successor's fence.
        let (standing, others) = self.fence.sort_alarms(etcd).await?;
        fence::refuse_others(&others)?;
        self.session.confirm().await?;
        if !self.may_write() {
            return Err(Error::Superseded);
        }
        tracing::info!("lifting the fence from etcd, to write this cluster's changes there");
        fence::lift(etcd, &standing).await
    }

    /// The figures of each endpoint; `None` where they cannot be read.
    pub(super) async fn take_census(&self) -> Result<Vec<Option<Census>>> {
        let all = Census::take_all(self.session.link()?).await;
        let mut refusals = self.refusals.lock();
        for (position, census) in all.iter().enumerate() {
            if let Some(Census { fenced_writes, .. }) = *census
                && (refusals.get(&position)).is_none_or(|known| known.0 != fenced_writes)
            {
                refusals.insert(position, (fenced_writes, Instant::now()));
            }
        }
        Ok(all)
    }

    /// The wait of one request timeout also outlasts the writes that members forwarded before the
    /// cut.
    async fn check_quiet(&self, etcd: &Connection) -> Result<()> {
        let all = self.take_census().await?;
        let mut is_complete = !all.contains(&None);
        if !is_complete {
            // An endpoint may be that of a member which the operator has removed.
            let members = self.session.link()?.connect_all().await;
            let voters = etcd.voters().await?;
            let counted = members.iter().filter(|it| all[it.position].is_some());
            let counted = Vec::from_iter(counted.map(|it| it.member_id));
            is_complete = voters.iter().all(|it| counted.contains(&it.id));
        }
        let is_recent =
            |(_, since): &(_, Instant)| since.elapsed() < self.session.proposer.timeout();
        Err(Error::HeldBack(if !is_complete {
            "the /metrics of a member cannot be read, so it may have clients; start or remove it"
        } else if all.iter().flatten().any(|it| it.watch_streams > 0) {
            "a client still watches it; point that client at this cluster"
        } else if self.refusals.lock().values().any(is_recent) {
            "the leader waits until no other client has tried to write there for some seconds"
        } else {
            return Ok(());
        }))
    }
}
