//! Compares a peer's claims and a leader's requests with what this member has committed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join;
use openraft::RaftLogReader;
use quoin_failpoint::planted;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::timeout;

use super::amnesia::Amnesia;
use super::forks::{Forks, outvotes};
use super::terms::AppliedTerms;
use crate::config::Config;
use crate::error::StopReason;
use crate::leader_view::{Leadership, ReadRequest};
use crate::log_store::LogStore;
use crate::protocol::introduction::{Claim, Objection};
use crate::protocol::rpc::{AppendRequest, is_one_log};
use crate::protocol::types::{LogId, Tag, Vote, hidden, shown};
use crate::state_machine::LogId as ShownLogId;
use crate::witness::Witness;

/// Reads for checksums at once, so that none pile up behind a disk that hangs.
const READS_MAX: usize = 4;
/// The checksum of every blank entry and membership.
const NO_COMMAND: u32 = 1;

/// The running member, as far as a fork concerns it.
pub(crate) trait Side: Send + Sync {
    /// The leader that is in contact.
    fn leadership(&self) -> watch::Receiver<Leadership>;
    /// The voters of the newest membership.
    fn voters(&self) -> BTreeSet<u64>;
    fn has_removed(&self, member: u64) -> bool;
    fn forks(&self) -> &Forks;
    fn stop(&self, reason: StopReason);
}

/// Whether a log that ends at `last` can have the entry `id`.
fn reaches(last: Option<LogId>, id: LogId) -> bool {
    last.is_some_and(|last| last.leader_id.term >= id.leader_id.term && last.index >= id.index)
}

/// This member's side of every comparison.
pub(crate) struct History {
    member_id: u64,
    pub(crate) amnesia: Amnesia,
    log: LogStore,
    applied: Arc<AppliedTerms>,
    witness: Option<Arc<dyn Witness>>,
    /// If an earlier process led this term, its crash may have lost entries that followers have.
    start_term: u64,
    reads: Arc<Semaphore>,
    election_timeout: Duration,
    read_index: mpsc::Sender<ReadRequest>,
    side: Arc<dyn Side>,
    /// Tasks outlive a stop for a moment, and must take nothing from a leader in it.
    has_stopped: AtomicBool,
}

impl History {
    pub(crate) fn new(
        config: &Config,
        log: LogStore,
        applied: Arc<AppliedTerms>,
        side: Arc<dyn Side>,
        read_index: mpsc::Sender<ReadRequest>,
    ) -> Self {
        Self {
            member_id: config.member_id,
            start_term: log.latest_term(),
            amnesia: Amnesia::new(config, log.clone()),
            log,
            applied,
            witness: config.witness.clone(),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            election_timeout: config.election_timeout,
            read_index,
            side,
            has_stopped: AtomicBool::new(false),
        }
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.log.latest_vote()
    }

    /// The last entry that this member knows to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.log.committed().max(self.applied.last())
    }

    /// Every leader from this term on has the entries that are committed here.
    fn term(&self) -> u64 {
        let committed = self.committed().map_or(0, |id| id.leader_id.term);
        self.log.latest_term().max(committed)
    }

    fn admits(&self, id: LogId) -> bool {
        self.applied.admits(id) && is_one_log(id, self.log.committed())
    }

    /// This member's claim, without checksums.
    pub(crate) fn claim(&self) -> Claim {
        let point = self.witness.as_ref().map(|witness| witness.point());
        let voters = self.side.voters();
        Claim {
            term: self.term(),
            is_leader: self.side.leadership().borrow().leader == Some(self.member_id),
            committed: self.committed(),
            last: self.log.last_id(),
            checksums: [0; 2],
            point: point.unwrap_or_default(),
            started: BTreeSet::from_iter(voters.iter().copied().filter(|id| self.has_run(*id))),
            voters,
        }
    }

    fn has_run(&self, member: u64) -> bool {
        self.witness.as_ref().is_some_and(|it| it.has_run(member))
    }

    /// The same with checksums, for which it may read the disk.
    pub(crate) async fn full_claim(&self) -> Claim {
        let claim = self.claim();
        let checksums = self.checksums(&claim).await;
        Claim { checksums, ..claim }
    }

    /// Whether a peer's claim proves a fork. The claim may be of any age.
    pub(crate) fn contradicts(&self, peer: u64, claim: &Claim) -> bool {
        claim.committed.is_some_and(|id| !self.admits(id))
            || self.leads_without(claim)
            || self.was_missed(peer, claim)
            || (self.witness.as_ref()).is_some_and(|witness| witness.is_forked(&claim.point))
    }

    /// The same, with the proofs that take time: different entries under one id (Log Matching), and
    /// [`Self::reads_without`].
    pub(crate) async fn contradicts_in_full(&self, peer: u64, claim: &Claim) -> bool {
        let (checksums, is_missed) = join(self.checksums(claim), self.reads_without(claim)).await;
        let mut pairs = checksums.into_iter().zip(claim.checksums);
        let is_proven = pairs.any(|(own, theirs)| own != theirs && own != 0 && theirs != 0)
            || self.contradicts(peer, claim);
        if let Some(id) = claim.committed.filter(|_| is_missed && !is_proven) {
            self.side.forks().note_missed(peer, id);
        }
        is_proven || is_missed
    }

    /// Whether a linearizable read misses an entry that the peer committed before it began.
    ///
    /// A peer with a later term is about to depose this member's leader. That leader is merely
    /// stale if its quorum has moved on too, and has another history if a quorum still confirms it.
    /// The proof needs neither epochs nor logs that overlap.
    async fn reads_without(&self, claim: &Claim) -> bool {
        let would_depose = |now: &Leadership| claim.term > now.term && now.leader.is_some();
        let mut leadership = self.side.leadership();
        let is_due = claim.committed > self.committed() && would_depose(&leadership.borrow());
        let Some(committed) = claim.committed.filter(|_| is_due).as_ref().map(shown) else {
            return false;
        };
        let (reply, read) = oneshot::channel();
        let request = ReadRequest {
            reply,
            readers_count: 0,
        };
        let misses = |read: ShownLogId| read.index < committed.index || read.term < committed.term;
        tokio::select! {
            biased;
            (_, read) = join(self.read_index.send(request), read) => read.is_ok_and(misses),
            _ = leadership.wait_for(|now| !would_depose(now)) => false,
            // The peer closes a connection that is silent for two election timeouts.
            () = tokio::time::sleep(self.election_timeout * 3 / 2) => false,
        }
    }

    /// Whether `peer` has an entry that a read has missed, and that this member still lacks. The
    /// proof cannot be repeated once this side has lost its leader. It says nothing about other
    /// peers, because this side can reach the same term and index by itself.
    fn was_missed(&self, peer: u64, claim: &Claim) -> bool {
        let missed = self.side.forks().missed(peer);
        missed.is_some_and(|id| reaches(claim.last, id) && !reaches(self.log.last_id(), id))
    }

    /// Whether this member was elected without an entry that the peer has committed (Leader
    /// Completeness), or lacks one of its own term (Election Safety).
    fn leads_without(&self, claim: &Claim) -> bool {
        let elected = self.vote().filter(|vote| vote.committed);
        let (Some(leader), Some(last)) = (elected.map(|it| it.leader_id), self.log.last_id())
        else {
            return false;
        };
        let of_term = claim.last.filter(|id| id.leader_id.term == leader.term);
        let lacks = |id: LogId| id.index > last.index || !is_one_log(id, Some(last));
        leader.voted_for == self.member_id
            && leader.term > self.start_term
            && leader.term >= claim.term
            && claim.committed.into_iter().chain(of_term).any(lacks)
    }

    /// The checksums of this log's entries with the ids of `claim`.
    async fn checksums(&self, claim: &Claim) -> [u32; 2] {
        let of = async |id| {
            let read = timeout(self.election_timeout / 4, self.checksum(id)).await;
            read.ok().flatten().unwrap_or(0)
        };
        join(of(claim.committed), of(claim.last)).await.into()
    }

    async fn checksum(&self, id: Option<LogId>) -> Option<u32> {
        let (id, mut log) = (id?, self.log.clone());
        let permit = Arc::clone(&self.reads).acquire_owned().await;
        let read = tokio::spawn(async move {
            let _permit = permit;
            log.try_get_log_entries(id.index..=id.index).await
        });
        let entry = read.await.ok()?.ok()?.pop()?;
        // Each founder writes the first membership itself, in its own spelling.
        (entry.log_id == id).then(|| match entry.body.tag {
            Tag::Normal => crc32fast::hash(&entry.body.bytes),
            _ => NO_COMMAND,
        })
    }

    /// Checks a request before openraft sees it, which would truncate the log at a conflict, or
    /// acknowledge any id below the commit index. This needs no introduction from the leader.
    pub(crate) fn check_append(&self, peer: u64, request: &AppendRequest) -> Result<(), Objection> {
        let leader = request.vote.leader_id;
        let is_second_winner = self.vote().is_some_and(|own| {
            let first = own.leader_id;
            own.committed && first.term == leader.term && first.voted_for != leader.voted_for
        });
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let mut ids = request.prev_log_id.into_iter().chain(entries);
        // A deposed leader may still send entries that its successor has replaced.
        let is_forked = is_second_winner
            || request.leader_commit.is_some_and(|id| !self.admits(id))
            || (ids.any(|id| !self.admits(id)) && leader.term >= self.term());
        self.settle(peer, true, is_forked)
    }

    /// Checks a leader's read index, which must cover what was committed here `before` the read.
    pub(crate) fn check_read(
        &self,
        leader: u64,
        before: Option<LogId>,
        read: ShownLogId,
    ) -> Result<(), Objection> {
        let is_behind = before.is_some_and(|before| read.index < shown(&before).index);
        // A leader before 0.4.0 names no term, which the caller gives as the highest.
        let is_current = (self.term()..u64::MAX).contains(&read.term);
        let is_foreign = is_current && hidden(&read).is_some_and(|id| !self.admits(id));
        self.settle(leader, true, is_behind || is_foreign)
    }

    /// As [`Self::settle`], for a peer that has just introduced itself with `claim`.
    pub(crate) fn settle_claim(
        &self,
        peer: u64,
        claim: &Claim,
        is_forked: bool,
    ) -> Result<(), Objection> {
        self.side.forks().note_voters(peer, claim.voters.clone());
        self.settle(peer, claim.is_leader, is_forked)?;
        self.side.forks().clear(peer);
        // A member stores its leader's vote before it publishes itself.
        let own = self.member_id;
        if claim.started.contains(&own) && self.amnesia.is_possible() && !self.has_run(own) {
            self.has_stopped.store(true, Ordering::Relaxed);
            self.side.stop(StopReason::DataLost { member_id: own });
        }
        Ok(())
    }

    /// Acts on the result of a comparison with `peer`. Every proof of a fork passes through here.
    pub(crate) fn settle(&self, peer: u64, leads: bool, is_forked: bool) -> Result<(), Objection> {
        if self.has_stopped.load(Ordering::Relaxed) && leads {
            return Err(Objection::Forked);
        }
        if !is_forked || planted!("raft-fork-unnoticed") {
            return Ok(());
        }
        if leads && let Some(reason) = self.reason_to_stop(peer) {
            self.has_stopped.store(true, Ordering::Relaxed);
            self.side.stop(reason);
        } else {
            let cause = "a volume is not mounted, or was put back from an older copy";
            self.side.forks().note(peer, cause);
        }
        Err(Objection::Forked)
    }

    /// Decides whether this member gives way to the `leader` of another history.
    fn reason_to_stop(&self, leader: u64) -> Option<StopReason> {
        let own = self.side.voters();
        // A leader of 0.7.1 names no voters.
        let theirs = self
            .side
            .forks()
            .voters_of(leader)
            .unwrap_or_else(|| own.clone());
        // The cluster has grown by voters that this history never had. Had it shrunk instead, the
        // larger membership would be the stale one.
        let is_minority =
            !outvotes(&own, &theirs) && !theirs.iter().any(|id| self.side.has_removed(*id));
        let has_leader = self
            .side
            .leadership()
            .borrow()
            .leader
            .is_some_and(|own| own != leader);
        let reason = StopReason::Forked {
            leader,
            is_minority,
        };
        (outvotes(&theirs, &own) && (is_minority || !has_leader)).then_some(reason)
    }
}
