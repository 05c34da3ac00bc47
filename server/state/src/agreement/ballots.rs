//! What members say their digest is, and what a majority makes of it.
//!
//! A ballot is about one index. It opens with the first digest that arrives
//! through the log; while all that arrive are equal nobody else says anything.
//! Once two differ every member says what it has, once. What a majority of the
//! voters has is taken for right; a member that has something else has diverged.
//!
//! All of this is soft state: losing it costs a comparison, never a decision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Ballots kept; the oldest index goes first.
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
}

/// What follows from the votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// This member is to say what it has.
    Say(Vote),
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
    /// Members differ, and no majority agrees.
    Undecided {
        /// The entry after which that was seen.
        index: u64,
    },
}

/// The votes about one entry.
#[derive(Debug)]
struct Ballot {
    base: u64,
    votes: BTreeMap<u64, u128>,
    /// What this member has, if it still knew when the ballot opened.
    own: Option<u128>,
    /// When two votes, or a vote and `own`, were first seen to differ.
    disputed: Option<Instant>,
    /// What a majority had once it was known: members that come or go later change
    /// nothing of it.
    right: Option<u128>,
    /// Members told of as dissenting.
    reported: BTreeSet<u64>,
    /// The ids of the CORRUPT alarms since it opened, which an operator may have cleared by now.
    alarmed: BTreeSet<u64>,
    is_reported_undecided: bool,
}

/// The newest ballots by index.
#[derive(Debug, Default)]
pub(super) struct Ballots {
    ballots: BTreeMap<u64, Ballot>,
}

impl Ballots {
    /// Takes a vote; `own` is what this member has. Whether there is a dispute.
    pub(super) fn hear(&mut self, vote: Vote, own: Option<u128>, now: Instant) -> bool {
        let ballot = self.ballots.entry(vote.index).or_insert_with(|| Ballot {
            base: vote.base,
            votes: BTreeMap::new(),
            own,
            disputed: None,
            right: None,
            reported: BTreeSet::new(),
            alarmed: BTreeSet::new(),
            is_reported_undecided: false,
        });
        if ballot.base == vote.base {
            // The first word of a member counts.
            ballot.votes.entry(vote.member_id).or_insert(vote.value);
        }
        let is_disputed = ballot.look_for_dispute(now);
        while self.ballots.len() > BALLOTS_MAX {
            self.forget_oldest();
        }
        is_disputed
    }

    /// Who says nothing is waited for once, not anew with each comparison.
    fn forget_oldest(&mut self) {
        let oldest = self.ballots.pop_first();
        let oldest = oldest.filter(|(_, ballot)| ballot.right.is_none());
        let since = oldest.and_then(|(_, ballot)| ballot.disputed);
        if let (Some(since), Some(mut next)) = (since, self.ballots.first_entry()) {
            let next = next.get_mut();
            next.disputed = next.disputed.map(|at| at.min(since));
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

    /// Whether a dispute waits for votes or for its alarm. One that nobody can decide expires.
    pub(super) fn is_open(&self, now: Instant) -> bool {
        let open = self.ballots.values();
        let open = open.filter(|it| it.right.is_none() && !it.alarmed.contains(&0));
        (open.filter_map(|it| it.disputed)).any(|since| now.duration_since(since) < 2 * PATIENCE)
    }

    pub(super) fn note_alarm(&mut self, member_id: u64) {
        for ballot in self.ballots.values_mut() {
            ballot.alarmed.insert(member_id);
        }
    }

    /// The ids of the CORRUPT alarms that reviews have called for in vain, with the index: those of
    /// outvoted members, and 0 for a tie.
    pub(super) fn owed_alarms(&self) -> impl Iterator<Item = (u64, u64)> {
        self.ballots.iter().flat_map(|(index, ballot)| {
            let tie = (ballot.is_reported_undecided && ballot.right.is_none()).then_some(0);
            let ids = ballot.reported.iter().copied().chain(tie);
            ids.filter(|id| !ballot.alarmed.contains(id))
                .map(|id| (id, *index))
        })
    }

    /// What is to be done about disputes, each thing once; but to say what this member has
    /// until that is in the log. A member that `is_mute` knows that it has diverged, and
    /// says nothing. Who has said nothing is waited for with `patience`.
    pub(super) fn review(
        &mut self,
        own_id: u64,
        voters: &BTreeSet<u64>,
        is_mute: bool,
        now: Instant,
        patience: Duration,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (index, ballot) in &mut self.ballots {
            let Some(since) = ballot.disputed else {
                continue;
            };
            ballot.review(*index, own_id, voters, is_mute, &mut findings);
            let is_late = now.duration_since(since) >= patience;
            ballot.give_up(*index, voters, is_late, &mut findings);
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
        self.disputed.is_some()
    }

    fn review(
        &mut self,
        index: u64,
        own_id: u64,
        voters: &BTreeSet<u64>,
        is_mute: bool,
        findings: &mut Vec<Finding>,
    ) {
        if let Some(value) = self.own
            && !is_mute
            && !self.votes.contains_key(&own_id)
        {
            findings.push(Finding::Say(Vote {
                member_id: own_id,
                index,
                base: self.base,
                value,
            }));
        }
        self.right = self.right.or_else(|| self.majority(voters));
        let Some(right) = self.right else {
            return;
        };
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
        let all_said = voters.iter().all(|voter| self.votes.contains_key(voter));
        let is_over = all_said || is_late;
        if is_over && self.right.is_none() && self.differs(voters) {
            let is_new = !std::mem::replace(&mut self.is_reported_undecided, true);
            findings.extend(is_new.then_some(Finding::Undecided { index }));
        }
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

    /// What more than half of the voters have.
    fn majority(&self, voters: &BTreeSet<u64>) -> Option<u128> {
        let mut counts: BTreeMap<u128, usize> = BTreeMap::new();
        for (member, value) in &self.votes {
            if voters.contains(member) {
                *counts.entry(*value).or_default() += 1;
            }
        }
        let mut values = counts.into_iter();
        let (value, _) = values.find(|(_, count)| count * 2 > voters.len())?;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(member_id: u64, value: u128) -> Vote {
        Vote {
            member_id,
            index: 5,
            base: 0,
            value,
        }
    }

    fn voters(count: u64) -> BTreeSet<u64> {
        (1..=count).collect()
    }

    /// Everything the members with these digests find, by member, the first one
    /// being the leader, until nobody has anything to say. Members above
    /// `voters_count` have no vote.
    fn play(digests: &[u128], voters_count: u64) -> Vec<Vec<Finding>> {
        let now = Instant::now();
        let mut members: Vec<_> = digests.iter().map(|_| Ballots::default()).collect();
        let mut found = vec![Vec::new(); digests.len()];
        let mut log = vec![vote(1, digests[0])];
        while !log.is_empty() {
            for said in std::mem::take(&mut log) {
                for (at, ballots) in members.iter_mut().enumerate() {
                    ballots.hear(said, Some(digests[at]), now);
                    let own_id = at as u64 + 1;
                    for finding in
                        ballots.review(own_id, &voters(voters_count), false, now, PATIENCE)
                    {
                        match finding {
                            Finding::Say(vote) => log.push(vote),
                            other => found[at].push(other),
                        }
                    }
                }
            }
        }
        found
    }

    const DIVERGED: Finding = Finding::Diverged { index: 5 };
    const UNDECIDED: Finding = Finding::Undecided { index: 5 };

    fn dissents(member_id: u64) -> Finding {
        Finding::Dissents {
            member_id,
            index: 5,
        }
    }

    #[test]
    fn a_member_stays_outvoted_for_the_next_leader_until_it_is_quarantined() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        for vote in [vote(1, 8), vote(2, 9), vote(3, 9)] {
            ballots.hear(vote, Some(9), now);
        }
        for expected in [vec![dissents(1)], vec![]] {
            assert_eq!(
                ballots.review(2, &voters(3), false, now, PATIENCE),
                expected
            );
            assert_eq!(Vec::from_iter(ballots.owed_alarms()), [(1, 5)]);
        }
        ballots.note_alarm(1);
        assert_eq!(ballots.owed_alarms().count(), 0);
    }

    #[test]
    fn a_tie_is_owed_its_alarm_until_that_is_raised_or_a_majority_agrees() {
        let (start, voters) = (Instant::now(), voters(3));
        let tied = || {
            let mut ballots = Ballots::default();
            ballots.hear(vote(1, 8), Some(9), start);
            ballots.hear(vote(2, 9), Some(9), start);
            ballots.review(2, &voters, false, start + PATIENCE, PATIENCE);
            assert_eq!(Vec::from_iter(ballots.owed_alarms()), [(0, 5)]);
            ballots
        };
        let (mut raised, mut decided) = (tied(), tied());
        assert!(raised.is_open(start + PATIENCE) && !raised.is_open(start + 2 * PATIENCE));
        raised.note_alarm(0);
        assert!(!raised.is_open(start));
        assert_eq!(raised.owed_alarms().count(), 0);
        decided.hear(vote(3, 9), Some(9), start);
        decided.review(2, &voters, false, start + PATIENCE, PATIENCE);
        assert_eq!(Vec::from_iter(decided.owed_alarms()), [(1, 5)]);
        assert!(!decided.is_open(start));
    }

    #[test]
    fn equal_members_say_nothing() {
        let mut ballots = Ballots::default();
        let now = Instant::now();
        assert!(!ballots.hear(vote(1, 9), Some(9), now));
        assert!(!ballots.hear(vote(2, 9), Some(9), now));
        assert_eq!(ballots.review(3, &voters(3), false, now, PATIENCE), vec![]);
        assert!(!Ballots::default().hear(vote(1, 9), None, now));
    }

    #[test]
    fn the_minority_is_found_whoever_it_is() {
        let other = |at: usize, count: usize| {
            let mut digests = vec![1; count];
            digests[at] = 2;
            digests
        };
        for count in [3, 4, 5] {
            for at in 0..count {
                let found = play(&other(at, count), count as u64);
                for (member, findings) in found.iter().enumerate() {
                    let expected = if member == at {
                        DIVERGED
                    } else {
                        dissents(at as u64 + 1)
                    };
                    assert_eq!(findings, &[expected], "{at} of {count}");
                }
            }
        }
    }

    #[test]
    fn a_member_without_a_vote_is_found_and_decides_nothing() {
        let found = play(&[1, 1, 2, 2, 2], 2);
        assert_eq!(found[0], vec![dissents(3), dissents(4), dissents(5)]);
        assert_eq!(found[2][0], DIVERGED);
    }

    #[test]
    fn without_a_majority_nobody_is_blamed() {
        for digests in [&[1, 2][..], &[1, 2, 3], &[1, 1, 2, 2]] {
            for findings in play(digests, digests.len() as u64) {
                assert_eq!(findings, vec![UNDECIDED]);
            }
        }
    }

    #[test]
    fn a_voter_that_says_nothing_is_waited_for_within_bounds() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        ballots.hear(vote(1, 1), Some(2), now);
        ballots.hear(vote(2, 2), Some(2), now);
        assert_eq!(ballots.review(2, &voters(3), false, now, PATIENCE), vec![]);
        let later = now + PATIENCE;
        assert_eq!(
            ballots.review(2, &voters(3), false, later, PATIENCE),
            vec![UNDECIDED]
        );
        assert_eq!(
            ballots.review(2, &voters(3), false, later, PATIENCE),
            vec![]
        );
        // The third one comes back and decides it.
        ballots.hear(vote(3, 1), Some(2), later);
        let found = ballots.review(2, &voters(3), false, later, PATIENCE);
        assert_eq!(found, vec![DIVERGED]);
    }

    #[test]
    fn what_was_decided_stays_so_when_members_come_and_go() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        for said in [vote(1, 1), vote(2, 2), vote(3, 1)] {
            ballots.hear(said, Some(1), now);
        }
        let found = ballots.review(1, &voters(3), false, now, PATIENCE);
        assert_eq!(found, vec![dissents(2)]);
        // Without the third member, and beside a new one, those who agreed are no majority.
        for count in [2, 4] {
            let found = ballots.review(1, &voters(count), false, now + PATIENCE, PATIENCE);
            assert_eq!(found, vec![]);
        }
    }

    #[test]
    fn a_silent_member_is_not_waited_for_anew_with_each_comparison() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        for index in 0..=BALLOTS_MAX as u64 {
            for mut said in [vote(1, 1), vote(2, 2)] {
                said.index = index;
                let at = now + PATIENCE / 4 * u32::try_from(index).unwrap();
                ballots.hear(said, Some(1), at);
            }
        }
        let found = ballots.review(1, &voters(3), false, now + PATIENCE, PATIENCE);
        assert!(
            found.contains(&Finding::Undecided { index: 1 }),
            "{found:?}"
        );
    }

    #[test]
    fn a_second_word_another_base_and_a_mute_member_count_for_nothing() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        ballots.hear(vote(1, 1), Some(1), now);
        ballots.hear(vote(1, 2), Some(1), now);
        let elsewhere = Vote {
            base: 4,
            ..vote(2, 2)
        };
        assert!(!ballots.hear(elsewhere, Some(1), now));
        assert!(ballots.hear(vote(2, 2), Some(1), now));
        assert_eq!(ballots.review(3, &voters(3), true, now, PATIENCE), vec![]);
    }

    #[test]
    fn what_a_member_learns_of_itself_late_counts() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        assert!(!ballots.hear(vote(1, 1), None, now));
        assert!(!ballots.know_own(5, 1, now));
        assert!(
            !ballots.know_own(6, 2, now),
            "nobody has said anything about it"
        );
        assert!(ballots.know_own(5, 2, now));
        let said = ballots.review(2, &voters(3), false, now, PATIENCE);
        assert_eq!(said, vec![Finding::Say(vote(2, 2))]);
        // Again, should a leader have lost it, until it comes through the log.
        assert_eq!(ballots.review(2, &voters(3), false, now, PATIENCE), said);
        ballots.hear(vote(2, 2), Some(2), now);
        assert_eq!(ballots.review(2, &voters(3), false, now, PATIENCE), vec![]);
    }

    #[test]
    fn old_ballots_make_room_and_do_not_push_out_newer_ones() {
        let (mut ballots, now) = (Ballots::default(), Instant::now());
        for index in 100..120 {
            ballots.hear(
                Vote {
                    index,
                    ..vote(1, 1)
                },
                None,
                now,
            );
        }
        ballots.hear(
            Vote {
                index: 3,
                ..vote(1, 1)
            },
            None,
            now,
        );
        assert_eq!(ballots.ballots.len(), BALLOTS_MAX);
        assert_eq!(ballots.ballots.keys().next(), Some(&112));
    }
}
