//! Whole archives: every revision of random histories, times, and the choice of a timeline.

use std::hash::{DefaultHasher, Hasher};
use std::{collections::BTreeMap, sync::Arc};

use prost::Message;
use quoin_archive::Timeline;
use quoin_base::key_range::KeyRange;
use quoin_proto::authpb::User;
use quoin_store::backend::Table;
use quoin_store::mvcc::{HashKv, Previous, WriteTransaction};

use super::source::{Rows, Source, grant, put, revisions, rows};
use crate::archive::{ArchiveError, Catalog, Fault, Past, Reader, Target, choose, role};

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Numbers that depend on the seed alone.
struct Dice(DefaultHasher, u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0.write_u64(self.1);
        self.0.finish() as usize % bound
    }
}

fn random_request(tx: &mut WriteTransaction, dice: &mut Dice) {
    let (lease, name) = (1 + dice.below(3) as i64, KEYS[dice.below(3)]);
    let delete = |tx: &mut WriteTransaction, key: &'static str| {
        tx.delete_range(&KeyRange::One(key.into()), Previous::Skip)
            .unwrap();
    };
    match dice.below(13) {
        0 | 1 => grant(tx, lease, 100 + tx.current()),
        2 => {
            for key in KEYS {
                if tx
                    .key_info(key.as_bytes())
                    .unwrap()
                    .is_some_and(|it| it.lease == lease)
                {
                    delete(tx, key);
                }
            }
            tx.delete_row(Table::Lease, &lease.to_be_bytes());
        }
        3 => {
            let password = tx.current().to_string().into();
            let user = User {
                name: name.into(),
                password,
                ..User::default()
            };
            tx.put_row(Table::AuthUsers, name.as_bytes(), &user.encode_to_vec());
        }
        4 => tx.delete_row(Table::AuthUsers, name.as_bytes()),
        5 => drop(tx.compact(tx.current() - dice.below(4) as i64)),
        _ => {
            let lease = tx
                .row(Table::Lease, &lease.to_be_bytes())
                .map_or(0, |_| lease);
            for _ in 0..=dice.below(4) {
                match (KEYS[dice.below(KEYS.len())], dice.below(3)) {
                    (key, 0) => delete(tx, key),
                    (key, _) => put(tx, key, &vec![7; dice.below(80)], lease),
                }
            }
        }
    }
}

/// An archived history, and the state right after the request that made each revision.
fn random_history(seed: u64) -> (Source, BTreeMap<i64, (HashKv, Rows)>) {
    let mut dice = Dice(DefaultHasher::new(), seed);
    let mut source = Source::new(seed % 2 == 1, [1 << 20, 600, 200][seed as usize % 3]);
    let (mut states, mut ends) = (BTreeMap::new(), [source.base().to; 3]);
    for step in 1..=80 {
        let state = (source.store.hash_kv(0).unwrap(), rows(&source.store));
        states.entry(source.store.revision()).or_insert(state);
        source.entry(|tx| random_request(tx, &mut dice));
        if step % 30 == 0 || dice.below(5) == 0 {
            // A new leader may go on from the end of an earlier round.
            source.segment_bytes = [1, 300, usize::MAX][dice.below(3)];
            source.segments(ends[dice.below(5).min(2)]);
            ends = [ends[1], ends[2], source.end];
            source.entry(|tx| tx.hold_history(Some(ends[0].revision)));
        }
        if step % 30 == 0 {
            source.base();
        }
    }
    source.segments(source.end);
    (source, states)
}

#[test]
fn every_revision_of_a_random_history_is_restored_and_verified() {
    let mut inexact_count = 0;
    for seed in 0..6 {
        let (source, states) = random_history(seed);
        for (revision, (hash, expected_rows)) in states {
            let restored = source.restore(Target::Revision(revision)).unwrap();
            let (store, case) = (&restored.store, format!("seed {seed}, revision {revision}"));
            let found_rows = rows(store);
            if restored.rows_revision.is_none() {
                assert_eq!(found_rows, expected_rows, "{case}");
            } else {
                assert_ne!(seed % 3, 0, "{case}: the journal was long enough");
                inexact_count += 1;
                // The restored store may still have history that the source had compacted.
                let mut tx = store.write();
                let _ = tx.compact(hash.compact_revision);
                tx.commit((1, 1));
            }
            assert_eq!(store.hash_kv(0).unwrap(), hash, "{case}");
            let has_lease = |_: &[u8], id: i64| {
                let row = (Table::Lease, id.to_be_bytes().to_vec().into());
                assert!(found_rows.contains_key(&row), "{case}: lease {id}");
            };
            store.read().for_each_leased_key(has_lease).unwrap();
        }
        let latest = source.restore(Target::Latest).unwrap();
        let [found, expected] =
            [&latest.store, &source.store].map(|it| it.read().hash_everything());
        assert_eq!(found.unwrap(), expected.unwrap(), "seed {seed}");
        let verified = source.verify();
        assert_eq!(verified.faults, [], "seed {seed}");
        assert_eq!(
            revisions(&verified),
            [(1, source.store.revision())],
            "seed {seed}"
        );
        assert_eq!(verified.compared_bases_count, 2, "seed {seed}");
    }
    assert!(inexact_count > 0);
}

#[test]
fn a_time_means_the_last_state_known_by_then() {
    let mut source = Source::new(false, 1 << 20);
    source.base();
    source.segment_until(4);
    source.base();
    source.put_until(6);
    source.entry(|tx| grant(tx, 1, 100));
    source.segments(source.end);
    for time in (10..90).step_by(5) {
        let restored = source.restore(Target::Time(time)).unwrap();
        assert_eq!(restored.store.revision(), (time / 10).min(6), "{time}");
        assert_eq!(
            rows(&restored.store).len(),
            usize::from(time >= 70),
            "{time}"
        );
    }
    let begins = Fault::Begins {
        revision: 1,
        time: 10,
    };
    assert_eq!(source.shortfall(Target::Time(9)), (vec![begins], None));
    assert_eq!(
        source.shortfall(Target::Revision(7)),
        (vec![Fault::Ends(6)], Some(6))
    );
}

#[test]
fn a_jump_that_no_name_shows_is_found_in_the_next_segments() {
    let mut source = Source::new(false, 1 << 20);
    source.base();
    // A revision a second and ten to a segment, until the clock goes back from 35 to 17.
    for revision in 2..=60 {
        source.put_until(revision);
        source.stamps.last_mut().unwrap().time = 1000 * (revision - 18 * i64::from(revision > 35));
        if revision % 10 == 0 {
            source.segments(source.end);
        }
    }
    let Err(ArchiveError::Clock(both)) = source.restore(Target::Time(19_500)) else {
        panic!("the time is not refused");
    };
    assert_eq!((both.earlier, both.later), (19, 37));
}

#[test]
fn a_name_does_not_date_the_changes_after_a_clock_went_back_in_its_segment() {
    let mut source = Source::new(false, 1 << 20);
    source.base();
    source.put_until(3);
    source.stamps[2].time -= 600_000;
    source.segments(source.end);
    source.segment_until(4);
    let Err(ArchiveError::Clock(both)) = source.restore(Target::Time(25)) else {
        panic!("the time is not refused");
    };
    assert_eq!((both.earlier, both.later), (2, 3));
    assert_eq!(
        source.restore(Target::Time(40)).unwrap().store.revision(),
        4
    );
}

#[test]
fn nor_does_it_if_the_clock_stays_unset_for_later_segments() {
    let mut source = Source::new(false, 1 << 20);
    source.base();
    for revision in [3, 4] {
        source.put_until(revision);
        source.stamps.last_mut().unwrap().time -= 365 * 24 * 3_600_000;
        source.segments(source.end);
    }
    let restored = source.restore(Target::Time(25)).unwrap();
    assert_eq!(restored.store.revision(), 2);
}

#[test]
fn the_newest_timeline_is_chosen_only_if_it_continues_the_others() {
    let catalog = |began, first_revision, last_revision| {
        let mut source = Source::new(false, 1 << 20);
        source.timeline = Timeline::new(Arc::new(source.storage.clone()), &Timeline::new_id(began));
        source.put_until(first_revision);
        source.base();
        source.segment_until(last_revision);
        let mut catalog = source.catalog();
        catalog.head.as_mut().unwrap().first_revision = first_revision;
        catalog
    };
    let old = catalog(0, 1, 5);
    let began = |new: &Catalog, id, target| {
        let mut both = vec![old.clone(), new.clone()];
        role::assign(&mut both, None);
        choose(both, id, target).map(|it| it.timeline.began())
    };
    let (restored, emptied, concurrent) = (catalog(50, 5, 8), catalog(60, 1, 2), catalog(40, 5, 8));
    assert_eq!(began(&restored, None, Target::Latest).unwrap(), 50);
    // Higher revisions do not show whose data a timeline continues.
    assert!(matches!(
        began(&restored, None, Target::Revision(4)),
        Err(ArchiveError::Disputed(_))
    ));
    assert_eq!(began(&emptied, None, Target::Revision(4)).unwrap(), 0);
    assert_eq!(began(&emptied, None, Target::Time(59)).unwrap(), 0);
    assert_eq!(
        began(&emptied, Some(old.timeline.id()), Target::Latest).unwrap(),
        0
    );
    for new in [&emptied, &concurrent] {
        assert!(matches!(
            began(new, None, Target::Latest),
            Err(ArchiveError::Ambiguous(_))
        ));
    }
    assert!(matches!(
        began(&emptied, Some("x"), Target::Latest),
        Err(ArchiveError::NoTimeline(_))
    ));
    assert!(matches!(
        choose(Vec::new(), None, Target::Latest),
        Err(ArchiveError::Empty)
    ));
}

#[test]
fn a_segment_that_was_uploaded_again_does_not_displace_the_exact_ones() {
    let mut source = Source::new(false, 200);
    let base = source.base();
    for revision in 2..12 {
        source.entry(|tx| grant(tx, revision, 100));
        source.segment_until(revision);
    }
    source.put_until(12);
    source.stamps.drain(..source.stamps.len() - 1);
    source.segments(base.to);
    let restored = source.restore(Target::Time(65)).unwrap();
    assert_eq!(
        (restored.store.revision(), restored.rows_revision),
        (3, None)
    );
    assert_eq!(rows(&restored.store).len(), 3);
}

#[test]
fn segments_that_find_no_room_are_downloaded_again() {
    let (source, _) = random_history(0);
    let mut catalog = source.catalog();
    catalog.bases.truncate(1);
    // Many of them overlap, and the route needs only some.
    let total_bytes: u64 = catalog.segments.iter().map(|it| it.bytes).sum();
    let save = |room_bytes| {
        let work = tempfile::tempdir().unwrap();
        let reader = Reader::new(source.timeline.clone(), source.key.clone(), work.path()).unwrap();
        let mut past = Past::read(&catalog, &reader, Target::Latest, &mut |_| {}).unwrap();
        past.room_bytes = room_bytes;
        let mut file = Vec::new();
        past.save(&mut file, &mut |_| {}).unwrap();
        let scratch = work.path().read_dir().unwrap().next().unwrap().unwrap();
        (scratch.path().read_dir().unwrap().count(), file)
    };
    let [none, some, all] = [0, total_bytes / 4, u64::MAX].map(save);
    // The lock and the base stay.
    assert!(none.0 == 2 && 2 < some.0 && some.0 < all.0);
    assert!(none.1 == all.1 && some.1 == all.1);
}
