//! What members say their digest is, and what a majority makes of it.
//!
//! A ballot is about one index. It opens with the first digest that arrives
//! through the log; while all that arrive are equal nobody else says anything.
//! Once two differ every member says what it has, once. What a majority of the
//! voters has is taken for right; a member that has something else has diverged.
//!
//! An unconfirmed copy (`copy_mark`) is no witness, so its vote makes no majority. It votes in
//! each ballot, and the others answer it. A majority of witnesses confirms it, or all voters.
//!
//! A restart keeps only the oldest open dispute (`dispute_file`), whose other party may be gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::dispute_file::Dispute;

/// Ballots kept.
const BALLOTS_MAX: usize = 8;

/// How long a dispute stays open for members that say nothing.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// What one member says it has after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The member.
    pub(crate) member_id: u64,
    /// The entry.
    pub index: u64,
    /// Where its digest began.
    pub(crate) base: u64,
    /// Its digest.
    pub(crate) value: u128,
    /// Its state is an unconfirmed copy.
    pub(crate) is_copy: bool,
}

impl Vote {
    /// Makes the others answer, as a copy's vote does. It follows the plain vote, which counts.
    #[must_use]
    pub fn as_question(self) -> Self {
        Self {
            is_copy: true,
            ..self
        }
    }
}

/// The member that reviews the ballots.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reviewer {
    pub(super) member_id: u64,
    /// Its state is an unconfirmed copy.
    pub(super) is_copy: bool,
    /// It votes for a copy's sake, although nothing is disputed.
    pub(super) answers_copies: bool,
}

/// What follows from the votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// This member is to say what it has, because members differ.
    Say(Vote),
    /// This member is to say what it has, so that a copy can be confirmed.
    Answer(Vote),
    /// This member has something else than the majority.
    Diverged {
        /// The entry after which that was seen.
        index: u64,
    },
    /// Another member has.
    Dissents {
        /// The member.
        member_id: u64,
        /// The entry after which that was seen.
        index: u64,
    },
    /// This member's copy equals what the others have.
    Confirmed {
        /// The entry after which that was seen.
        index: u64,
    },
    /// Members differ, and no majority agrees.
    Undecided {
        /// The entry after which that was seen.
        index: u64,
    },
}

/// The votes about one entry.
#[derive(Debug, Default)]
struct Ballot {
    base: u64,
    votes: BTreeMap<u64, u128>,
    /// The members that have voted as unconfirmed copies.
    copies: BTreeSet<u64>,
    /// The voters at any of its reviews. Removing one of them settles no dispute.
    electors: BTreeSet<u64>,
    /// What this member has, if it still knew when the ballot opened.
    own: Option<u128>,
    /// When two votes, or a vote and `own`, were first seen to differ.
    disputed: Option<Instant>,
    /// When two votes first differed, so that every member could know of the dispute.
    contested: Option<Instant>,
    /// A vote has asked all members for theirs.
    is_asked: bool,
    /// What a majority had once it was known: members that come or go later change
    /// nothing of it.
    right: Option<u128>,
    /// Members told of as dissenting.
    reported: BTreeSet<u64>,
    /// The ids of the CORRUPT alarms that were raised or cleared since it opened.
    alarmed: BTreeSet<u64>,
    is_reported_undecided: bool,
}

/// The newest ballots by index.
#[derive(Debug, Default)]
pub(super) struct Ballots {
    ballots: BTreeMap<u64, Ballot>,
}

impl Ballots {
    /// Takes a vote; `own` is what this member has. Whether a review is due.
    pub(super) fn hear(&mut self, vote: Vote, own: Option<u128>, now: Instant) -> bool {
        let ballot = self.ballots.entry(vote.index).or_insert_with(|| Ballot {
            base: vote.base,
            own,
            ..Ballot::default()
        });
        // The first word of a member counts.
        if ballot.base == vote.base && !ballot.votes.contains_key(&vote.member_id) {
            ballot.votes.insert(vote.member_id, vote.value);
            ballot.copies.extend(vote.is_copy.then_some(vote.member_id));
        }
        ballot.is_asked |= vote.is_copy;
        let is_due = ballot.look_for_dispute(now) || ballot.is_asked;
        while self.ballots.len() > BALLOTS_MAX {
            self.forget_oldest();
        }
        is_due
    }

    /// The oldest open dispute stays, so that later comparisons cannot hide it or delay its alarm.
    fn forget_oldest(&mut self) {
        let kept = self.open_disputes().last().map(|(index, _)| *index);
        let oldest = self.ballots.keys().find(|index| Some(**index) != kept);
        if let Some(index) = oldest.copied() {
            self.ballots.remove(&index);
        }
    }

    /// This member knows by now what it has; whether there is a dispute.
    pub(super) fn know_own(&mut self, index: u64, own: u128, now: Instant) -> bool {
        let Some(ballot) = self.ballots.get_mut(&index) else {
            return false;
        };
        ballot.own = Some(own);
        ballot.look_for_dispute(now)
    }

    /// The index of the newest dispute that a majority has decided. It supersedes those before it.
    fn decided_index(&self) -> Option<u64> {
        let mut ballots = self.ballots.iter();
        let decided = ballots.rfind(|(_, it)| it.disputed.is_some() && it.right.is_some());
        decided.map(|(index, _)| *index)
    }

    /// The disputes that have led to neither a majority nor a tie's alarm, the newest first.
    fn open_disputes(&self) -> impl Iterator<Item = (&u64, &Ballot)> {
        let decided = self.decided_index();
        let later = self.ballots.iter().rev();
        let later = later.take_while(move |(index, _)| Some(**index) > decided);
        later.filter(|(_, ballot)| ballot.is_open())
    }

    pub(super) fn has_open_dispute(&self) -> bool {
        self.open_disputes().next().is_some()
    }

    /// The oldest open dispute in which this member knows its own digest.
    pub(super) fn own_dispute(&self) -> Option<Dispute> {
        let disputes = self.open_disputes().filter_map(|(index, ballot)| {
            Some(Dispute {
                index: *index,
                base: ballot.base,
                own: ballot.own?,
                votes: ballot.votes.clone(),
                copies: ballot.copies.clone(),
                electors: ballot.electors.clone(),
            })
        });
        disputes.last()
    }

    /// Takes up the dispute of an earlier process.
    pub(super) fn resume(&mut self, dispute: Dispute, now: Instant) {
        let mut ballot = Ballot {
            base: dispute.base,
            own: Some(dispute.own),
            votes: dispute.votes,
            copies: dispute.copies,
            electors: dispute.electors,
            ..Ballot::default()
        };
        ballot.look_for_dispute(now);
        self.ballots.insert(dispute.index, ballot);
    }

    pub(super) fn note_alarm(&mut self, member_id: u64) {
        for ballot in self.ballots.values_mut() {
            ballot.alarmed.insert(member_id);
        }
    }

    /// The ids of the CORRUPT alarms that reviews have called for in vain, with the index: those of
    /// outvoted members, and 0 for a tie.
    pub(super) fn owed_alarms(&self) -> impl Iterator<Item = (u64, u64)> {
        let decided = self.decided_index();
        self.ballots.iter().flat_map(move |(index, ballot)| {
            let is_tie = ballot.is_reported_undecided && !ballot.has_quarantined_party();
            let tie = (is_tie && Some(*index) > decided).then_some(0);
            let ids = ballot.reported.iter().copied().chain(tie);
            ids.filter(|id| !ballot.alarmed.contains(id))
                .map(|id| (id, *index))
        })
    }

    /// What is to be done, each thing once; but a vote is called for until it is in the log, and a
    /// confirmation until it has taken effect. Who has said nothing is waited for with `patience`.
    pub(super) fn review(
        &mut self,
        reviewer: Reviewer,
        voters: &BTreeSet<u64>,
        now: Instant,
        patience: Duration,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (index, ballot) in &mut self.ballots {
            if ballot.disputed.is_some() || reviewer.is_copy || ballot.is_asked {
                ballot.review(*index, reviewer, voters, &mut findings);
            }
        }
        let decided = self.decided_index();
        for (index, ballot) in &mut self.ballots {
            if let Some(since) = ballot.contested.filter(|_| Some(*index) > decided) {
                let is_late = now.duration_since(since) >= patience;
                ballot.give_up(*index, voters, is_late, &mut findings);
            }
        }
        findings
    }
}

impl Ballot {
    /// Whether two values differ, now or before.
    fn look_for_dispute(&mut self, now: Instant) -> bool {
        let mut values = self.votes.values().copied().chain(self.own);
        let first = values.next();
        if self.disputed.is_none() && values.any(|value| Some(value) != first) {
            self.disputed = Some(now);
        }
        if BTreeSet::from_iter(self.votes.values()).len() > 1 {
            self.contested.get_or_insert(now);
        }
        self.disputed.is_some()
    }

    fn review(
        &mut self,
        index: u64,
        reviewer: Reviewer,
        voters: &BTreeSet<u64>,
        findings: &mut Vec<Finding>,
    ) {
        let own_id = reviewer.member_id;
        self.electors.extend(voters);
        if let Some(value) = self.own
            && (self.disputed.is_some() || reviewer.answers_copies)
            && !self.votes.contains_key(&own_id)
        {
            let vote = Vote {
                member_id: own_id,
                index,
                base: self.base,
                value,
                is_copy: reviewer.is_copy,
            };
            findings.push(match self.disputed {
                Some(_) => Finding::Say(vote),
                None => Finding::Answer(vote),
            });
        }
        self.right = self.right.or_else(|| self.majority(voters));
        let Some(right) = self.right else {
            return;
        };
        if reviewer.is_copy && self.own == Some(right) {
            findings.push(Finding::Confirmed { index });
        }
        if self.own.is_some_and(|own| own != right) && self.reported.insert(own_id) {
            findings.push(Finding::Diverged { index });
        }
        for (&member_id, value) in &self.votes {
            if member_id != own_id && *value != right && self.reported.insert(member_id) {
                findings.push(Finding::Dissents { member_id, index });
            }
        }
    }

    fn give_up(
        &mut self,
        index: u64,
        voters: &BTreeSet<u64>,
        is_late: bool,
        findings: &mut Vec<Finding>,
    ) {
        let is_over = self.all_said(voters) || is_late;
        if is_over && self.differs(&self.electors) && !self.has_quarantined_party() {
            let is_new = !std::mem::replace(&mut self.is_reported_undecided, true);
            findings.extend(is_new.then_some(Finding::Undecided { index }));
        }
    }

    /// Whether it waits for a majority or an alarm. Neither comes of a stranger's dissent.
    fn is_open(&self) -> bool {
        let is_elector = |member| self.electors.is_empty() || self.electors.contains(member);
        let votes = self.votes.iter().filter(|(member, _)| is_elector(*member));
        let values = BTreeSet::from_iter(votes.map(|(_, value)| *value).chain(self.own));
        values.len() > 1 && !self.alarmed.contains(&0) && !self.has_quarantined_party()
    }

    /// Then the voters of its time have decided, whom a member that replays the log may not know.
    fn has_quarantined_party(&self) -> bool {
        self.alarmed.iter().any(|id| self.votes.contains_key(id))
    }

    fn all_said(&self, voters: &BTreeSet<u64>) -> bool {
        voters.iter().all(|voter| self.votes.contains_key(voter))
    }

    /// Two voters have said different things.
    fn differs(&self, voters: &BTreeSet<u64>) -> bool {
        let votes = self.votes.iter();
        let said: BTreeSet<_> = votes
            .filter(|(member, _)| voters.contains(member))
            .map(|(_, value)| value)
            .collect();
        said.len() > 1
    }

    /// What more than half of the voters have. Copies count only if no voter can object.
    fn majority(&self, voters: &BTreeSet<u64>) -> Option<u128> {
        let is_unanimous = self.all_said(voters) && !self.differs(voters);
        let mut counts: BTreeMap<u128, usize> = BTreeMap::new();
        for (member, value) in &self.votes {
            if voters.contains(member) && (is_unanimous || !self.copies.contains(member)) {
                *counts.entry(*value).or_default() += 1;
            }
        }
        let mut values = counts.into_iter();
        let (value, _) = values.find(|(_, count)| count * 2 > voters.len())?;
        Some(value)
    }
}

#[cfg(test)]
#[path = "ballots_tests.rs"]
mod tests;
