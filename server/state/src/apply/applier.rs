//! Takes committed entries, carries their commands out, tells who waits.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quoin_failpoint::{failpoint, planted};
use quoin_proto::{
    etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmType, CompactionRequest, LeaseGrantRequest,
        alarm_request::AlarmAction,
    },
    quoinpb::{
        ClusterVersion, LeaseCheckpoints, LeaseExpiry, MemberAttributes, Quarantine, StateDigest,
        command::Request,
    },
};
use quoin_raft::{Committed, LogId, Payload, StateMachineError};
use quoin_store::{backend::Table, mvcc::WriteTransaction};

use super::{
    Parts, State, archive, authorize, epochs, foreign, kv, long, moving, revert, snapshot,
    tally::{SlowApplies, Stopwatch, Tally},
    txn, writes,
};
use crate::{
    agreement::Vote,
    alarm, cluster,
    lease::{GrantError, LeaseRow, Lessor},
    proposal::{
        ApplyError, Envelope, Outcome, Passage, Reply,
        frame::{BatchId, FrameError, FrameReader, has_auth_command, may_be_bulk},
    },
    watch::Published,
};

/// Implements the state machine of this member.
#[derive(Debug)]
pub struct Applier {
    pub(super) state: State,
    pub(super) parts: Parts,
    slow: SlowApplies,
    /// The term of the last batch. Further batches of that term need not read the list of epochs.
    pub(super) entered_term: Option<u64>,
}

/// One entry while it is applied.
pub(super) struct EntryContext<'a> {
    /// The entry's transaction.
    pub(super) tx: &'a mut WriteTransaction,
    /// The entry's index.
    pub(super) index: u64,
    /// The entry's term.
    pub(super) term: u64,
    /// The id of the entry's batch.
    pub(super) batch: BatchId,
    /// There are watchers, who are shown the changes.
    is_watched: bool,
    /// Changes so far, per revision, if there are watchers.
    pub(super) commits: Vec<Published>,
    /// Somebody here waits: replies are worth building.
    pub(super) reply: bool,
    /// Somebody here waits, and this member is over its quota.
    full: bool,
    /// Operations so far.
    pub(super) tally: Tally,
    /// What is stored behind this entry is to be hashed.
    begins_hash: bool,
    /// The entry has made revisions without events.
    has_skipped: bool,
    /// A command of the entry could have changed keys.
    has_write: bool,
}

impl EntryContext<'_> {
    /// Raises the revision without events, so that watchers read the gap from the store.
    pub(super) fn skip_to(&mut self, revision: i64) {
        self.tx.skip_to(revision);
        self.has_skipped = true;
    }

    /// Ends one request: its changes get their revision and their leases.
    pub(super) fn end(&mut self, lessor: &Lessor) -> i64 {
        self.tally.end_request();
        let (is_watched, commits) = (self.is_watched, &mut self.commits);
        self.tx.end_into(|revision, events| {
            lessor.track(events);
            if is_watched && !events.is_empty() {
                commits.push(Published::take(revision, events));
            }
            revision
        })
    }
}

impl Applier {
    /// An applier that changes `state`.
    pub fn new(state: State, parts: Parts) -> Self {
        let slow = SlowApplies::new(parts.warn_apply_above);
        Self {
            state,
            parts,
            slow,
            entered_term: None,
        }
    }

    fn apply_entry(&mut self, entry: Committed) -> Result<(), StateMachineError> {
        let LogId { index, term } = entry.log_id;
        let passage = Passage::begin(entry.stages);
        let mut tx = self.state.store.write();
        let mut is_watched = self.parts.hub.is_watched();
        let mut batch = None;
        let mut commits = Vec::new();
        let mut begins_hash = false;
        match entry.payload {
            Payload::Blank => epochs::enter(&mut tx, term, None),
            Payload::Membership {
                encoded, removed, ..
            } => {
                epochs::enter(&mut tx, term, None);
                self.change_members(&mut tx, encoded, &removed);
            }
            Payload::Normal(frame) => {
                let reader = FrameReader::open(frame).map_err(at(index))?;
                let id = reader.id();
                if self.entered_term != Some(term) {
                    epochs::enter(&mut tx, term, Some(id));
                    self.entered_term = Some(term);
                }
                let reply = self.parts.registry.is_awaited(id);
                let mut context = EntryContext {
                    tx: &mut tx,
                    index,
                    term,
                    batch: id,
                    is_watched,
                    commits: Vec::new(),
                    reply,
                    full: reply && self.is_full(),
                    tally: Tally::default(),
                    begins_hash: false,
                    has_skipped: false,
                    has_write: false,
                };
                let replies = self.apply_commands(&mut context, reader, passage)?;
                begins_hash = context.begins_hash;
                is_watched &= !context.has_skipped;
                commits = context.commits;
                batch = reply.then_some((id, replies));
            }
        }
        let compact_revision = tx.compact_revision();
        let revision = tx.current();
        failpoint!("apply-before-commit");
        let digest = tx.commit((index, term));
        failpoint!("apply-after-commit");
        self.state.agreement.note(index, digest);
        if begins_hash {
            let view = self.state.store.read();
            self.state.agreement.pin(index, view);
        }
        self.parts.applied.publish(index, term);
        // After the commit: who carries it out looks at what is visible.
        self.parts.compaction.schedule(compact_revision);
        if !is_watched {
            // Whoever has begun to watch since reads this entry from the store.
            self.parts.hub.skip_to(revision);
        } else if !commits.is_empty() {
            self.parts.hub.publish(commits);
        }
        if let Some((id, mut replies)) = batch {
            failpoint!("apply-before-reply");
            self.complete_headers(&mut replies, term);
            self.parts.registry.complete(id, replies, passage);
        }
        Ok(())
    }

    /// Returns the replies, if a request at this member waits for them.
    fn apply_commands(
        &self,
        context: &mut EntryContext<'_>,
        reader: FrameReader,
        passage: Passage,
    ) -> Result<Vec<Reply>, StateMachineError> {
        let (index, revision_before) = (context.index, context.tx.current());
        let mut stopwatch = Stopwatch::start(&self.slow, passage);
        let mut replies = Vec::new();
        for command in reader {
            let command = command.map_err(at(index))?;
            let outcome = self.apply_envelope(context, &command, &mut stopwatch);
            if let Err(ApplyError::Store { reason }) = &outcome {
                return Err(StateMachineError::new(format!(
                    "log entry {index}: {reason}"
                )));
            }
            if context.reply {
                replies.push(outcome);
            }
        }
        context.tally.add_to(&self.parts.metrics.mvcc);
        if context.has_write || context.tx.current() != revision_before {
            self.state.cluster.note_write(index, context.tx.current());
        }
        Ok(replies)
    }

    fn complete_headers(&self, replies: &mut [Reply], term: u64) {
        for reply in replies.iter_mut().flatten() {
            if let Outcome::Keys(reply) = reply
                && let Some(header) = reply.header()
            {
                header.cluster_id = self.parts.cluster_id;
                header.member_id = self.parts.member_id;
                header.raft_term = term;
            }
        }
    }

    fn apply_envelope(
        &self,
        context: &mut EntryContext<'_>,
        envelope: &Envelope,
        stopwatch: &mut Stopwatch<'_>,
    ) -> Reply {
        if let Some(request) = &envelope.request {
            let outcome = self.apply_command(context, envelope, request);
            stopwatch.lap(&self.parts.metrics, request, &outcome);
            return outcome;
        }
        let outcome = if let Some(command) = &envelope.auth {
            authorize::apply(&self.state, context, envelope.caller(), command)
        } else if let Some(request) = &envelope.revert {
            context.has_write = true;
            revert::apply(&self.state, context, envelope.caller(), request)
        } else if let Some(command) = &envelope.archive {
            archive::apply(context.tx, self.parts.cluster_id, context.term, command)
        } else if let Some(command) = &envelope.changes {
            foreign::apply(&self.state, context, command)
        } else if let Some(command) = &envelope.moving {
            moving::apply(&self.state, context, command)
        } else if envelope.level > 0 {
            epochs::finalize(&self.state, context, envelope)
        } else {
            Err(ApplyError::Unknown)
        };
        stopwatch.restart();
        outcome
    }

    fn apply_command(
        &self,
        context: &mut EntryContext<'_>,
        envelope: &Envelope,
        request: &Request,
    ) -> Reply {
        let state = &self.state;
        writes::admit(state, request)?;
        context.has_write |= writes::may_change_keys(request);
        state.authorize(envelope.caller(), envelope.is_internal, request)?;
        match request {
            Request::Put(put) => {
                let outcome = kv::put(context, &state.lessor, put).map(Outcome::Keys);
                over_quota(context, outcome)
            }
            Request::DeleteRange(delete) => {
                kv::delete_range(context, &state.lessor, delete).map(Outcome::Keys)
            }
            Request::Txn(request) => {
                let outcome = txn::apply(context, &state.lessor, request).map(Outcome::Keys);
                if writes::puts_something(request) {
                    over_quota(context, outcome)
                } else {
                    outcome
                }
            }
            Request::Compaction(request) => Self::compact(context, request),
            Request::LeaseGrant(request) => {
                let outcome = self.grant(context, request);
                over_quota(context, outcome)
            }
            Request::LeaseRevoke(request) => self.revoke(context, request.id),
            Request::LeaseExpiry(request) => self.expire(context, request),
            Request::LeaseCheckpoint(request) => self.checkpoint_leases(context, request),
            Request::Alarm(request) => self.alarm(context, request),
            Request::MemberAttributes(attributes) => self.publish(context, attributes.clone()),
            Request::ClusterVersion(version) => self.decide_version(context, version.clone()),
            Request::StateDigest(digest) => self.hear(context, digest, envelope.is_copy),
            Request::DigestBegin(_) => {
                context.tx.begin_digest();
                Ok(Outcome::Done)
            }
            Request::Quarantine(request) => self.quarantine(context, request),
            Request::StateHashBegin(_) => {
                context.begins_hash = true;
                Ok(Outcome::Done)
            }
            Request::StateHash(hash) => {
                let vote = Vote::from_hash(hash, envelope.is_copy).ok_or(ApplyError::Unknown)?;
                self.state.agreement.hear_hash(vote);
                Ok(Outcome::Done)
            }
        }
    }

    /// Whether clients must be told that the quota is used up. Decides what
    /// is answered, not what is done, and so may differ between members.
    fn is_full(&self) -> bool {
        let quota = self.parts.quota_bytes;
        quota.is_some_and(|quota| self.state.backend.charged_bytes() >= quota)
    }

    fn compact(context: &mut EntryContext<'_>, request: &CompactionRequest) -> Reply {
        failpoint!("apply-compaction-before-row");
        context.tx.compact(request.revision).map_err(kv::refused)?;
        context.tally.ranges += 1;
        context.tally.end_request();
        Ok(Outcome::Compaction {
            revision: context.tx.current(),
        })
    }

    fn grant(&self, context: &mut EntryContext<'_>, request: &LeaseGrantRequest) -> Reply {
        failpoint!("apply-lease-before-grant");
        let granted = self.state.lessor.grant(request.id, request.ttl);
        let granted = granted.map_err(|error| match error {
            GrantError::Exists => ApplyError::LeaseExists,
            GrantError::TtlTooLarge => ApplyError::LeaseTtlTooLarge,
            _ => ApplyError::Unknown,
        })?;
        write_lease_row(context, &granted.row);
        let metrics = &self.parts.metrics.lease;
        metrics.granted_total.inc();
        #[expect(clippy::cast_precision_loss, reason = "Prometheus numbers are floats")]
        metrics.ttl_seconds.observe(granted.ttl as f64);
        let revision = context.tx.current();
        Ok(Outcome::LeaseGrant {
            id: request.id,
            ttl: granted.ttl,
            revision,
        })
    }

    /// Revokes what ran out, on the word of the leader of this term: one that
    /// was deposed cannot know what was renewed with its successor, to which
    /// its proposal may have been forwarded.
    fn expire(&self, context: &mut EntryContext<'_>, request: &LeaseExpiry) -> Reply {
        if request.term != context.term && !planted!("apply-expiry-of-old-leader") {
            return Ok(Outcome::Done);
        }
        self.revoke(context, request.id)
    }

    fn revoke(&self, context: &mut EntryContext<'_>, id: i64) -> Reply {
        let lessor = &self.state.lessor;
        failpoint!("apply-lease-before-revoke");
        let revoked = lessor.revoke(id).map_err(|_| ApplyError::LeaseNotFound)?;
        for key in revoked.keys {
            kv::delete_key(context, key)?;
        }
        write_lease_row(context, &revoked.row);
        self.parts.metrics.lease.revoked_total.inc();
        Ok(Outcome::LeaseRevoke {
            revision: context.end(lessor),
        })
    }

    fn checkpoint_leases(
        &self,
        context: &mut EntryContext<'_>,
        request: &LeaseCheckpoints,
    ) -> Reply {
        if request.term != context.term {
            return Ok(Outcome::Done);
        }
        for checkpoint in &request.checkpoints {
            // A lease revoked meanwhile needs no checkpoint.
            let row = self
                .state
                .lessor
                .checkpoint(checkpoint.id, checkpoint.remaining_ttl);
            if let Ok(row) = row {
                write_lease_row(context, &row);
            }
        }
        Ok(Outcome::Done)
    }

    fn alarm(&self, context: &mut EntryContext<'_>, request: &AlarmRequest) -> Reply {
        let (alarms, revision) = (&self.state.alarms, context.tx.current());
        let subject = AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let listed = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => alarms.list(request.alarm),
            Ok(AlarmAction::Activate) if request.alarm == AlarmType::None as i32 => Vec::new(),
            Ok(AlarmAction::Activate) => {
                alarms.activate(&subject);
                if request.alarm == AlarmType::Corrupt as i32 {
                    self.state.agreement.note_alarm(request.member_id);
                }
                context
                    .tx
                    .put_row(Table::Alarm, &alarm::row_key(&subject), &[]);
                vec![subject]
            }
            Ok(AlarmAction::Deactivate) if alarms.deactivate(&subject) => {
                if (request.member_id, request.alarm) == (0, AlarmType::Corrupt as i32) {
                    self.state.agreement.note_alarm(0);
                }
                context
                    .tx
                    .delete_row(Table::Alarm, &alarm::row_key(&subject));
                vec![subject]
            }
            Ok(AlarmAction::Deactivate) => Vec::new(),
            Err(_) => return Err(ApplyError::Unknown),
        };
        Ok(Outcome::Alarm {
            alarms: listed,
            revision,
        })
    }

    /// What a member has at some index: compared, and without effect on the state.
    fn hear(&self, context: &EntryContext<'_>, digest: &StateDigest, is_copy: bool) -> Reply {
        let vote = Vote::from_command(digest, is_copy).ok_or(ApplyError::Unknown)?;
        let (own_id, agreement) = (self.parts.member_id, &self.state.agreement);
        agreement.hear(own_id, context.index, vote);
        Ok(Outcome::Done)
    }

    fn quarantine(&self, context: &mut EntryContext<'_>, request: &Quarantine) -> Reply {
        let subject = AlarmMember {
            member_id: request.member_id,
            alarm: AlarmType::Corrupt as i32,
        };
        let alarms = &self.state.alarms;
        self.state.agreement.note_alarm(request.member_id);
        if let Some(value) = alarms.quarantine(request.member_id, request.index) {
            let key = alarm::row_key(&subject);
            context.tx.put_row(Table::Alarm, &key, &value);
            archive::distrust(context.tx, self.parts.cluster_id, request.member_id);
        }
        Ok(Outcome::Done)
    }

    fn change_members(&self, tx: &mut WriteTransaction, encoded: Bytes, removed: &[u64]) {
        failpoint!("apply-membership-before-row");
        if !planted!("apply-membership-not-kept") {
            tx.set_membership(encoded);
        }
        removed.iter().for_each(|id| self.forget(tx, *id));
    }

    /// A member was removed: its id is never used again.
    fn forget(&self, tx: &mut WriteTransaction, id: u64) {
        let key = cluster::row_key(id);
        tx.delete_row(Table::Members, &key);
        failpoint!("apply-removal-before-row");
        tx.put_row(Table::MembersRemoved, &key, &[]);
        if self.state.alarms.quarantined_since(id).is_some() {
            // It concerned that member alone.
            let alarm = AlarmMember {
                member_id: id,
                alarm: AlarmType::Corrupt as i32,
            };
            self.state.alarms.deactivate(&alarm);
            tx.delete_row(Table::Alarm, &alarm::row_key(&alarm));
        }
        self.state.cluster.remove(id);
    }

    fn publish(&self, context: &mut EntryContext<'_>, attributes: MemberAttributes) -> Reply {
        if self.state.cluster.is_removed(attributes.member_id) {
            // Proposed before the removal, applied behind it.
            return Ok(Outcome::Done);
        }
        let (key, value) = cluster::member_row(&attributes);
        context.tx.put_row(Table::Members, &key, &value);
        (self.state.cluster).publish_at(attributes, context.tx.current(), context.index);
        Ok(Outcome::Done)
    }

    fn decide_version(&self, context: &mut EntryContext<'_>, decided: ClusterVersion) -> Reply {
        if context
            .tx
            .row(Table::Cluster, cluster::VERSION_ROW)
            .is_none()
        {
            epochs::found(context);
        }
        context.tx.put_row(
            Table::Cluster,
            cluster::VERSION_ROW,
            decided.version.as_bytes(),
        );
        self.state.cluster.decide_version(decided.version);
        Ok(Outcome::Done)
    }
}

pub(super) fn write_lease_row(context: &mut EntryContext<'_>, row: &LeaseRow) {
    match &row.value {
        Some(value) => context.tx.put_row(Table::Lease, &row.key, value),
        None => context.tx.delete_row(Table::Lease, &row.key),
    }
}

/// A command that took a member over its quota is applied all the same, but
/// its client is told. Source: etcd 3.7.
fn over_quota(context: &EntryContext<'_>, outcome: Reply) -> Reply {
    if context.full && outcome.is_ok() {
        Err(ApplyError::NoSpace)
    } else {
        outcome
    }
}

/// A frame that was committed but cannot be read stops the member.
fn at(index: u64) -> impl Fn(FrameError) -> StateMachineError {
    move |error| StateMachineError::new(format!("log entry {index}: {error}"))
}

impl quoin_raft::StateMachine for Applier {
    fn applied(&self) -> quoin_raft::Applied {
        snapshot::applied(&self.state.backend)
    }

    fn apply(
        &mut self,
        entries: &mut dyn Iterator<Item = Committed>,
    ) -> Result<(), StateMachineError> {
        for entry in entries {
            failpoint!("apply-before-entry", |text| Err(StateMachineError::new(
                text
            )));
            self.apply_entry(entry)?;
        }
        Ok(())
    }

    fn removed_members(&self) -> Vec<u64> {
        self.state.cluster.removed()
    }

    fn is_long(&self, entry: &Committed) -> bool {
        let state = &self.state;
        matches!(&entry.payload, Payload::Normal(frame)
            if may_be_bulk(frame)
                || long::is_long(frame, &state.store, &state.lessor)
                || (has_auth_command(frame) && state.auth.state().is_large()))
    }

    fn backpressure(&self) -> Option<BoxFuture<'static, Result<(), StateMachineError>>> {
        snapshot::backpressure(&self.state.backend)
    }

    fn checkpoint(&mut self) -> BoxFuture<'static, Result<quoin_raft::Applied, StateMachineError>> {
        snapshot::checkpoint(&self.state.backend)
    }

    fn snapshot(&mut self) -> Result<Box<dyn quoin_raft::SnapshotSource>, StateMachineError> {
        snapshot::source(&self.state.backend)
    }

    fn receive(&mut self) -> Result<Box<dyn quoin_raft::SnapshotSink>, StateMachineError> {
        snapshot::sink(&self.state.backend)
    }

    fn install(
        &mut self,
        applied: quoin_raft::Applied,
        sink: Box<dyn quoin_raft::SnapshotSink>,
    ) -> Result<(), StateMachineError> {
        self.install_snapshot(&applied, sink)
    }
}
