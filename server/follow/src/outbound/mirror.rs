//! Replays this cluster's changes in the old etcd, with the same revisions.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use quoin_failpoint::failpoint;
use quoin_proto::{etcdserverpb as pb, quoinpb::LeaseRecord, raw};
use quoin_state::moving::MoveStep;
use quoin_store::backend::Table;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::backlog::{self, Revision};
use super::bandwidth::{PROBE_BYTES_MAX, SendWindow, sent_bytes};
use super::transaction::{self, BATCH_REVISIONS_MAX};
use super::{renewals::Renewals, settling::Unanswered, window::Guarding, writes::Writes};
use crate::error::{Error, Result};
use crate::member::{Concern, TICK, step};
use crate::notes::Note;
use crate::source::{Connection, census, path};

/// A long replay compacts etcd after so many bytes, because each compaction walks all its keys.
const COMPACTION_BYTES: usize = 64 << 20;
/// etcd's pages are half empty, and it commits them late.
const GROWTH_FACTOR: i64 = 4;
/// Twice the interval at which etcd commits its backend, and updates its size.
const SIZE_DELAY: Duration = Duration::from_millis(200);

pub(super) const OUT_OF_TURN: Error = Error::Fence("etcd has made a revision out of turn");

/// What the leader knows of the old etcd.
#[derive(Debug)]
pub(super) struct Mirror<'a> {
    pub(super) guarding: &'a Guarding,
    pub(super) renewals: &'a Renewals,
    /// etcd's history equals this cluster's up to here.
    pub(super) revision: i64,
    /// As of the beginning of this round, and of this round's own calls.
    pub(super) is_fenced: bool,
    /// A connection to an etcd that has not been replaced by an older one. A restart ends it.
    pub(super) recognised: Weak<Connection>,
    /// Another connection has found no fence, so etcd may be from before the cut.
    pub(super) is_doubted: bool,
    /// `renewals` has every lease of etcd, apart from `unanswered` grants.
    pub(super) has_listed_leases: bool,
    /// The leases that were left after the last sweep.
    pub(super) swept_leases_count: usize,
    /// Writes that may still take effect in etcd.
    pub(super) unanswered: Option<Unanswered>,
    /// Read from the store, and kept between rounds. etcd may have the first ones.
    backlog: Vec<Revision>,
    /// Of this round's first call, which etcd commits like a write.
    pub(super) round_trip: Duration,
    window: SendWindow,
    /// Lowered if etcd has smaller limits than its defaults.
    batch_revisions_max: usize,
    /// etcd has compacted at least this far.
    compact_revision: i64,
    /// Written since that compaction.
    uncompacted_bytes: usize,
    /// etcd's quota, once its metrics have been read.
    quota_bytes: Option<i64>,
}

/// Where a round has left etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// It has all that it is meant to have.
    Current,
    Behind,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(guarding: &'a Guarding, renewals: &'a Renewals) -> Self {
        let session = &guarding.session;
        let notes = [Note::RollbackBegun, Note::ReverseReplication];
        // An older release replays without a note.
        let may_have_written = notes.iter().any(|note| note.is_set(session))
            || session.mark().mirrored_revision > session.cut_revision();
        Self {
            unanswered: may_have_written.then(|| Unanswered::until_now(session)),
            guarding,
            renewals,
            revision: session.shared_revision(),
            is_fenced: true,
            recognised: Weak::new(),
            // An earlier leader may have fenced etcd without comparing it. In a rollback window,
            // `move back` would take the comparison for a client, and compares all keys itself.
            is_doubted: !session.mark().has_way_back(),
            has_listed_leases: false,
            swept_leases_count: 0,
            backlog: Vec::new(),
            round_trip: Duration::ZERO,
            window: SendWindow::FIRST,
            batch_revisions_max: BATCH_REVISIONS_MAX,
            compact_revision: 1,
            uncompacted_bytes: 0,
            quota_bytes: None,
        }
    }

    /// Brings etcd towards this cluster's present state, for about a second.
    pub(super) async fn write(&mut self, etcd: &Arc<Connection>) -> Result<Progress> {
        let view = self.guarding.session.store.read();
        let (target, rows) = (view.position().revision, view.backend().rows(Table::Lease));
        // A view holds up compactions.
        let replayed = &self.guarding.session.replayed;
        let is_replayed = replayed.lock().as_ref().is_some_and(|it| !it.is_closed());
        let view = is_replayed.then_some(view);
        if self.revision < target {
            self.write_revisions(etcd, target).await?;
        }
        if self.revision == target || self.uncompacted_bytes > COMPACTION_BYTES {
            self.compact(etcd).await?;
        }
        if self.revision < target {
            self.sweep_leases(etcd).await?;
            return Ok(Progress::Behind);
        }
        let mut leases = BTreeMap::new();
        for (_, row) in rows {
            let lease = LeaseRecord::decode(row)?;
            leases.insert(lease.id, lease.ttl);
        }
        self.set_leases(etcd, &leases).await?;
        if let Some(view) = view
            && let Some(comparison) = replayed.lock().take()
        {
            let _ = comparison.send(view);
        }
        Ok(Progress::Current)
    }

    /// Whether only the operator can remove the cause of `error`.
    pub(super) fn is_lasting(&self, error: &Error) -> bool {
        match error {
            // etcd frees the space of a compaction in its own time.
            Error::EtcdFull => self.compact_revision <= self.guarding.session.cut_revision(),
            _ => matches!(error, Error::NotReplayable { .. }),
        }
    }

    /// Commits how far etcd is, which moves the history hold too.
    pub(super) async fn commit_progress(&self) -> Result<()> {
        let session = &self.guarding.session;
        match session.mark().mirrored_revision < self.revision {
            true => session.commit(MoveStep::Mirrored(self.revision)).await,
            false => Ok(()),
        }
    }

    pub(super) async fn unfence(&mut self, etcd: &Connection) -> Result<()> {
        self.renewals.check_timely()?;
        if self.is_fenced {
            self.renewals.check_fresh()?;
            Box::pin(self.guarding.lift_fence(etcd)).await?;
            self.is_fenced = false;
        }
        Ok(())
    }

    async fn write_revisions(&mut self, etcd: &Arc<Connection>, target: i64) -> Result<()> {
        let (store, first) = (&self.guarding.session.store, self.revision);
        let mut room_bytes = self.room_bytes(etcd).await?;
        let (mut read, began) = (std::mem::take(&mut self.backlog), Instant::now());
        let mut writes = Writes::new(&self.guarding.session, etcd, path::TXN);
        while self.revision < target && began.elapsed() < TICK && self.guarding.may_write() {
            read.retain(|it| it.number > self.revision);
            if read.is_empty() {
                read = backlog::read(store, self.revision, target).await?;
            }
            let revisions_max = self.batch_revisions_max.min(etcd.prepared_max());
            let batch = self.next_batch(&read[..revisions_max.min(read.len())]);
            let bytes: usize = batch.iter().map(|it| it.bytes).sum();
            room_bytes -= GROWTH_FACTOR * bytes as i64;
            if room_bytes < 0 {
                // The operator may have raised it.
                self.quota_bytes = None;
                if !self.compact(etcd).await? && self.revision == first {
                    return Err(Error::EtcdFull);
                }
                sleep(SIZE_DELAY).await;
                break;
            }
            self.grant_for(etcd, batch).await?;
            if sent_bytes(batch) > PROBE_BYTES_MAX {
                let link = self.guarding.session.link()?;
                self.renewals.open_bypass(link, etcd).await;
            }
            let later_count = (read.len() - batch.len()).min(revisions_max);
            self.write_batch(etcd, &mut writes, batch, later_count)
                .await?;
            self.uncompacted_bytes += bytes;
        }
        if self.revision < target {
            self.backlog = read;
        }
        Ok(())
    }

    fn next_batch<'b>(&self, revisions: &'b [Revision]) -> &'b [Revision] {
        // Such a lease can be replaced only between two batches, once its old keys are gone.
        let is_plain = |it: &&Revision| !it.leases().any(|id| self.has_other_ttl(id));
        let later = revisions.iter().skip(1);
        let allowed = self
            .window
            .limit(&revisions[..=later.take_while(is_plain).count()]);
        &allowed[..transaction::batch_count(allowed)]
    }

    /// How far etcd may grow. Its NOSPACE would stop the replay, and can split its members.
    async fn room_bytes(&mut self, etcd: &Connection) -> Result<i64> {
        if self.quota_bytes.is_none() {
            let link = self.guarding.session.link()?;
            self.quota_bytes = census::quota_bytes(link, etcd.position).await;
        }
        let Some(quota) = self.quota_bytes else {
            return Ok(i64::MAX);
        };
        room_below(etcd, quota).await
    }

    async fn write_batch(
        &mut self,
        etcd: &Connection,
        writes: &mut Writes<'_>,
        batch: &[Revision],
        later_count: usize,
    ) -> Result<()> {
        debug_assert_eq!(batch[0].number, self.revision + 1);
        self.unfence(etcd).await?;
        let request: Bytes = request_for(etcd, batch).await?.encode_to_vec().into();
        let calls = writes.confirm(batch.len()).await?;
        step(|| {
            failpoint!("move-back-before-revision");
        })
        .await;
        let (mut reached, began) = (self.revision, Instant::now());
        let replies = writes
            .send(calls, vec![request; batch.len()], later_count)
            .await;
        let delay = began.elapsed().saturating_sub(self.round_trip);
        self.window.adapt(sent_bytes(batch), delay);
        for reply in replies {
            let reply = match reply {
                Err(error) if is_over_limit(&error) && batch.len() > 1 => {
                    self.batch_revisions_max = batch.len() / 2;
                    return Ok(());
                }
                Err(error) if is_over_limit(&error) => {
                    let refusal = Error::NotReplayable {
                        revision: batch[0].number,
                        reason: error.to_string(),
                    };
                    // The survey knows only this member's limit, and etcd's may be lower.
                    let text = format!("at the last replay, {refusal}");
                    (self.guarding.session).set_concern(Concern::Refusal, Some(text));
                    return Err(refusal);
                }
                reply => raw::TxnResponse::decode(reply?)?,
            };
            let revision = reply.header.unwrap_or_default().revision;
            match transaction::made_by(&reply).and_then(|at| batch.get(at)) {
                Some(made) if made.number == revision => reached += 1,
                _ => return Err(OUT_OF_TURN),
            }
        }
        self.revision = reached;
        if self.guarding.session.has_concern(Concern::Refusal) {
            self.guarding.session.set_concern(Concern::Refusal, None);
        }
        Ok(())
    }

    /// Compacts as much of etcd's history as this cluster has. Returns whether that was needed.
    async fn compact(&mut self, etcd: &Connection) -> Result<bool> {
        let revision = (self.guarding.session.store.compact_revision()).min(self.revision);
        let is_needed =
            revision > self.compact_revision && !etcd.is_compacted_above(revision - 1).await?;
        if is_needed {
            // The next leader could not compare the revisions that etcd has compacted.
            self.commit_progress().await?;
            self.unfence(etcd).await?;
            let physical = false;
            let request = pb::CompactionRequest { revision, physical };
            etcd.call::<()>(path::COMPACT, &request).await?;
            self.uncompacted_bytes = 0;
        }
        self.compact_revision = self.compact_revision.max(revision);
        Ok(is_needed)
    }
}

/// The bytes that etcd can add, with a margin below its `quota`.
pub(super) async fn room_below(etcd: &Connection, quota: i64) -> Result<i64> {
    let status: pb::StatusResponse = etcd.call(path::STATUS, &()).await?;
    // etcd compares the size of its file, which grows once the free pages are used.
    Ok(match status.db_size > quota / 20 * 19 {
        true => 0,
        false => quota / 10 * 9 - status.db_size_in_use,
    })
}

async fn request_for(etcd: &Connection, batch: &[Revision]) -> Result<pb::TxnRequest> {
    if let [revision] = batch
        && let Some(range) = transaction::deleted_range(revision)
    {
        let request = pb::RangeRequest {
            key: range.key.clone(),
            range_end: range.range_end.clone(),
            count_only: true,
            ..Default::default()
        };
        let found: raw::RangeResponse = etcd.call(path::RANGE, &request).await?;
        if found.count == revision.records.len() as i64 {
            return Ok(transaction::of_range(revision, range));
        }
    }
    Ok(transaction::of_batch(batch))
}

fn is_over_limit(error: &Error) -> bool {
    error.code() == Some(Code::InvalidArgument)
        || (error.status()).is_some_and(|it| it.message().contains("larger than max"))
}
