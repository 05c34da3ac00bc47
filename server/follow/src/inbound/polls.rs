//! Asks etcd for what its watch does not show: leases, compactions and alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use quoin_failpoint::failpoint;
use quoin_proto::etcdserverpb::{AlarmMember, AlarmType};
use quoin_proto::{quoinapipb::MovePhase, quoinpb::command::Request};
use quoin_state::moving::Rows;
use quoin_state::replica::SurvivorNote;
use quoin_state::{apply::PLACEHOLDER_TTL, lease::LeaseRow};
use quoin_store::mvcc::change_set::Row;

use super::lease_order::LeaseOrder;
use crate::error::{Error, Result};
use crate::member::{Concern, step};
use crate::source::fence::{self, Fence};
use crate::{session::Session, source::Connection};

/// Calls on leases in flight.
const CONCURRENCY: usize = 32;
/// Known leases whose TTL one poll asks for again. They take one round trip, because a slow poll
/// delays the next.
const AUDITED_COUNT: usize = CONCURRENCY;

/// One task polls at a time, and a cut holds this throughout.
#[derive(Debug)]
pub(crate) struct Polls {
    session: Session,
    /// The member whose watch and snapshots the session uses.
    etcd: Arc<Connection>,
    order: Arc<LeaseOrder>,
    /// Leases whose TTL equals a placeholder's, and is their real one.
    confirmed: BTreeSet<i64>,
    /// The leases that the present round of the audit has not reached.
    unaudited: Vec<i64>,
}

impl Polls {
    pub(super) fn new(session: Session, etcd: Arc<Connection>, order: Arc<LeaseOrder>) -> Self {
        Self {
            session,
            etcd,
            order,
            confirmed: BTreeSet::new(),
            unaudited: Vec::new(),
        }
    }

    /// Commits what has changed. `asks_every_ttl` also finds a lease that a client of etcd has
    /// revoked and granted again, under the same id, between two polls.
    pub(crate) async fn sync(&mut self, asks_every_ttl: bool) -> Result<()> {
        self.check_alarms().await?;
        self.sync_leases(|_| asks_every_ttl).await
    }

    pub(super) async fn check_alarms(&self) -> Result<()> {
        let others = lift_abandoned_fences(&self.session).await?;
        let has_missed_cut = note_missed_cut(&self.session, &others).await?;
        let (concern, result) = match fence::refuse_others(&others) {
            _ if has_missed_cut => (None, Err(Error::MissedCut)),
            // etcd still deletes and compacts, and this cluster follows that.
            Err(full @ Error::NoSpace) => (Some(full.to_string()), Ok(())),
            result => (None, result),
        };
        self.session.set_concern(Concern::Alarm, concern);
        result
    }

    /// Also asks for some known TTLs in turn, because a promotion can no longer ask etcd.
    pub(super) async fn audit_leases(&mut self) -> Result<()> {
        if self.unaudited.is_empty() {
            self.unaudited = self.session.lessor.ids();
        }
        let rest_count = self.unaudited.len().saturating_sub(AUDITED_COUNT);
        let due = BTreeSet::from_iter(self.unaudited.drain(rest_count..));
        self.sync_leases(|id| due.contains(&id)).await
    }

    async fn sync_leases(&mut self, is_doubted: impl Fn(i64) -> bool) -> Result<()> {
        self.order.begin_poll();
        let (rows, _) = self.differences(is_doubted).await?;
        step(|| {
            failpoint!("move-before-leases");
        })
        .await;
        self.order.end_poll(&self.session, rows).await
    }

    /// Leases and the compact revision, and whether every listed lease was still there when asked
    /// for.
    pub(crate) async fn differences(
        &mut self,
        is_doubted: impl Fn(i64) -> bool,
    ) -> Result<(Rows, bool)> {
        // Read before etcd's list, so that a lease granted meanwhile is not taken for a revoked
        // one.
        let own = self.session.lease_ttls();
        // This is a linearizable read, so the member's list is current after it.
        let compacted = self
            .etcd
            .compact_revision_above(self.session.store.compact_revision())
            .await?;
        let (rows, is_exact) = self.lease_rows(own, is_doubted).await?;
        let compact_revision = compacted.filter(|revision| *revision <= self.session.revision());
        Ok((
            Rows {
                rows,
                compact_revision,
            },
            is_exact,
        ))
    }

    async fn lease_rows(
        &mut self,
        mut own: BTreeMap<i64, i64>,
        is_doubted: impl Fn(i64) -> bool,
    ) -> Result<(Vec<Row>, bool)> {
        self.confirmed.retain(|id| own.contains_key(id));
        let listed = self
            .etcd
            .lease_ids()
            .await?
            .into_iter()
            .map(|id| (id, own.remove(&id)));
        let unsure: Vec<_> = listed
            .filter(|(id, ttl)| {
                is_doubted(*id)
                    || ttl.is_none_or(|ttl| ttl == PLACEHOLDER_TTL && !self.confirmed.contains(id))
            })
            .collect();
        let mut rows: Vec<Row> = own
            .into_keys()
            .map(|id| LeaseRow::removal(id).into())
            .collect();
        let leader = &self.session.link()?.shared().await?;
        let answers = stream::iter(unsure)
            .map(|(id, own_ttl)| async move { (id, own_ttl, leader.time_to_live(id).await) });
        let (mut answers, mut is_exact) = (answers.buffer_unordered(CONCURRENCY), true);
        while let Some((id, own_ttl, answer)) = answers.next().await {
            let Some(ttl) = answer?.map(|lease| lease.granted_ttl) else {
                is_exact = false;
                continue;
            };
            if ttl == PLACEHOLDER_TTL {
                self.confirmed.insert(id);
            }
            if own_ttl != Some(ttl) {
                rows.push(LeaseRow::of(id, ttl, 0).into());
            }
        }
        Ok((rows, is_exact))
    }
}

/// Whether the alarms that this cluster does not lift include a fence of its own. That is noted,
/// because an operator can disarm it, and after a new seed's epochs it would pass for abandoned.
pub(super) async fn note_missed_cut(session: &Session, others: &[AlarmMember]) -> Result<bool> {
    let mark = session.mark();
    let has_missed = others.iter().any(|it| Fence::of(&mark).is_kin(it));
    if has_missed
        && !session.may_have_missed_cut(&mark)
        && let Some(note) = SurvivorNote::next(&mark, &session.cluster)
    {
        // A leader that was replaced sees its successor's fence.
        session.confirm().await?;
        Box::pin(session.proposer.propose(Request::MemberAttributes(note))).await?;
    }
    Ok(has_missed)
}

/// Lifts the fences from before the committed `Following`. Their calls can reach etcd at any time.
/// Returns etcd's other alarms.
pub(super) async fn lift_abandoned_fences(session: &Session) -> Result<Vec<AlarmMember>> {
    let mark = session.mark();
    if !matches!(mark.phase(), MovePhase::Seeding | MovePhase::Following) {
        return Err(Error::Superseded);
    }
    let etcd = session.link()?.shared().await?;
    let (mut abandoned, mut others) = Fence::of(&mark).sort_alarms(&etcd).await?;
    if session.may_have_missed_cut(&mark) {
        // An open etcd would give the revisions of that cutover's lost writes to other ones.
        others.append(&mut abandoned);
    }
    if !abandoned.is_empty() {
        if etcd.has_fragile_alarms() && others.iter().any(|it| it.alarm() == AlarmType::Nospace) {
            // Its members would take puts again, except for those that restart.
            return Err(Error::FencedAndFull);
        }
        step(|| {
            failpoint!("move-before-unfence");
        })
        .await;
        fence::lift(&etcd, &abandoned).await?;
        tracing::info!("lifted this cluster's fence from etcd");
    }
    session.settle(&mark).await?;
    Ok(others)
}
