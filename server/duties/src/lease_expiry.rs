//! The leader revokes leases that ran out, and checkpoints remaining times.
//!
//! It looks when the next lease is due, and then works in steps until nothing is. Each lease is
//! revoked by a command of its own, and so in a revision of its own. A bounded number of them is
//! under way, so a client's write waits behind that many at most.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use quoin_base::telemetry::metrics::Metrics;
use quoin_proto::{
    etcdserverpb::LeaseCheckpoint,
    quoinpb::{LeaseCheckpoints, LeaseExpiry, command::Request},
};
use quoin_state::{
    lease::Lessor,
    proposal::{ApplyError, LeaderView, ProposalError, Proposer, ReadGate},
    replica::{Phases, Replica, Terms},
};
use tokio::sync::{Notify, watch};

/// Longest pause between two looks for expired leases. Source: etcd 3.7.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Shortest pause, so that leases which end close together share an entry.
const LOOK_INTERVAL_MIN: Duration = Duration::from_millis(25);
/// This much of a stall counts against a lease. The shortest lease, renewed in time, has more left.
const STALL_MIN: Duration = Duration::from_millis(600);
/// Leases revoked in one step: one entry.
const REVOKE_COUNT_MAX: usize = 512;
/// Steps under way, which leaves one of the entries in flight to clients.
const STEPS_COUNT_MAX: usize = 3;
/// Checkpoints in one proposal.
const CHECKPOINT_COUNT_MAX: usize = 1000;
/// Pause before a new leader asks again whether it has applied everything.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Follows leadership and does the leader's part. Runs until dropped.
///
/// A new leader gives every lease `election_timeout` plus what it has left by the log, since it
/// cannot know what else was renewed with its predecessor. So does one that leads again, whether
/// or not it noticed the leader between.
pub(super) async fn run(replica: Replica, election_timeout: Duration, metrics: Arc<Metrics>) {
    let duty = Duty {
        lessor: replica.lessor.clone(),
        proposer: replica.proposer.clone(),
        gate: replica.gate.clone(),
        metrics,
        checkpoints_due: Notify::new(),
    };
    let terms = replica.terms(Phases::Writable);
    let keep_time = |_term| async {
        loop {
            // A renewal passes the same two threads as this question.
            if replica.node.takes_requests().await {
                replica.lessor.note_serving(Instant::now(), STALL_MIN);
            }
            tokio::time::sleep(STALL_MIN / 3).await;
        }
    };
    tokio::join!(
        terms.while_leading("lease clock", keep_time),
        duty.run(terms.clone(), replica.leader.clone(), election_timeout)
    );
}

struct Duty {
    lessor: Lessor,
    proposer: Proposer,
    gate: ReadGate,
    metrics: Arc<Metrics>,
    /// Notified by the look that finds checkpoints due.
    checkpoints_due: Notify,
}

impl Duty {
    async fn run(&self, terms: Terms, views: watch::Receiver<LeaderView>, extend: Duration) {
        let own = terms.member_id;
        // Dropped half way where leadership ends: what it proposed counts in its own term only.
        let following = terms.under_each_leader(|leader, term| {
            self.lessor.demote();
            self.lessor.note_no_leader(Instant::now());
            async move {
                match leader {
                    Some(leader) if leader == own => self.lead(term, extend).await,
                    Some(_) => self.lessor.note_leader(Instant::now()),
                    None => {}
                }
            }
        });
        tokio::select! {
            biased;
            () = following => {}
            () = self.checkpoint(views) => {}
        }
    }

    /// The leader's part in one term.
    async fn lead(&self, term: u64, extend: Duration) {
        // What earlier leaders committed may take long to apply after a restart, and until then
        // nobody can renew a lease.
        while self.gate.pass().await.is_err() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.lessor.promote(term, Instant::now(), extend);
        self.lessor.note_leader(Instant::now());
        loop {
            let pause = match self.revoke_due(term).await {
                true => self.lessor.until_next_look(Instant::now()),
                false => None,
            };
            let pause = pause.unwrap_or(LOOK_INTERVAL);
            tokio::time::sleep(pause.clamp(LOOK_INTERVAL_MIN, LOOK_INTERVAL)).await;
        }
    }

    /// Revokes leases until none is due. Returns false if a step failed.
    async fn revoke_due(&self, term: u64) -> bool {
        let (mut steps, mut is_well) = (FuturesUnordered::new(), true);
        let mut look = Instant::now();
        loop {
            // Read anew for each step, which also starts the TTL of leases granted meanwhile.
            let now = Instant::now();
            let expired = self.lessor.expired(now, REVOKE_COUNT_MAX);
            // Only a backlog prolongs the look. Otherwise each lease would get an entry of its own.
            if expired.len() == REVOKE_COUNT_MAX {
                look = now;
            }
            steps.push(self.revoke_all(expired, term));
            if self.lessor.has_due_checkpoints(now) {
                self.checkpoints_due.notify_one();
            }
            let is_behind = self.lessor.is_behind(look);
            while steps.len() >= STEPS_COUNT_MAX || !(is_behind && is_well) {
                let Some(is_revoked) = steps.next().await else {
                    return is_well;
                };
                is_well &= is_revoked;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether all are revoked. The others are found again by a later look.
    async fn revoke_all(&self, ids: Vec<i64>, term: u64) -> bool {
        let revocations = ids.into_iter().map(|id| self.revoke(id, term));
        let mut revocations: FuturesUnordered<_> = revocations.collect();
        let mut failures = Vec::new();
        while let Some(result) = revocations.next().await {
            failures.extend(result.err());
        }
        if let Some((id, error)) = failures.first() {
            let (lease_id, count) = (format!("{id:016x}"), failures.len());
            tracing::warn!(lease_id, count, %error, "failed to revoke lease");
        }
        failures.is_empty()
    }

    async fn revoke(&self, id: i64, term: u64) -> Result<(), (i64, ProposalError)> {
        // Meanwhile its owner may have revoked it, and granted one with the same id.
        if !self.lessor.has_run_out(id) {
            return Ok(());
        }
        let request = Request::LeaseExpiry(LeaseExpiry { id, term });
        match self.proposer.propose(request).await {
            Ok(_) => self.metrics.lease.expired_total.inc(),
            // Its client was quicker.
            Err(ProposalError::Apply(ApplyError::LeaseNotFound)) => {}
            Err(error) => return Err((id, error)),
        }
        Ok(())
    }

    /// Replicates checkpoints. A step ends with its term, not with a loss of the quorum: until
    /// then it may still reach the log, and must keep the turn.
    async fn checkpoint(&self, mut views: watch::Receiver<LeaderView>) {
        loop {
            self.checkpoints_due.notified().await;
            let term = views.borrow().term;
            let steps = async {
                let now = Instant::now();
                while self.lessor.leads_in(term) && self.lessor.has_due_checkpoints(now) {
                    self.checkpoint_step(term).await;
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! {
                biased;
                _ = views.wait_for(|view| view.term != term) => {}
                () = steps => {}
            }
        }
    }

    async fn checkpoint_step(&self, term: u64) {
        let _turn = self.lessor.checkpoint_turn().write().await;
        let now = Instant::now();
        let due = self.lessor.due_checkpoints(now, CHECKPOINT_COUNT_MAX);
        if due.is_empty() {
            return;
        }
        let checkpoints = due
            .into_iter()
            .map(|due| LeaseCheckpoint {
                id: due.id,
                remaining_ttl: due.remaining_ttl,
            })
            .collect();
        let request = Request::LeaseCheckpoint(LeaseCheckpoints { checkpoints, term });
        if let Err(error) = self.proposer.propose(request).await {
            tracing::warn!(%error, "failed to checkpoint leases");
            if matches!(error, ProposalError::TimedOut { .. }) {
                // The proposer offers an entry for up to one more timeout.
                tokio::time::sleep(self.proposer.timeout()).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quoin_raft::EntryPool;

    use super::*;
    use quoin_state::{
        lease::Config,
        proposal::{Applied, Limits, Outcome, Passage, Registry, frame::FrameReader},
    };

    const OWN: u64 = 7;
    /// The expiry of this lease takes [`STALL`] to apply, and a lease of 100 s is granted with it.
    const STALLING: i64 = 100;
    const STALL: Duration = Duration::from_millis(200);

    fn view(leader: u64, term: u64) -> LeaderView {
        LeaderView {
            leader: Some(leader),
            term,
            changed: None,
        }
    }

    /// A proposer whose entries are applied at once; only expiries have an effect.
    fn proposer(lessor: Lessor, leader: watch::Receiver<LeaderView>) -> Proposer {
        let limits = Limits {
            request_bytes_max: 1 << 20,
            timeout: Duration::from_secs(3600),
            election_timeout: Duration::from_secs(1),
        };
        let pool = EntryPool::new(quoin_raft::Metrics::shared());
        let registry = Registry::new(OWN, 1, Duration::MAX);
        tokio::spawn(registry.clone().fan_out());
        let completing = registry.clone();
        let propose: quoin_state::proposal::ProposeFn = Arc::new(move |frame| {
            let reader = FrameReader::open(frame).unwrap();
            let (id, mut replies) = (reader.id(), Vec::new());
            for command in reader {
                if let Some(Request::LeaseExpiry(expiry)) = command.unwrap().request {
                    lessor.revoke(expiry.id).unwrap();
                    if expiry.id == STALLING {
                        std::thread::sleep(STALL);
                        lessor.grant(-1, 100).unwrap();
                    }
                }
                replies.push(Ok(Outcome::Done));
            }
            completing.complete(id, replies, Passage::begin(quoin_raft::Stages::default()));
            Box::pin(std::future::ready(Ok(())))
        });
        let (proposer, task) = Proposer::new(registry, pool, propose, leader, limits);
        tokio::spawn(task);
        proposer
    }

    /// Leads at once, as soon as entry 2 is applied.
    fn start(lessor: &Lessor, applied: Applied, extend: Duration) -> watch::Sender<LeaderView> {
        let (leader, leader_view) = watch::channel(view(OWN, 1));
        let read_index = Arc::new(
            |_readers| -> std::pin::Pin<Box<dyn Future<Output = _> + Send>> {
                Box::pin(std::future::ready(Ok(quoin_raft::LogId {
                    term: u64::MAX,
                    index: 2,
                })))
            },
        );
        let duty = Duty {
            lessor: lessor.clone(),
            proposer: proposer(lessor.clone(), leader_view.clone()),
            gate: ReadGate::new(read_index, applied),
            metrics: Arc::new(Metrics::new(false).unwrap()),
            checkpoints_due: Notify::new(),
        };
        let terms = Terms::new(OWN, leader_view.clone());
        tokio::spawn(async move { duty.run(terms, leader_view, extend).await });
        leader
    }

    async fn until(condition: impl Fn() -> bool) {
        let poll = async {
            while !condition() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), poll)
            .await
            .expect("did not happen in time");
    }

    #[tokio::test]
    async fn leading_again_starts_every_lease_afresh() {
        let lessor = Lessor::new(Config::new(Duration::from_secs(1)));
        lessor.grant(1, 1000).unwrap();
        lessor.grant(2, 2).unwrap();
        let leader = start(&lessor, Applied::new(2, 1), Duration::from_secs(500));
        let left = || lessor.remaining(1, Instant::now()).map(|left| left.seconds);
        until(|| left().is_ok_and(|seconds| seconds > 1400)).await;
        // Without what a new leader adds; and the other one is being revoked.
        lessor.renew(1, Instant::now()).unwrap();
        assert!(left().unwrap() <= 1000);
        // Another leader came and went before anybody looked.
        leader.send_replace(view(OWN, 3));
        until(|| left().is_ok_and(|seconds| seconds > 1400)).await;
        leader.send_replace(view(OWN + 1, 4));
        until(|| !lessor.leads_in(3)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn one_look_revokes_all_that_ran_out_and_shortens_no_new_lease() {
        let lessor = Lessor::new(Config::new(Duration::from_secs(1)));
        for id in 1..=5000 {
            lessor.grant(id, 1).unwrap();
            lessor.checkpoint(id, 1).unwrap();
        }
        // Their time has run out under the previous leader.
        let now = Instant::now();
        lessor.note_leader(now);
        lessor.note_no_leader(now + Duration::from_secs(10));
        let _leader = start(&lessor, Applied::new(2, 1), Duration::ZERO);
        tokio::time::sleep(LOOK_INTERVAL / 2).await;
        assert_eq!(lessor.ids(), [-1]);
        let left = lessor.until_next_look(now + STALL).unwrap();
        assert!(left >= Duration::from_secs(100), "{left:?}");
    }

    #[test]
    fn the_next_look_is_due_with_the_next_deadline() {
        let lessor = Lessor::new(Config::new(Duration::from_secs(1)));
        let now = Instant::now();
        lessor.grant(1, 70).unwrap();
        lessor.grant(2, 60).unwrap();
        assert_eq!(lessor.until_next_look(now), None);
        lessor.promote(1, now, Duration::ZERO);
        assert!(lessor.expired(now, REVOKE_COUNT_MAX).is_empty());
        assert_eq!(lessor.until_next_look(now), Some(Duration::from_secs(60)));
    }

    /// After a restart, with much of the log still to apply.
    #[tokio::test]
    async fn time_begins_once_everything_committed_is_applied() {
        let lessor = Lessor::new(Config::new(Duration::from_secs(1)));
        lessor.grant(1, 1).unwrap();
        let applied = Applied::new(1, 1);
        let _leader = start(&lessor, applied.clone(), Duration::ZERO);
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert!(!lessor.leads_in(1));
        applied.publish(2, 1);
        until(|| lessor.leads_in(1)).await;
    }
}
