//! Asks etcd for what its watch does not show: leases, users, compactions and abandoned fences.

use std::collections::{BTreeMap, BTreeSet};
use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use quoin_failpoint::failpoint;
use quoin_proto::{etcdserverpb::AuthStatusResponse, quoinapipb::MovePhase};
use quoin_state::moving::{MoveStep, Rows};
use quoin_state::{apply::PLACEHOLDER_TTL, lease::LeaseRow};
use quoin_store::mvcc::change_set::Row;

use super::batches::commit_rows;
use super::snapshot::{AUTH_TABLES, Snapshot};
use crate::error::{Error, Result};
use crate::source::fence::{self, Fence};
use crate::source::{Connection, census, path};
use crate::{member::step, session::Session};

/// Calls on leases in flight.
const CONCURRENCY: usize = 16;
/// etcd answers the renewal of an expired lease only once it has revoked it.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

/// One task polls at a time, and a cut holds this throughout.
#[derive(Debug)]
pub(crate) struct Polls {
    session: Session,
    /// The member whose watch and snapshots the session uses.
    etcd: Arc<Connection>,
    /// Leases whose TTL equals a placeholder's, and is their real one.
    confirmed: BTreeSet<i64>,
    lacks_auth_status: bool,
}

impl Polls {
    pub(super) fn new(session: Session, etcd: Arc<Connection>) -> Self {
        Self {
            session,
            etcd,
            confirmed: BTreeSet::new(),
            lacks_auth_status: false,
        }
    }

    /// Commits what has changed. `asks_every_ttl` also finds a lease that a client of etcd has revoked
    /// and granted again, under the same id, between two polls.
    pub(crate) async fn sync(&mut self, asks_every_ttl: bool) -> Result<()> {
        self.settle().await?;
        let (rows, _) = self.differences(asks_every_ttl).await?;
        commit_rows(&self.session, rows).await?;
        if !self.has_same_auth().await? {
            // Only a snapshot has the password hashes.
            let snapshot = Snapshot::download(&self.session, &self.etcd).await?;
            commit_rows(
                &self.session,
                snapshot.differences(&self.session, &AUTH_TABLES),
            )
            .await?;
        }
        Ok(())
    }

    /// Leases and the compact revision, and whether every listed lease was still there when asked for.
    pub(crate) async fn differences(&mut self, asks_every_ttl: bool) -> Result<(Rows, bool)> {
        // Read before etcd's list, so that a lease granted meanwhile is not taken for a revoked one.
        let lessor = &self.session.state.lessor;
        let own = lessor
            .ids()
            .into_iter()
            .filter_map(|id| Some((id, lessor.ttl(id)?)))
            .collect();
        // This is a linearizable read, so the member's list is current after it.
        let compacted = self
            .etcd
            .compact_revision_above(self.session.state.store.compact_revision())
            .await?;
        let (rows, is_exact) = self.lease_rows(own, asks_every_ttl).await?;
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
        asks_every_ttl: bool,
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
                asks_every_ttl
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

    /// Every change raises the auth revision, except enabling. Source: etcd 3.4 to 3.7.
    pub(crate) async fn has_same_auth(&mut self) -> Result<bool> {
        let auth = &self.session.state.auth;
        let (is_on, revision) = (auth.is_enforced(), auth.revision());
        if !self.lacks_auth_status {
            match self
                .etcd
                .call::<AuthStatusResponse>(path::AUTH_STATUS, &())
                .await
            {
                Err(error) if error.code() == Some(tonic::Code::Unimplemented) => {
                    self.lacks_auth_status = true
                }
                status => {
                    return status
                        .map(|it| (it.enabled, it.auth_revision.max(1)) == (is_on, revision));
                }
            }
        }
        let metrics = self.session.link()?.metrics(self.etcd.position).await?;
        let theirs = census::sum(&metrics, "etcd_debugging_auth_revision", |_| true);
        let theirs = theirs.ok_or_else(|| Error::NoAuthRevision(self.etcd.endpoint.clone()))?;
        Ok(theirs.max(1).unsigned_abs() == revision && (is_on || !self.etcd.is_auth_on().await?))
    }

    /// Lifts abandoned fences. After a return it also renews every lease once, because etcd has not
    /// seen the clients' last renewals.
    async fn settle(&self) -> Result<()> {
        let unsettled = self.session.mark().unsettled();
        lift_abandoned_fences(&self.session).await?;
        if unsettled == MovePhase::Returning {
            let (leader, lessor) = (
                &self.session.link()?.shared().await?,
                &self.session.state.lessor,
            );
            let mut ids = lessor.ids();
            ids.sort_by_cached_key(|id| lessor.ttl(*id));
            let renew = |id| async move {
                tokio::time::timeout(RENEWAL_TIMEOUT, leader.renew(id))
                    .await
                    .unwrap_or(Ok(0))
                    .map(drop)
            };
            stream::iter(ids)
                .map(Ok)
                .try_for_each_concurrent(CONCURRENCY, renew)
                .await?;
        }
        match unsettled {
            MovePhase::None => Ok(()),
            _ => self.session.commit(MoveStep::Settled(())).await,
        }
    }
}

/// Lifts the fences from before the committed `Following`. Their calls can reach etcd at any time.
pub(super) async fn lift_abandoned_fences(session: &Session) -> Result<()> {
    let mark = session.mark();
    if !matches!(mark.phase(), MovePhase::Seeding | MovePhase::Following) {
        return Err(Error::Superseded);
    }
    let etcd = session.link()?.shared().await?;
    let abandoned = Fence::of(&mark).standing(&etcd).await?;
    if !abandoned.is_empty() {
        step(|| {
            failpoint!("move-before-unfence");
        })
        .await;
        fence::lift(&etcd, &abandoned).await?;
        tracing::info!("lifted the fence from etcd, which takes writes again");
    }
    Ok(())
}
