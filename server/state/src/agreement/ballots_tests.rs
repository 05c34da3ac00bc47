//! Plays ballots between members that differ, are down, or hold copies.

use super::*;

fn vote(member_id: u64, value: u128) -> Vote {
    Vote {
        member_id,
        index: 5,
        base: 0,
        value,
        is_copy: false,
    }
}

fn witness(member_id: u64) -> Reviewer {
    Reviewer {
        member_id,
        is_copy: false,
        answers_copies: true,
    }
}

fn voters(count: u64) -> BTreeSet<u64> {
    (1..=count).collect()
}

/// Everything the members with these digests find, by member, the first one
/// being the leader, until nobody has anything to say. Members above
/// `voters_count` have no vote.
fn play(digests: &[u128], voters_count: u64) -> Vec<Vec<Finding>> {
    play_with_copies(digests, voters_count, &[])
}

/// The same, where the members with the ids `copies` are unconfirmed.
fn play_with_copies(digests: &[u128], voters_count: u64, copies: &[u64]) -> Vec<Vec<Finding>> {
    let now = Instant::now();
    let mut members: Vec<_> = digests.iter().map(|_| Ballots::default()).collect();
    let mut found = vec![Vec::new(); digests.len()];
    let mut log = vec![Vote {
        is_copy: copies.contains(&1),
        ..vote(1, digests[0])
    }];
    while !log.is_empty() {
        for said in std::mem::take(&mut log) {
            for (at, ballots) in members.iter_mut().enumerate() {
                ballots.hear(said, Some(digests[at]), now);
                let own_id = at as u64 + 1;
                let reviewer = Reviewer {
                    is_copy: copies.contains(&own_id),
                    ..witness(own_id)
                };
                for finding in ballots.review(reviewer, &voters(voters_count), now, PATIENCE) {
                    match finding {
                        Finding::Say(vote) | Finding::Answer(vote) => log.push(vote),
                        other => found[at].push(other),
                    }
                }
            }
        }
    }
    found.iter_mut().for_each(Vec::dedup);
    found
}

const DIVERGED: Finding = Finding::Diverged { index: 5 };
const CONFIRMED: Finding = Finding::Confirmed { index: 5 };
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
            ballots.review(witness(2), &voters(3), now, PATIENCE),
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
        ballots.review(witness(2), &voters, start + PATIENCE, PATIENCE);
        assert_eq!(Vec::from_iter(ballots.owed_alarms()), [(0, 5)]);
        ballots
    };
    let (mut raised, mut decided) = (tied(), tied());
    raised.note_alarm(0);
    assert!(!raised.has_open_dispute() && decided.has_open_dispute());
    assert_eq!(raised.owed_alarms().count(), 0);
    decided.hear(vote(3, 9), Some(9), start);
    decided.review(witness(2), &voters, start + PATIENCE, PATIENCE);
    assert_eq!(Vec::from_iter(decided.owed_alarms()), [(1, 5)]);
    assert!(!decided.has_open_dispute());
}

#[test]
fn equal_members_say_nothing() {
    let mut ballots = Ballots::default();
    let now = Instant::now();
    assert!(!ballots.hear(vote(1, 9), Some(9), now));
    assert!(!ballots.hear(vote(2, 9), Some(9), now));
    assert_eq!(
        ballots.review(witness(3), &voters(3), now, PATIENCE),
        vec![]
    );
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
    assert_eq!(
        ballots.review(witness(2), &voters(3), now, PATIENCE),
        vec![]
    );
    let later = now + PATIENCE;
    assert_eq!(
        ballots.review(witness(2), &voters(3), later, PATIENCE),
        vec![UNDECIDED]
    );
    assert_eq!(
        ballots.review(witness(2), &voters(3), later, PATIENCE),
        vec![]
    );
    // The third one comes back and decides it.
    ballots.hear(vote(3, 1), Some(2), later);
    let found = ballots.review(witness(2), &voters(3), later, PATIENCE);
    assert_eq!(found, vec![DIVERGED]);
}

#[test]
fn what_was_decided_stays_so_when_members_come_and_go() {
    let (mut ballots, now) = (Ballots::default(), Instant::now());
    for said in [vote(1, 1), vote(2, 2), vote(3, 1)] {
        ballots.hear(said, Some(1), now);
    }
    let found = ballots.review(witness(1), &voters(3), now, PATIENCE);
    assert_eq!(found, vec![dissents(2)]);
    // Without the third member, and beside a new one, those who agreed are no majority.
    for count in [2, 4] {
        let found = ballots.review(witness(1), &voters(count), now + PATIENCE, PATIENCE);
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
    let found = ballots.review(witness(1), &voters(3), now + PATIENCE, PATIENCE);
    assert!(
        found.contains(&Finding::Undecided { index: 0 }),
        "{found:?}"
    );
}

#[test]
fn a_second_word_and_another_base_count_for_nothing() {
    let (mut ballots, now) = (Ballots::default(), Instant::now());
    ballots.hear(vote(1, 1), Some(1), now);
    ballots.hear(vote(1, 2), Some(1), now);
    let elsewhere = Vote {
        base: 4,
        ..vote(2, 2)
    };
    assert!(!ballots.hear(elsewhere, Some(1), now));
    assert!(ballots.hear(vote(2, 2), Some(1), now));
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
    let said = ballots.review(witness(2), &voters(3), now, PATIENCE);
    assert_eq!(said, vec![Finding::Say(vote(2, 2))]);
    // Again, should a leader have lost it, until it comes through the log.
    assert_eq!(ballots.review(witness(2), &voters(3), now, PATIENCE), said);
    ballots.hear(vote(2, 2), Some(2), now);
    assert_eq!(
        ballots.review(witness(2), &voters(3), now, PATIENCE),
        vec![]
    );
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

#[test]
fn a_copy_helps_nobody_to_outvote_another_member() {
    for (digests, copies) in [
        (&[1, 2, 1][..], &[3][..]),
        (&[1, 2, 1], &[1]),
        (&[1, 2, 2, 1, 1], &[4, 5]),
    ] {
        for findings in play_with_copies(digests, digests.len() as u64, copies) {
            assert_eq!(findings, [UNDECIDED], "{digests:?} {copies:?}");
        }
    }
    assert_eq!(play_with_copies(&[1, 1, 2], 3, &[3])[2], [DIVERGED]);
}

#[test]
fn a_copy_is_confirmed_by_a_majority_of_witnesses_or_by_all_voters() {
    // Voters beyond the listed digests are down.
    for (members_count, voters_count, copies, is_confirmed) in [
        (3, 3, &[3][..], true),
        (3, 3, &[1, 2, 3], true),
        (2, 1, &[2], true),
        (4, 5, &[4], true),
        (2, 3, &[2], false),
        (2, 3, &[1], false),
        (4, 5, &[3, 4], false),
    ] {
        let found = play_with_copies(&vec![1; members_count], voters_count, copies);
        for (member_id, findings) in (1..).zip(found) {
            let expected = (is_confirmed && copies.contains(&member_id)).then_some(CONFIRMED);
            assert_eq!(
                findings,
                Vec::from_iter(expected),
                "{voters_count} {copies:?}"
            );
        }
    }
}

#[test]
fn a_later_majority_supersedes_a_dispute_that_a_voter_has_missed() {
    let (mut ballots, now) = (Ballots::default(), Instant::now());
    let later = [vote(1, 8), vote(2, 9), vote(3, 9)].map(|it| Vote { index: 6, ..it });
    for said in [vote(1, 8), vote(2, 9)].into_iter().chain(later) {
        ballots.hear(said, Some(9), now);
    }
    let found = ballots.review(witness(2), &voters(3), now + PATIENCE, PATIENCE);
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(Vec::from_iter(ballots.owed_alarms()), [(1, 6)]);
}

#[test]
fn a_dispute_outlasts_the_removal_of_one_party_and_the_agreement_of_the_rest() {
    let (mut ballots, now) = (Ballots::default(), Instant::now());
    for said in [vote(3, 8), vote(1, 9)] {
        ballots.hear(said, Some(9), now);
    }
    assert_eq!(ballots.review(witness(1), &voters(3), now, PATIENCE), []);
    for index in 6..6 + 2 * BALLOTS_MAX as u64 {
        let is_copy = true;
        for said in [
            vote(1, 9),
            Vote {
                is_copy,
                ..vote(2, 9)
            },
        ] {
            ballots.hear(Vote { index, ..said }, Some(9), now);
        }
    }
    let found = ballots.review(witness(1), &voters(2), now + PATIENCE, PATIENCE);
    assert_eq!(found, [UNDECIDED]);
    assert_eq!(Vec::from_iter(ballots.owed_alarms()), [(0, 5)]);
}

#[test]
fn a_replayed_dispute_ends_with_the_quarantine_although_other_voters_decided_it() {
    let (mut ballots, now) = (Ballots::default(), Instant::now());
    for said in [vote(1, 9), vote(2, 8), vote(3, 9)] {
        ballots.hear(said, Some(9), now);
    }
    let found = ballots.review(witness(4), &voters(2), now, PATIENCE);
    assert!(found.contains(&UNDECIDED) && ballots.has_open_dispute());
    ballots.note_alarm(2);
    assert_eq!(ballots.owed_alarms().count(), 0);
    assert!(!ballots.has_open_dispute());
}

#[test]
fn the_patience_begins_when_the_others_can_know_of_the_dispute() {
    let (mut ballots, now) = (Ballots::default(), Instant::now());
    ballots.hear(vote(1, 9), Some(8), now);
    ballots.hear(vote(2, 8), Some(8), now + PATIENCE);
    let mut review = |at| ballots.review(witness(2), &voters(3), at, PATIENCE);
    assert_eq!(review(now + PATIENCE), []);
    assert_eq!(review(now + 2 * PATIENCE), [UNDECIDED]);
}
