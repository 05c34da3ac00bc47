//! Keeps an older answer of etcd about a lease from being committed after a newer one.
//!
//! Leases have no revisions, and clients may use an id again. So only the leader writes them: a
//! member that has forwarded a call has the leader ask etcd anew, one question per lease at a time.

use std::collections::BTreeSet;

use quoin_state::{lease::LeaseRow, moving::Rows};
use quoin_store::mvcc::change_set::Row;
use tokio::sync::{Mutex, RwLock};

use super::batches::commit_rows;
use crate::error::{Error, Result};
use crate::session::Session;

/// Leases share a lock if their ids are equal modulo this prime.
const LOCKS_COUNT: u64 = 1021;

/// Lasts for one session, whose end voids every command with an unknown outcome.
#[derive(Debug)]
pub(super) struct LeaseOrder {
    /// One is held from the question to etcd until the answer is committed.
    turns: Vec<Mutex<()>>,
    /// A poll commits alone, and single leases commit together.
    commits: RwLock<()>,
    /// The leases that were copied since the last poll began.
    copied: parking_lot::Mutex<BTreeSet<i64>>,
}

impl LeaseOrder {
    pub(super) fn new() -> Self {
        Self {
            turns: (0..LOCKS_COUNT).map(|_| Mutex::new(())).collect(),
            commits: RwLock::new(()),
            copied: BTreeSet::new().into(),
        }
    }

    /// Commits the lease `id` as etcd has it now, or its removal.
    pub(super) async fn copy(&self, session: &Session, id: i64, is_expected: bool) -> Result<()> {
        let _turn = self.turns[(id.unsigned_abs() % LOCKS_COUNT) as usize]
            .lock()
            .await;
        let etcd = session.link()?.shared().await?;
        super::restored_etcd::vet(session, &etcd).await?;
        // The forwarded call may have gone to another member, so this one passes a read barrier.
        etcd.revision().await?;
        let ttl = etcd.time_to_live(id).await?.map(|it| it.granted_ttl);
        if ttl.is_none() && is_expected && etcd.lease_ids().await?.contains(&id) {
            // etcd's leader has answered, and applies the grant later than this member.
            return Err(Error::Superseded);
        }
        let _shared = self.commits.read().await;
        self.copied.lock().insert(id);
        // Also without a difference, because only the commit proves that this session still runs.
        let row = ttl.map_or_else(|| LeaseRow::removal(id), |ttl| LeaseRow::of(id, ttl, 0));
        let rows = Rows {
            rows: vec![row.into()],
            compact_revision: None,
        };
        commit_rows(session, rows).await
    }

    pub(super) fn begin_poll(&self) {
        self.copied.lock().clear();
    }

    /// Commits what a poll has found, except for the leases that were copied meanwhile.
    pub(super) async fn end_poll(&self, session: &Session, mut rows: Rows) -> Result<()> {
        let _alone = self.commits.write().await;
        let copied = std::mem::take(&mut *self.copied.lock());
        let id = |row: &Row| row.key[..].try_into().map_or(0, i64::from_be_bytes);
        rows.rows.retain(|row| !copied.contains(&id(row)));
        commit_rows(session, rows).await
    }
}
