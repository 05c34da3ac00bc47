//! Keeps an older answer of etcd about a lease from being committed after a newer one.
//!
//! Leases have no revisions, and clients may use an id again. So only the leader writes them: a
//! member that has forwarded a call has the leader ask etcd anew, one question per lease at a time.

use std::{collections::BTreeSet, time::Duration};

use quoin_state::{lease::LeaseRow, moving::Rows};
use quoin_store::mvcc::change_set::Row;
use tokio::sync::{Mutex, RwLock, RwLockWriteGuard};

use super::batches::commit_rows;
use crate::error::{Error, Result, within};
use crate::session::Session;

/// Leases share a lock if their ids are equal modulo this prime.
const LOCKS_COUNT: u64 = 1021;
/// Leaves the member time to ask again within its client's call.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Lasts for one session, whose end voids every command with an unknown outcome.
#[derive(Debug)]
pub(crate) struct LeaseOrder {
    /// One is held from the question to etcd until the answer is committed.
    turns: Vec<Mutex<()>>,
    /// A poll commits alone, and single leases commit together. Counts the polls with rows.
    commits: RwLock<u64>,
    /// The leases that were copied since the last poll began.
    copied: parking_lot::Mutex<BTreeSet<i64>>,
}

impl LeaseOrder {
    pub(super) fn new() -> Self {
        Self {
            turns: (0..LOCKS_COUNT).map(|_| Mutex::new(())).collect(),
            commits: RwLock::new(0),
            copied: BTreeSet::new().into(),
        }
    }

    /// Commits the lease `id` as etcd has it now, or its removal. After an error, the member asks
    /// again.
    pub(super) async fn copy(&self, session: &Session, id: i64, is_expected: bool) -> Result<()> {
        let turn = &self.turns[(id.unsigned_abs() % LOCKS_COUNT) as usize];
        let _turn = within(STEP_TIMEOUT, "earlier calls on the lease", turn.lock()).await?;
        let polls_count = *self.commits.read().await;
        let ttl = within(
            STEP_TIMEOUT,
            "the lease's TTL",
            ask(session, id, is_expected),
        )
        .await??;
        let shared = self.commits.read().await;
        if *shared != polls_count {
            // That poll may have had a newer answer.
            return Err(Error::Superseded);
        }
        if !quoin_failpoint::planted!("move-poll-undoes-lease") {
            self.copied.lock().insert(id);
        }
        // Also without a difference, because only the commit proves that this session still runs.
        let row = ttl.map_or_else(|| LeaseRow::removal(id), |ttl| LeaseRow::of(id, ttl, 0));
        let rows = Rows {
            rows: vec![row.into()],
            compact_revision: None,
        };
        commit_rows(session, rows).await
    }

    /// Keeps copies from coming between a cut's comparison of the leases and its `Open`.
    pub(crate) async fn hold(&self) -> RwLockWriteGuard<'_, u64> {
        self.commits.write().await
    }

    pub(super) fn begin_poll(&self) {
        self.copied.lock().clear();
    }

    /// Commits what a poll has found, except for the leases that were copied meanwhile.
    pub(super) async fn end_poll(&self, session: &Session, mut rows: Rows) -> Result<()> {
        let mut polls_count = self.commits.write().await;
        let copied = std::mem::take(&mut *self.copied.lock());
        let id = |row: &Row| row.key[..].try_into().map_or(0, i64::from_be_bytes);
        rows.rows.retain(|row| !copied.contains(&id(row)));
        *polls_count += u64::from(!rows.rows.is_empty());
        commit_rows(session, rows).await
    }
}

/// The granted TTL; `None` if etcd has no such lease.
async fn ask(session: &Session, id: i64, is_expected: bool) -> Result<Option<i64>> {
    let etcd = session.link()?.shared().await?;
    super::restored_etcd::vet(session, &etcd).await?;
    // The forwarded call may have gone to another member, so this one passes a read barrier.
    etcd.revision().await?;
    let ttl = etcd.time_to_live(id).await?.map(|it| it.granted_ttl);
    if ttl.is_none() && is_expected && etcd.lease_ids().await?.contains(&id) {
        // etcd's leader has answered, and applies the grant later than this member.
        return Err(Error::Superseded);
    }
    Ok(ttl)
}
