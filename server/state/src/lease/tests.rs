//! The rules of leases, one by one. Time is made up.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quoin_base::revision::Revision;
use quoin_store::mvcc::{Event, EventKind};

use super::*;

const MINIMUM: i64 = 2;
const EXTEND: Duration = Duration::from_secs(1);

fn lessor() -> Lessor {
    Lessor::new(Config::new(Duration::from_secs(1)))
}

fn checkpointing() -> Lessor {
    let config = Config {
        has_checkpoints: true,
        ..Config::new(Duration::from_secs(1))
    };
    Lessor::new(config)
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn event(kind: EventKind, key: &'static [u8], lease: i64, previous_lease: i64) -> Event {
    Event {
        kind,
        key: Bytes::from_static(key),
        record: Bytes::new(),
        revision: Revision::new(2, 0),
        create_revision: 2,
        version: 1,
        lease,
        previous_lease,
    }
}

#[test]
fn the_minimum_ttl_follows_from_the_election_timeout() {
    assert_eq!(Config::new(Duration::from_millis(1000)).ttl_seconds_min, 2);
    assert_eq!(Config::new(Duration::from_millis(2000)).ttl_seconds_min, 3);
    assert_eq!(Config::new(Duration::from_millis(100)).ttl_seconds_min, 1);
}

#[test]
fn short_ttls_are_raised_before_they_are_proposed() {
    let lessor = lessor();
    for (asked, proposed) in [(0, MINIMUM), (-7, MINIMUM), (60, 60), (2, 2)] {
        assert_eq!(lessor.proposed_ttl(asked), proposed);
    }
}

#[test]
fn members_with_different_minimums_grant_and_recover_the_same() {
    let patient = Lessor::new(Config::new(Duration::from_secs(30)));
    let hasty = Lessor::new(Config::new(Duration::from_millis(100)));
    for (id, proposed) in [(1, hasty.proposed_ttl(0)), (2, patient.proposed_ttl(0))] {
        let granted = patient.grant(id, proposed).unwrap();
        assert_eq!(hasty.grant(id, proposed).unwrap(), granted);
        let again = Lessor::new(Config::new(Duration::from_secs(7)));
        again
            .recover([(granted.row.key, granted.row.value.unwrap())])
            .unwrap();
        assert_eq!(again.info(id), hasty.info(id));
    }
    assert_eq!(
        (patient.ids(), patient.info(1)),
        (hasty.ids(), hasty.info(1))
    );
}

#[test]
fn a_grant_refuses_long_ttls_and_ids_in_use() {
    let lessor = lessor();
    for (id, ttl, granted) in [(1, 0, 1), (2, -7, 1), (3, 60, 60), (-4, 2, 2)] {
        assert_eq!(lessor.grant(id, ttl).unwrap().ttl, granted);
    }
    assert_eq!(
        lessor.grant(5, TTL_SECONDS_MAX).unwrap().ttl,
        TTL_SECONDS_MAX
    );
    assert_eq!(
        lessor.grant(6, TTL_SECONDS_MAX + 1),
        Err(GrantError::TtlTooLarge)
    );
    assert_eq!(lessor.grant(3, 5), Err(GrantError::Exists));
    assert_eq!(lessor.grant(0, 5), Err(GrantError::NoId));
    assert_eq!(lessor.ids(), [-4, 1, 2, 3, 5]);
}

#[test]
fn a_revoke_returns_the_keys_in_order_once() {
    let lessor = lessor();
    lessor.grant(7, 10).unwrap();
    for key in [&b"b"[..], b"a", b"c", b"b"] {
        lessor.attach(key, 7).unwrap();
    }
    lessor.detach(b"c", 7);
    assert_eq!(lessor.revoke(7).unwrap().keys, [&b"a"[..], b"b"]);
    assert_eq!(lessor.revoke(7), Err(LeaseNotFound));
    assert_eq!(lessor.attach(b"a", 7), Err(LeaseNotFound));
}

#[test]
fn keys_follow_the_puts_and_deletes_that_name_leases() {
    let lessor = lessor();
    lessor.grant(1, 10).unwrap();
    lessor.grant(2, 10).unwrap();
    lessor.track(&[
        event(EventKind::Put, b"k", 1, 0),
        event(EventKind::Put, b"j", 1, 0),
    ]);
    assert_eq!(lessor.keys(1), [&b"j"[..], b"k"]);
    lessor.track(&[event(EventKind::Put, b"k", 1, 1)]);
    assert_eq!(lessor.keys(1), [&b"j"[..], b"k"]);
    lessor.track(&[event(EventKind::Put, b"k", 2, 1)]);
    assert_eq!(
        (lessor.keys(1), lessor.keys(2)),
        (vec!["j".into()], vec!["k".into()])
    );
    lessor.track(&[event(EventKind::Put, b"k", 0, 2)]);
    assert!(lessor.keys(2).is_empty());
    lessor.track(&[event(EventKind::Delete, b"j", 0, 1)]);
    assert!(lessor.keys(1).is_empty());
    lessor.track(&[event(EventKind::Put, b"k", 99, 0)]);
    assert!(!lessor.contains(99));
}

/// Else renewals would wait while a million keys are deleted.
#[test]
fn a_change_of_very_many_keys_lets_others_in_between() {
    const KEYS_COUNT: usize = 10_000;
    let lessor = lessor();
    lessor.grant(1, 10).unwrap();
    let changes = |kind, lease, previous_lease| -> Vec<Event> {
        let change = |key: usize| Event {
            key: key.to_string().into(),
            ..event(kind, b"", lease, previous_lease)
        };
        (0..KEYS_COUNT).map(change).collect()
    };
    let puts = changes(EventKind::Put, 1, 0);
    let deletes = changes(EventKind::Delete, 0, 1);
    let deadline = Instant::now() + seconds(30);
    std::thread::scope(|scope| {
        let other = scope.spawn(|| {
            let is_between = || (1..KEYS_COUNT).contains(&lessor.keys_count(1));
            while !is_between() && Instant::now() < deadline {}
            Instant::now() < deadline
        });
        while !other.is_finished() {
            lessor.track(&puts);
            lessor.track(&deletes);
        }
        assert!(other.join().unwrap());
    });
    assert!(lessor.keys(1).is_empty());
}

/// Members that start before the grant and after it must delete the same keys.
#[test]
fn a_key_that_names_a_lease_has_it_as_soon_as_it_is_granted() {
    let lessor = lessor();
    for key in [&b"a"[..], b"b", b"c"] {
        assert_eq!(lessor.attach(key, 7), Err(LeaseNotFound));
    }
    lessor.track(&[
        event(EventKind::Delete, b"a", 0, 7),
        event(EventKind::Put, b"b", 0, 7),
        event(EventKind::Put, b"c", 7, 7),
    ]);
    lessor.grant(7, 10).unwrap();
    assert_eq!(lessor.revoke(7).unwrap().keys, [&b"c"[..]]);
    lessor.grant(7, 10).unwrap();
    assert!(lessor.keys(7).is_empty());
}

#[test]
fn leases_survive_as_rows() {
    let first = checkpointing();
    let mut rows = vec![
        first.grant(-5, 600).unwrap().row,
        first.grant(6, 20).unwrap().row,
    ];
    rows.push(first.checkpoint(-5, 400).unwrap());
    let stored = rows.into_iter().map(|row| (row.key, row.value.unwrap()));
    let second = lessor();
    second.recover(stored).unwrap();
    let info = second.info(-5).unwrap();
    assert_eq!((info.ttl, info.remaining_ttl), (600, 400));
    assert_eq!(second.info(6).unwrap().remaining_ttl, 0);
    let damaged = [(Bytes::from_static(b"12345678"), Bytes::from_static(b"\xff"))];
    assert_eq!(second.recover(damaged), Err(RecoverError));
    assert_eq!(second.leases_count(), 2);
}

#[test]
fn followers_keep_no_time() {
    let lessor = lessor();
    lessor.grant(1, 2).unwrap();
    let now = Instant::now();
    assert!(lessor.expired(now + seconds(100), 500).is_empty());
    assert_eq!(lessor.renew(1, now), Err(RenewError::NotLeader));
    assert_eq!(lessor.remaining(1, now), Err(RenewError::NotLeader));
}

#[test]
fn a_lease_expires_on_the_leader_and_is_named_again_until_revoked() {
    let lessor = lessor();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 10).unwrap();
    assert!(lessor.expired(now, 500).is_empty());
    assert!(lessor.expired(now + seconds(9), 500).is_empty());
    assert_eq!(lessor.expired(now + seconds(10), 500), [1]);
    assert!(lessor.expired(now + seconds(11), 500).is_empty());
    assert_eq!(lessor.expired(now + seconds(13), 500), [1]);
    lessor.revoke(1).unwrap();
    assert!(lessor.expired(now + seconds(99), 500).is_empty());
}

#[test]
fn a_renewal_starts_the_time_afresh_but_comes_too_late_after_it() {
    let lessor = lessor();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 10).unwrap();
    assert_eq!(
        lessor.remaining(1, now),
        Ok(Remaining {
            ttl: 10,
            seconds: 9
        })
    );
    let half = Duration::from_millis(8500);
    assert_eq!(lessor.remaining(1, now + half).unwrap().seconds, 1);
    let renewal = lessor.renew(1, now + half).unwrap();
    assert_eq!(
        renewal,
        Renewal {
            ttl: 10,
            clears_checkpoint: false
        }
    );
    assert!(lessor.expired(now + seconds(18), 500).is_empty());
    assert_eq!(lessor.expired(now + seconds(19), 500), [1]);
    assert_eq!(lessor.renew(1, now + seconds(19)), Err(RenewError::Expired));
    assert_eq!(lessor.remaining(1, now + seconds(19)).unwrap().seconds, 0);
    assert_eq!(lessor.renew(2, now), Err(RenewError::NotFound));
}

#[test]
fn a_look_names_a_bounded_number_in_order_of_expiry() {
    let lessor = lessor();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    for id in 1..=1200 {
        lessor.grant(id, 3000 - id).unwrap();
    }
    assert!(lessor.expired(now, 500).is_empty());
    let later = now + seconds(5000);
    let looks: Vec<Vec<i64>> = (0..4).map(|_| lessor.expired(later, 500)).collect();
    assert_eq!(
        looks.iter().map(Vec::len).collect::<Vec<_>>(),
        [500, 500, 200, 0]
    );
    assert_eq!(looks[0][0], 1200);
    assert_eq!(looks[2][199], 1);
}

#[test]
fn a_new_leader_extends_every_lease() {
    let lessor = lessor();
    lessor.grant(1, 10).unwrap();
    lessor.grant(2, 600).unwrap();
    lessor.checkpoint(2, 30).unwrap();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    assert_eq!(lessor.remaining(1, now).unwrap().seconds, 10);
    assert_eq!(lessor.remaining(2, now).unwrap().seconds, 30);
    assert_eq!(lessor.ids(), [1, 2]);
    lessor.demote();
    assert!(lessor.expired(now + seconds(9999), 500).is_empty());
    lessor.promote(2, now + seconds(9999), EXTEND);
    assert!(lessor.expired(now + seconds(9999), 500).is_empty());
    assert_eq!(lessor.expired(now + seconds(9999 + 31), 500), [1, 2]);
}

#[test]
fn long_leases_are_checkpointed_and_a_renewal_clears_it() {
    let lessor = checkpointing();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 1000).unwrap();
    lessor.grant(2, 300).unwrap();
    assert!(lessor.due_checkpoints(now, 1000).is_empty());
    let due = lessor.due_checkpoints(now + seconds(300), 1000);
    assert_eq!(
        due,
        [DueCheckpoint {
            id: 1,
            remaining_ttl: 700
        }]
    );
    lessor.checkpoint(1, 700).unwrap();
    assert!(lessor.due_checkpoints(now + seconds(301), 1000).is_empty());
    assert!(
        lessor
            .renew(1, now + seconds(400))
            .unwrap()
            .clears_checkpoint
    );
    lessor.checkpoint(1, 0).unwrap();
    assert!(
        !lessor
            .renew(1, now + seconds(401))
            .unwrap()
            .clears_checkpoint
    );
    assert!(lessor.due_checkpoints(now + seconds(600), 1000).is_empty());
    let due = lessor.due_checkpoints(now + seconds(701), 1000);
    assert_eq!(
        due,
        [DueCheckpoint {
            id: 1,
            remaining_ttl: 700
        }]
    );
}

#[test]
fn an_id_granted_again_does_not_inherit_old_deadlines() {
    let lessor = lessor();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 10).unwrap();
    lessor.expired(now, 500);
    lessor.revoke(1).unwrap();
    lessor.grant(1, 100).unwrap();
    lessor.expired(now, 500);
    assert!(lessor.expired(now + seconds(99), 500).is_empty());
    assert_eq!(lessor.expired(now + seconds(100), 500), [1]);
}

#[test]
fn leases_that_were_revoked_long_before_their_time_take_no_room() {
    let lessor = checkpointing();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    for id in 1..=5000 {
        lessor.grant(id, TTL_SECONDS_MAX).unwrap();
        lessor.expired(now, 500);
        lessor.revoke(id).unwrap();
    }
    let entries_count = format!("{lessor:?}").matches("(Instant").count();
    assert_eq!(entries_count, 0);
}

/// Without a quorum a leader is none for a while, and what it proposed is in its log.
#[test]
fn a_lease_that_ran_out_is_not_renewed_later_in_the_same_term() {
    let lessor = lessor();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 10).unwrap();
    lessor.grant(2, 60).unwrap();
    lessor.expired(now, 500);
    assert_eq!(lessor.expired(now + seconds(10), 500), [1]);
    lessor.demote();
    let again = now + seconds(12);
    lessor.promote(1, again, EXTEND);
    assert_eq!(lessor.renew(1, again), Err(RenewError::Expired));
    assert!(lessor.renew(2, again).is_ok());
    assert_eq!(lessor.expired(again, 500), [1], "proposed anew");
    // Revocations of an older term have no effect.
    lessor.promote(2, again, EXTEND);
    assert!(lessor.renew(1, again).is_ok());
}

#[test]
fn a_renewal_clears_a_checkpoint_that_is_on_its_way() {
    let lessor = checkpointing();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 1000).unwrap();
    lessor.due_checkpoints(now, 1000);
    let clears = |at| lessor.renew(1, at).unwrap().clears_checkpoint;
    assert!(!clears(now));
    assert_eq!(lessor.due_checkpoints(now + seconds(300), 1000).len(), 1);
    assert!(clears(now + seconds(300)), "proposed, not applied");
    lessor.checkpoint(1, 700).unwrap();
    lessor.checkpoint(1, 0).unwrap();
    assert!(!clears(now + seconds(301)));
}

#[tokio::test]
async fn a_lease_outlives_a_slow_clearing_and_a_revoked_one_is_not_confirmed() {
    let (lessor, now) = (checkpointing(), Instant::now());
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 10).unwrap();
    lessor.checkpoint(1, 5).unwrap();
    assert!(lessor.renew(1, now).unwrap().clears_checkpoint);
    let slow = async {
        assert!(lessor.expired(now + seconds(20), 500).is_empty());
        lessor.checkpoint(1, 0).map(drop)
    };
    assert_eq!(lessor.clear_checkpoint(1, 1, slow).await, Ok(true));
    lessor.expired(now + seconds(20), 500);
    assert_eq!(lessor.expired(now + seconds(30), 500), [1]);
    let late = lessor.clear_checkpoint(1, 1, async { Ok::<_, ()>(()) });
    assert_eq!(late.await, Ok(false));
    let revoked = async { lessor.revoke(1).map(drop) };
    assert_eq!(lessor.clear_checkpoint(1, 1, revoked).await, Ok(false));
}

#[test]
fn a_clearing_that_nobody_awaits_does_not_hide_a_checkpoint_behind_it() {
    let (lessor, now) = (checkpointing(), Instant::now());
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 1000).unwrap();
    lessor.due_checkpoints(now, 1000);
    assert_eq!(lessor.due_checkpoints(now + seconds(300), 1000).len(), 1);
    lessor.checkpoint(1, 0).unwrap();
    let renewal = lessor.renew(1, now + seconds(301)).unwrap();
    assert!(renewal.clears_checkpoint);
}

/// The clock is read before the lock is taken: another look may come between.
#[test]
fn a_lease_that_was_named_is_not_renewed_by_an_earlier_clock() {
    let lessor = lessor();
    let now = Instant::now();
    lessor.promote(1, now, EXTEND);
    lessor.grant(1, 10).unwrap();
    lessor.expired(now, 500);
    assert!(!lessor.has_run_out(1));
    assert_eq!(lessor.expired(now + seconds(10), 500), [1]);
    assert_eq!(lessor.renew(1, now + seconds(9)), Err(RenewError::Expired));
    assert!(lessor.has_run_out(1));
    lessor.revoke(1).unwrap();
    lessor.grant(1, 10).unwrap();
    assert!(!lessor.has_run_out(1), "another lease by the same id");
}

#[test]
fn a_renewal_that_is_applied_after_an_election_counts() {
    let lessor = checkpointing();
    lessor.grant(1, 1000).unwrap();
    lessor.checkpoint(1, 100).unwrap();
    let now = Instant::now();
    lessor.promote(2, now, EXTEND);
    assert_eq!(lessor.remaining(1, now).unwrap().seconds, 100);
    lessor.checkpoint(1, 0).unwrap();
    assert_eq!(lessor.remaining(1, now).unwrap().seconds, 999);
}

#[test]
fn a_promotion_starts_many_leases_in_steps_and_each_from_the_same_moment() {
    let lessor = lessor();
    let count = i64::try_from(3 * LEASES_PER_TURN).unwrap();
    (1..=count).for_each(|id| drop(lessor.grant(id, 10)));
    let now = Instant::now();
    for term in 1..=2 {
        let now = now + seconds(term * 100);
        lessor.promote(term, now, EXTEND);
        assert!(lessor.expired(now, 500).is_empty());
        assert!(lessor.is_behind(now));
        // The scan has not reached the last one.
        let later = now + seconds(5);
        assert_eq!(lessor.remaining(count, later).unwrap().seconds, 5);
        while lessor.is_behind(later) {
            assert!(lessor.expired(later, 500).is_empty());
        }
        let (over, mut expired) = (now + seconds(11), Vec::new());
        while lessor.is_behind(over) {
            expired.extend(lessor.expired(over, 500));
        }
        assert!(expired.into_iter().eq(1..=count));
        assert!(lessor.ids().into_iter().eq(1..=count));
    }
}

#[test]
fn many_keys_are_listed_whole_and_in_order() {
    let lessor = lessor();
    lessor.grant(1, 10).unwrap();
    let keys: Vec<Bytes> = (0..1000).map(|key| format!("{key:04}").into()).collect();
    keys.iter().for_each(|key| lessor.attach(key, 1).unwrap());
    assert_eq!(lessor.keys(1), keys);
}

/// Makes the lessor the leader of `term` at `now`, after a gap without any leader.
fn elect(lessor: &Lessor, term: u64, now: Instant, gap: Duration) {
    lessor.demote();
    lessor.note_no_leader(now - gap);
    lessor.promote(term, now, EXTEND);
    lessor.note_leader(now);
    for due in lessor.due_checkpoints(now, 1000) {
        lessor.checkpoint(due.id, due.remaining_ttl).unwrap();
    }
}

#[test]
fn an_abandoned_lease_ends_while_leaders_keep_changing() {
    let lessor = lessor();
    lessor.grant(1, 10).unwrap();
    lessor.grant(2, 10).unwrap();
    // Ahead of the real clock, which `checkpoint` reads: it sees the start of each term.
    let start = Instant::now() + seconds(3600);
    let ended = (0..100).find(|term| {
        let now = start + Duration::from_millis(500 * term);
        elect(&lessor, term + 1, now, Duration::ZERO);
        if lessor.renew(2, now).unwrap().clears_checkpoint {
            lessor.checkpoint(2, 0).unwrap();
        }
        !lessor.expired(now, 500).is_empty()
    });
    // The second leader checkpoints it; then its TTL and one extension pass.
    assert_eq!(ended, Some(1 + 2 * 11));
    assert!(lessor.has_run_out(1) && !lessor.has_run_out(2));
}

#[test]
fn checkpointed_time_runs_down_only_under_a_leader_and_is_stored() {
    let lessor = lessor();
    lessor.grant(1, 10).unwrap();
    let start = Instant::now() + seconds(3600);
    let stored = || lessor.info(1).unwrap().remaining_ttl;
    elect(&lessor, 1, start, Duration::ZERO);
    elect(&lessor, 2, start + seconds(100), Duration::ZERO);
    assert_eq!(stored(), 0, "one change after a long term costs nothing");
    elect(&lessor, 3, start + seconds(101), Duration::ZERO);
    assert_eq!(stored(), 10);
    let now = start + seconds(504);
    elect(&lessor, 4, now, seconds(400));
    assert_eq!(stored(), 7);
    assert_eq!(lessor.remaining(1, now).unwrap().seconds, 7);
    // A renewal that this leader confirms just before it dies.
    assert!(lessor.renew(1, now).unwrap().clears_checkpoint);
    lessor.checkpoint(1, 0).unwrap();
    elect(&lessor, 5, now, Duration::ZERO);
    assert_eq!(lessor.remaining(1, now).unwrap().seconds, 10);
}
