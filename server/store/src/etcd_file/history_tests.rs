//! Memberships from made-up logs, for what is hard to make an etcd record. Recorded directories
//! are in tests/cluster/older_etcds.rs.

use std::fs;

use prost::Message as _;

use super::*;
use crate::etcd_file::log::{
    ADD_LEARNER, ADD_VOTER, ConfChange, ENTRY_CHANGE, Entry, RECORD_ENTRY, RECORD_SNAPSHOT, REMOVE,
    UPDATE,
};
use crate::etcd_file::raft_snapshot::ConfState;
use crate::etcd_file::wal::tests::framed;

/// Kind of change, member, and port of its peer URL; the port 0 promotes.
type Step = (i32, u64, u64);
type Record = (i64, Vec<u8>);

fn change(index: u64, term: u64, request_id: u64, (kind, id, port): Step) -> Record {
    let is_promotion = port == 0;
    let json =
        format!(r#"{{"id":{id},"peerURLs":["http://m:{port}"],"isPromote":{is_promotion}}}"#);
    let change = ConfChange {
        request_id,
        kind,
        member_id: id,
        member: json.into(),
    };
    let entry = Entry {
        kind: ENTRY_CHANGE,
        term,
        index,
        data: change.encode_to_vec().into(),
    };
    (RECORD_ENTRY, entry.encode_to_vec())
}

fn conf_state(voters: &[u64], learners: &[u64]) -> Option<ConfState> {
    Some(ConfState {
        voters: voters.to_vec(),
        learners: learners.to_vec(),
        voters_outgoing: Vec::new(),
    })
}

fn mark(index: u64, term: u64, conf_state: Option<ConfState>) -> Record {
    let mark = SnapshotMark {
        index,
        term,
        conf_state,
    };
    (RECORD_SNAPSHOT, mark.encode_to_vec())
}

/// Members 1 to 3 found a cluster in entries 1 to 3, and `steps` follow.
fn founded(steps: &[Step]) -> Vec<Record> {
    let founders = (1..=3).map(|id| change(id, 1, 0, (ADD_VOTER, id, id)));
    let later = steps.iter().zip(4..);
    let later = later.map(|(step, index)| change(index, 2, index, *step));
    let start = std::iter::once(mark(0, 0, None));
    start.chain(founders).chain(later).collect()
}

fn read(records: Vec<Record>, database: &Description) -> History {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("0-0.wal"), framed(&mut 0, records)).unwrap();
    let wal = EtcdWal::list(directory.path()).unwrap();
    History::read(&wal, directory.path(), database)
}

fn database(index: u64, minor: u32, conf_state: Option<ConfState>) -> Description {
    Description {
        release: Some((3, minor)),
        conf_state,
        ..Description::made_up(index, 1)
    }
}

/// The sets of voters, or why they are unknown.
fn voters(records: Vec<Record>, database: &Description) -> String {
    match read(records, database).membership {
        Ok(membership) => format!("{:?}", membership.voter_sets),
        Err(error) => format!("{error:?}"),
    }
}

#[test]
fn changes_that_etcd_rejects_do_not_count() {
    let steps = [
        (ADD_VOTER, 4, 1),
        (ADD_VOTER, 2, 9),
        (ADD_VOTER, 4, 0),
        (REMOVE, 9, 9),
        (UPDATE, 1, 2),
        (UPDATE, 1, 11),
        (ADD_VOTER, 4, 11),
        (REMOVE, 3, 3),
        (ADD_VOTER, 3, 3),
        (ADD_LEARNER, 5, 1),
        (ADD_LEARNER, 6, 6),
        (ADD_VOTER, 6, 0),
    ];
    let history = read(founded(&steps), &database(15, 4, None));
    let members = history.membership.unwrap().members.into_iter();
    let members = members.map(|it| format!("{} {} {}", it.id, it.peer_urls[0], it.is_learner));
    let expected = [
        "1 http://m:11 false",
        "2 http://m:2 false",
        "5 http://m:1 true",
    ];
    assert_eq!(members.collect::<Vec<_>>(), expected);
}

#[test]
fn voters_count_from_before_the_last_committed_change_on() {
    let log = || founded(&[(REMOVE, 3, 3), (REMOVE, 2, 2)]);
    let at = |index| voters(log(), &database(index, 4, None));
    assert_eq!(voters(founded(&[]), &database(0, 4, None)), "{[1, 2, 3]}");
    assert_eq!(at(3), "{[1], [1, 2], [1, 2, 3]}");
    assert_eq!(at(5), "{[1], [1, 2]}");
    // A later leader overruled both removals.
    let overruled = [log(), vec![change(4, 3, 9, (REMOVE, 9, 9))]].concat();
    assert_eq!(voters(overruled, &database(3, 4, None)), "{[1, 2, 3]}");
}

#[test]
fn the_database_tells_how_many_learners_etcd_allowed() {
    let log = || founded(&[(ADD_LEARNER, 4, 4), (ADD_LEARNER, 5, 5), (ADD_VOTER, 5, 0)]);
    // A record of the state whose field 3 marks entry 6 as committed.
    let log = || [log(), vec![(3, vec![3 << 3, 6])]].concat();
    let with = |recorded| voters(log(), &database(6, 6, recorded));
    assert_eq!(with(conf_state(&[1, 2, 3], &[4])), "{[1, 2, 3]}");
    let promoted = conf_state(&[1, 2, 3, 5], &[4]);
    assert_eq!(with(promoted), "{[1, 2, 3], [1, 2, 3, 5]}");
}

#[test]
fn records_that_disagree_leave_the_membership_unknown() {
    let log = || founded(&[(REMOVE, 3, 3)]);
    let other = || conf_state(&[7], &[]);
    assert_eq!(voters(log(), &database(4, 5, other())), "Database");
    // As after a restore, which leaves the old cluster's record.
    assert_eq!(
        voters(founded(&[]), &database(3, 5, other())),
        "{[1, 2, 3]}"
    );
    let marked = [log(), vec![mark(4, 2, other())]].concat();
    assert_eq!(voters(marked, &database(4, 5, None)), "Snapshot(4)");
    assert_eq!(voters(log(), &Description::made_up(4, 7)), "Foreign");
}

#[test]
fn without_its_file_a_leaders_snapshot_is_known_from_the_log_or_not_at_all() {
    let joined = |recorded| {
        let added = change(10, 2, 1, (ADD_VOTER, 3, 3));
        let log = vec![mark(0, 0, None), mark(9, 2, recorded), added];
        voters(log, &database(9, 5, None))
    };
    assert_eq!(joined(conf_state(&[1, 2], &[])), "{[1, 2], [1, 2, 3]}");
    assert_eq!(joined(None), "NoSnapshot");
}

#[test]
fn a_snapshot_whose_store_is_ahead_of_its_voters_hides_no_change() {
    let removed = r#"{"removed_members":{"Children":{"3":{},"4":{}}}}"#;
    let store = format!(r#"{{"Root":{{"Children":{{"0":{{"Children":{removed}}}}}}}}}"#);
    let base = RaftSnapshot {
        index: 3,
        conf_state: conf_state(&[1, 2, 3], &[]).unwrap(),
        store: store.into(),
    };
    let cluster = crate::etcd_file::v2::Node::of_cluster(&base.store).unwrap();
    assert!(cluster.child("removed_members").is_some());
    let database = database(6, 6, conf_state(&[1, 2], &[]));
    let steps = [(REMOVE, 3, 3), (ADD_VOTER, 4, 4), (REMOVE, 4, 4)];
    let log = read(founded(&steps), &database).log;
    let found = Membership::derive(&base, &log, &database).unwrap();
    assert_eq!(format!("{:?}", found.voter_sets), "{[1, 2], [1, 2, 4]}");
}

#[test]
fn different_committed_requests_of_one_term_conflict() {
    let log = |requests: &[(u64, &'static str)]| {
        let entries = requests.iter().map(|&(index, data)| {
            let entry = Entry {
                kind: 0,
                term: 2,
                index,
                data: data.into(),
            };
            (RECORD_ENTRY, entry.encode_to_vec())
        });
        let records = founded(&[]).into_iter().chain(entries).collect();
        read(records, &database(5, 5, None)).log
    };
    let one = log(&[(4, "a"), (5, "b"), (6, "c")]);
    assert_eq!(one.conflict_with(&log(&[(4, "x"), (5, "b")])), Some(4));
    let overruled = log(&[(4, "x"), (5, "y"), (4, "a"), (5, "b"), (6, "uncommitted")]);
    assert_eq!(one.conflict_with(&overruled), None);
}

#[test]
fn a_forced_change_conflicts_with_the_entry_that_it_displaced() {
    let log = |last: Option<Record>| {
        let records = founded(&[]).into_iter().chain(last).collect();
        read(records, &database(3, 5, None)).log
    };
    let forced = log(Some(change(4, 2, 0, (REMOVE, 2, 2))));
    let proposed = log(Some(change(4, 2, 7, (REMOVE, 1, 1))));
    assert_eq!(forced.conflict_with(&proposed), Some(4));
    assert_eq!(proposed.conflict_with(&forced), None);
    assert_eq!(forced.conflict_with(&log(None)), None);
}

#[test]
fn damage_before_the_database_ends_costs_the_membership_but_not_the_tail() {
    let (directory, crc) = (tempfile::tempdir().unwrap(), &mut 0);
    let mut first = framed(crc, founded(&[]));
    let second = framed(crc, [change(4, 2, 1, (REMOVE, 3, 3))]);
    fs::write(directory.path().join("1-4.wal"), second).unwrap();
    let mut outcomes = Vec::new();
    for _ in 0..2 {
        fs::write(directory.path().join("0-0.wal"), &first).unwrap();
        let wal = EtcdWal::list(directory.path()).unwrap();
        let history = History::read(&wal, directory.path(), &database(3, 5, None));
        assert!(history.log.damage.is_none() && history.log.tail.len() == 1);
        outcomes.push(history.membership.is_ok());
        first[60] ^= 1;
    }
    assert_eq!(outcomes, [true, false]);
}
