//! Writes this cluster's changes to the old etcd: one transaction for each revision, in sequence.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;
use quoin_failpoint::failpoint;
use quoin_proto::{etcdserverpb as pb, quoinpb::LeaseRecord, raw};
use quoin_state::{apply::PLACEHOLDER_TTL, moving::MoveStep};
use quoin_store::backend::Table;
use quoin_store::mvcc::change_set::{Change, Effect, Row};
use quoin_store::mvcc::record::Record;
use tokio::time::Instant;
use tonic::Code;

use super::window::{Guarding, Window};
use super::{renewals::Renewals, transaction};
use crate::error::{Error, Result};
use crate::member::{TICK, step};
use crate::source::{Connection, path};
use crate::tail::Tail;

/// Changes between two looks at the age of the window.
const BATCH_BYTES: usize = 2 << 10;

/// What the leader knows of the old etcd.
#[derive(Debug)]
pub(super) struct Mirror<'a> {
    pub(super) guarding: &'a Guarding,
    pub(super) renewals: &'a Renewals,
    /// etcd's history equals this cluster's up to here.
    pub(super) revision: i64,
    /// At or before `revision`; `None` without a way back.
    pub(super) tail: Option<Tail>,
    pub(super) window: Window,
    /// `renewals` has the leases that etcd had when this session began.
    pub(super) knows_leases: bool,
}

/// Where a round has left etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// It has all that it is meant to have.
    Current,
    Behind,
}

impl Mirror<'_> {
    /// Brings etcd towards the state at the log `index`, for about a second.
    pub(super) async fn write(&mut self, etcd: &Arc<Connection>, index: u64) -> Result<Progress> {
        loop {
            let tail = self.tail.as_ref().ok_or(Error::Compacted(self.revision))?;
            if tail.index >= index {
                return Ok(Progress::Current);
            }
            if self.window.opened.is_some_and(|at| at.elapsed() > TICK) {
                return Ok(Progress::Behind);
            }
            let (changes, next) = tail.next(BATCH_BYTES).await?;
            for group in changes.chunk_by(|one, next| one.position == next.position) {
                let count = group
                    .iter()
                    .take_while(|it| matches!(it.effect, Some(Effect::Record(_))))
                    .count();
                let (revision, (records, rest)) =
                    (group[0].position.revision, group.split_at(count));
                // A round that failed has written a part of this batch.
                if revision > self.revision {
                    self.write_revision(etcd, revision, records).await?;
                }
                if revision == self.revision {
                    self.write_rows(etcd, rest).await?;
                }
            }
            self.tail = Some(next);
        }
    }

    /// Commits how far etcd is, so that the next leader compares only the later revisions.
    pub(super) async fn commit_progress(&self) -> Result<()> {
        let session = &self.guarding.session;
        match session.mark().mirrored_revision < self.revision {
            true => session.commit(MoveStep::Mirrored(self.revision)).await,
            false => Ok(()),
        }
    }

    /// Gives etcd exactly the `wanted` leases, by id and TTL. They must be those at
    /// `self.revision`.
    pub(super) async fn set_leases(
        &mut self,
        etcd: &Connection,
        wanted: &BTreeMap<i64, i64>,
    ) -> Result<()> {
        for id in self.renewals.ids() {
            if !wanted.contains_key(&id) {
                self.revoke(etcd, id).await?;
            }
        }
        for (id, ttl) in wanted {
            self.grant(etcd, *id, *ttl).await?;
        }
        Ok(())
    }

    async fn write_revision(
        &mut self,
        etcd: &Connection,
        revision: i64,
        changes: &[Change],
    ) -> Result<()> {
        let mut records = Vec::new();
        for change in changes {
            if let Some(Effect::Record(encoded)) = &change.effect {
                records.push(Record::decode(encoded.clone())?);
            }
        }
        for id in records.iter().map(Record::lease) {
            let ttl = self.guarding.session.lessor.ttl(id);
            self.grant(etcd, id, ttl.unwrap_or(PLACEHOLDER_TTL)).await?;
        }
        self.open(etcd).await?;
        let request = transaction::of_revision(etcd, changes, &records).await?;
        step(|| {
            failpoint!("move-back-before-revision");
        })
        .await;
        let reply: raw::TxnResponse = match etcd.call(path::TXN, &request).await {
            Err(error)
                if error.code() == Some(Code::InvalidArgument)
                    || error
                        .status()
                        .is_some_and(|it| it.message().contains("larger than max")) =>
            {
                return Err(Error::NotReplayable {
                    revision,
                    reason: error.to_string(),
                });
            }
            reply => reply?,
        };
        if !reply.succeeded || reply.header.unwrap_or_default().revision != revision {
            return Err(Error::Fence("etcd has made a revision out of turn"));
        }
        self.revision = revision;
        Ok(())
    }

    async fn write_rows(&mut self, etcd: &Connection, changes: &[Change]) -> Result<()> {
        let mut whole_table: Option<BTreeMap<i64, i64>> = None;
        for change in changes {
            match &change.effect {
                Some(Effect::ClearRows(())) => whole_table = Some(BTreeMap::new()),
                Some(Effect::Row(row)) => match (lease_of(row), &mut whole_table) {
                    (Some((id, Some(ttl))), Some(table)) => drop(table.insert(id, ttl)),
                    (Some((id, Some(ttl))), None) => self.grant(etcd, id, ttl).await?,
                    (Some((id, None)), _) => self.revoke(etcd, id).await?,
                    (None, _) => {}
                },
                Some(Effect::Compaction(revision)) => self.compact(etcd, *revision).await?,
                _ => {}
            }
        }
        match whole_table {
            Some(wanted) => self.set_leases(etcd, &wanted).await,
            None => Ok(()),
        }
    }

    async fn grant(&mut self, etcd: &Connection, id: i64, ttl: i64) -> Result<()> {
        if id == 0 || self.renewals.ttl(id).is_some() {
            return Ok(());
        }
        self.open(etcd).await?;
        let sent = Instant::now();
        match etcd
            .call::<pb::LeaseGrantResponse>(path::GRANT, &pb::LeaseGrantRequest { id, ttl })
            .await
        {
            Err(error) if error.says("lease already exists") => self.renewals.insert(id, ttl, None),
            granted => self.renewals.insert(id, granted?.ttl, Some(sent)),
        }
        Ok(())
    }

    /// The lease's keys are deleted already, so this makes no revision.
    async fn revoke(&mut self, etcd: &Connection, id: i64) -> Result<()> {
        if self.renewals.ttl(id).is_none() {
            return Ok(());
        }
        self.open(etcd).await?;
        self.renewals.remove(id);
        match etcd
            .call(path::REVOKE, &pb::LeaseRevokeRequest { id })
            .await
        {
            Err(error) if error.code() == Some(Code::NotFound) => Ok(()),
            revoked => revoked.inspect_err(|_| self.renewals.insert(id, PLACEHOLDER_TTL, None)),
        }
    }

    async fn compact(&mut self, etcd: &Connection, revision: i64) -> Result<()> {
        if revision < 2 || etcd.is_compacted_above(revision - 1).await? {
            return Ok(());
        }
        self.commit_progress().await?;
        self.open(etcd).await?;
        etcd.call(
            path::COMPACT,
            &pb::CompactionRequest {
                revision,
                physical: false,
            },
        )
        .await
    }

    async fn open(&mut self, etcd: &Connection) -> Result<()> {
        if self.window.opened.is_none() {
            self.renewals.check_fresh()?;
            Box::pin(self.window.open(self.guarding, etcd)).await?;
        }
        Ok(())
    }
}

/// The id of a lease's row, and its TTL unless it is removed.
fn lease_of(row: &Row) -> Option<(i64, Option<i64>)> {
    let id = row.key[..]
        .try_into()
        .ok()
        .filter(|_| row.table() == Some(Table::Lease))?;
    let record = row
        .value
        .clone()
        .map(LeaseRecord::decode)
        .transpose()
        .ok()?;
    Some((i64::from_be_bytes(id), record.map(|lease| lease.ttl)))
}
