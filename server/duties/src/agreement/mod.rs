//! Sees to it that members compare their states, and acts on what comes out.
//!
//! The leader puts its digest into the log at intervals; every member does once
//! after its start, so that one that parted while it was down, or whose state was
//! changed meanwhile, is not found only with the next write. So it does after a snapshot, to have
//! its copy confirmed. What members find is worked out in [`quoin_state::agreement`].

use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quoin_base::{blocking, config::ServerConfig};
use quoin_proto::{
    etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction},
    quoinpb::{DigestBegin, Quarantine as QuarantineCommand, command::Request},
};
use quoin_state::{
    agreement::{Divergence, Finding, Subject, Vote},
    proposal::ProposalError,
    replica::{Phases, Replica, TaskResult},
};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior},
};

mod quarantine;

use super::hashing::{HashChecks, Hashing};

/// How often open disputes and what is left to do about a divergence are looked
/// at, should nothing ask for it earlier.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A hung disk must not keep a member from voting, or from taking itself out of service.
const DISK_WAIT_MAX: Duration = Duration::from_secs(2);

/// Entries that may be missing for a member to count as having all.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// Runs until dropped.
pub(super) fn run(replica: Replica, config: &ServerConfig) -> impl Future<Output = ()> + use<> {
    let duty = AgreementDuty {
        replica,
        interval: config.state_digest_interval,
        patience: config.request_timeout(),
        hashing: Mutex::new(Hashing::new(HashChecks {
            interval: config.corrupt_check_interval,
            compaction_interval: config.compact_hash_check_interval,
        })),
        compared: Mutex::new(Instant::now()),
        looked: Notify::new(),
        unexplained: Mutex::new(None),
        writes: Arc::default(),
    };
    async move {
        let terms = duty.terms(Phases::All);
        tokio::join!(
            duty.look(),
            terms.while_leading("agreement", |_term| duty.lead())
        );
    }
}

fn is_committed<T>(result: Result<T, ProposalError>) -> bool {
    let logged = |error: &_| tracing::debug!(%error, "comparison of states has to be tried again");
    result.inspect_err(logged).is_ok()
}

/// What the duty works with.
struct AgreementDuty {
    replica: Replica,
    /// `--state-digest-interval`; zero: only after many entries.
    interval: Duration,
    /// How long a step may take before the next look.
    patience: Duration,
    hashing: Mutex<Hashing>,
    /// When this member last asked for a comparison, in whichever term.
    compared: Mutex<Instant>,
    /// Wakes the leader's part after each look that found peers to compare with.
    looked: Notify,
    /// The quarantine that this run has entered for the alarm alone, so without knowing its cause.
    unexplained: Mutex<Option<Divergence>>,
    /// Each write that the disk has not finished holds a clone.
    writes: Arc<()>,
}

impl std::ops::Deref for AgreementDuty {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl AgreementDuty {
    /// Every member's part.
    async fn look(&self) {
        let mut looks = tokio::time::interval(LOOK_INTERVAL.min(self.period()));
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_introduced = self.interval.is_zero();
        let mut introduced_copy = None;
        let mut is_damage_told = false;
        loop {
            tokio::select! {
                () = self.agreement.attention() => {}
                _ = looks.tick() => {}
            }
            // An operator chooses the right state by making its member the leader.
            self.node.keep_leadership(self.alarms.is_tied());
            // In quarantine too: no view waits for ever, and a repair compares hashes.
            self.hashing.lock().hash_pinned(&self.agreement);
            self.heed_alarm().await;
            if self.quarantine.is_presumed() {
                continue;
            }
            if self.quarantine.is_active() {
                self.save_dispute().await;
                self.explain().await;
                self.isolate().await;
                continue;
            }
            // A quarantine may have begun and ended since the last look.
            self.node.set_standing(true);
            self.settle_disputes().await;
            match self.store.damage() {
                // Unless the disputes have just taken it out of service.
                Some(damage) if !self.quarantine.is_active() => {
                    self.see_to_damage(&damage, &mut is_damage_told).await;
                }
                Some(_) => {}
                // Another state has replaced the damaged one, or all of this one has been read.
                None if std::mem::take(&mut is_damage_told) || self.backend.is_verified() => {
                    self.remember_damage(false).await;
                }
                None => {}
            }
            let is_alone = self.node.voters().len() <= 1 && self.node.membership().len() <= 1;
            let status = self.node.status();
            if is_alone {
                self.hashing.lock().check_alone();
            }
            if is_alone || status.leader.is_none() {
                continue;
            }
            let copy = self.agreement.copy().since();
            if copy != std::mem::replace(&mut introduced_copy, copy) && copy.is_some() {
                is_introduced = false;
            }
            is_introduced = is_introduced || self.introduce().await;
            self.looked.notify_one();
        }
    }

    /// The leader asks for digests and hashes at intervals, and says what its own were.
    async fn lead(&self) -> TaskResult {
        loop {
            self.looked.notified().await;
            if self.is_due(self.compared.lock().elapsed()) {
                *self.compared.lock() = Instant::now();
                self.compare().await;
            }
            // The look may have come before the last request's entry.
            self.hashing.lock().hash_pinned(&self.agreement);
            if self.hashing.lock().is_due(self.store.compact_revision()) {
                is_committed(self.begin_hash().await);
            }
            let hashed = self.hashing.lock().take_hashed();
            if let Some((index, value)) = hashed {
                let own = self.agreement.own_hash(self.member_id, index, value);
                if self.say(own, Subject::Hash).await {
                    self.hashing.lock().note_compared();
                }
            }
        }
    }

    fn period(&self) -> Duration {
        if self.interval.is_zero() {
            LOOK_INTERVAL
        } else {
            self.interval
        }
    }

    fn is_due(&self, waited: Duration) -> bool {
        let is_time = !self.interval.is_zero() && waited >= self.interval;
        (is_time && self.agreement.has_news()) || self.agreement.is_overdue()
    }

    /// Says once what this member has, as soon as it has what the others have.
    async fn introduce(&self) -> bool {
        self.catch_up().await && self.compare().await
    }

    async fn catch_up(&self) -> bool {
        let caught_up = tokio::time::timeout(self.patience, self.gate.pass()).await;
        matches!(caught_up, Ok(Ok(())))
    }

    /// Puts this member's digest into the log, or has all members begin one.
    async fn compare(&self) -> bool {
        match self.agreement.own(self.member_id) {
            Some(own) => self.say(own, Subject::Digest).await,
            None => self.propose(Request::DigestBegin(DigestBegin {})).await,
        }
    }

    async fn say(&self, own: Vote, subject: Subject) -> bool {
        is_committed(self.vote(own, subject).await)
    }

    async fn propose(&self, request: Request) -> bool {
        is_committed(self.proposer.propose(request).await)
    }

    async fn settle_disputes(&self) {
        let status = self.node.status();
        // One that replays an old log meets beginnings that are long past.
        let has_caught_up = status.applied_index + CAUGHT_UP_ENTRIES >= status.committed_index;
        if self.agreement.take_base_unlike() && has_caught_up {
            tracing::info!("digests of the state have different beginnings; beginning anew");
            self.propose(Request::DigestBegin(DigestBegin {})).await;
        }
        self.review().await;
        self.raise_owed_alarm().await;
        if self.node.status().leader == Some(self.member_id) {
            self.clear_alarms_of_removed().await;
        }
    }

    async fn review(&self) {
        let voters = self.node.voters();
        let findings = self.agreement.review(self.member_id, &voters);
        // First, because a vote may wait in vain for a quorum.
        self.save_dispute().await;
        for (subject, finding) in findings {
            let is_own = matches!(finding, Finding::Diverged { .. });
            self.act(subject, finding).await;
            if is_own {
                // The others may be of a state that was repaired meanwhile.
                break;
            }
        }
    }

    async fn save_dispute(&self) {
        if self.is_writing() {
            return;
        }
        let is_quarantined = self.quarantine.is_active();
        let Some(dispute) = self.agreement.unsaved_dispute(is_quarantined) else {
            return;
        };
        if dispute.has_ended() && self.alarms.is_tied() && !is_quarantined {
            // Else a crash could take back the alarm that has replaced the dispute.
            let saved = tokio::time::timeout(DISK_WAIT_MAX, self.backend.checkpoint()).await;
            if !matches!(saved, Ok(Ok(_))) {
                return;
            }
        }
        if let Err(error) = self.write(move || dispute.save()).await {
            tracing::warn!(%error, "cannot change the file dispute.json; trying again");
        }
    }

    /// Any member does this, since the leader may have restarted and forgotten the votes. A member
    /// that has been removed is quarantined too, which ends a timeline to which it has uploaded.
    async fn raise_owed_alarm(&self) {
        let owed = || self.agreement.owed_alarm(self.member_id);
        if owed().is_none() || self.quarantine.is_active() || !self.catch_up().await {
            return;
        }
        // A member that replays its log has now applied the later votes, and any alarm.
        self.review().await;
        let request = match owed().filter(|_| !self.quarantine.is_active()) {
            None => return,
            Some((member_id, _)) if self.alarms.is_corrupt(member_id) => {
                return self.agreement.note_alarm(member_id);
            }
            Some((0, _)) => Request::Alarm(AlarmRequest {
                action: AlarmAction::Activate as i32,
                member_id: 0,
                alarm: AlarmType::Corrupt as i32,
            }),
            Some((member_id, index)) => Request::Quarantine(QuarantineCommand { member_id, index }),
        };
        self.propose(request).await;
    }

    /// No repair would clear them.
    async fn clear_alarms_of_removed(&self) {
        for alarm in self.alarms.list(AlarmType::Corrupt as i32) {
            if !self
                .node
                .membership()
                .iter()
                .any(|it| it.id == alarm.member_id)
            {
                self.withdraw(alarm.member_id).await;
            }
        }
    }

    async fn act(&self, subject: Subject, finding: Finding) {
        match finding {
            Finding::Say(vote) => {
                tracing::warn!(
                    index = vote.index,
                    "states of members differ; telling what this one has"
                );
                self.say(vote, subject).await;
            }
            Finding::Answer(vote) => {
                self.say(vote, subject).await;
            }
            // The tie may be about stored data, which equal digests do not settle.
            Finding::Confirmed { .. } if self.alarms.is_tied() || self.is_writing() => {}
            Finding::Confirmed { index } => {
                let agreement = self.agreement.clone();
                if let Err(error) = self.write(move || agreement.copy().confirm(index)).await {
                    tracing::warn!(%error, "cannot remove the file COPIED; trying again");
                }
            }
            Finding::Diverged { index } => {
                self.enter(Divergence {
                    found_index: index,
                    differed_index: index,
                    // Of what is stored nobody knows since when it differs.
                    is_located: subject == Subject::Hash,
                    is_of_hash: subject == Subject::Hash,
                    is_unreadable: false,
                })
                .await;
                if subject == Subject::Hash {
                    tracing::error!(
                        "local-member-id" = format!("{:x}", self.member_id),
                        "found-index" = index,
                        "what this member has stored differs from the quorum's, though it applied \
                         the same; it stops serving until it is repaired: check its disk"
                    );
                }
                self.isolate().await;
            }
            Finding::Dissents { member_id, index } => {
                let member = format!("{member_id:x}");
                tracing::error!(
                    member,
                    index,
                    "the state of a member differs from the quorum's; run 'quoinctl member repair'"
                );
                if self.alarms.is_corrupt(member_id) {
                    self.agreement.note_alarm(member_id);
                }
            }
            Finding::Undecided { index } => {
                tracing::error!(
                    index,
                    "states of members differ and no majority agrees: writes are refused until an \
                     operator decides which is right and disarms the alarm"
                );
                if self.alarms.is_tied() {
                    self.agreement.note_alarm(0);
                }
            }
        }
    }

    /// Waits for `work`, which goes on alone if the disk takes too long.
    async fn write(
        &self,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let pending = Arc::clone(&self.writes);
        let written = blocking::spawn(move || {
            let _pending = pending;
            work()
        });
        match tokio::time::timeout(DISK_WAIT_MAX, written).await {
            Ok(joined) => joined.unwrap_or(Ok(())),
            Err(_) => Err(io::Error::other("the disk has not answered yet")),
        }
    }

    /// What each look repeats waits for this to end, or a hung disk would take all threads.
    fn is_writing(&self) -> bool {
        Arc::strong_count(&self.writes) > 1
    }
}
