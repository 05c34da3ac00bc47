//! A round that went well, and one thing wrong with it at a time.

use super::*;
use crate::{
    checker::{
        lease::{LeaseHistory, Renewal},
        lock::{Fenced, Hold, Observed},
        operation::{Answer, Pair},
        watch::{Event, Response},
    },
    soak::{fault::Fault, watcher::Shape, workloads::contend::Raised},
};

const SECOND: u64 = 1_000_000_000;

/// A round of `workload` in which `values` were put to keys 0, 1 and so on, all at
/// revision 2, by one client; then everything was read.
fn round(workload: Workload, values: &[Value]) -> Seen {
    let keys = 0..Key::try_from(values.len()).unwrap();
    let changes: Vec<Change> = keys.zip(values).map(|(key, it)| (key, Some(*it))).collect();
    let pairs: BTreeMap<Key, Pair> = changes
        .iter()
        .map(|(key, value)| {
            let pair = Pair {
                value: value.unwrap(),
                mod_revision: 2,
                create_revision: 2,
                version: 1,
            };
            (*key, pair)
        })
        .collect();
    let answer = |read: BTreeMap<Key, Option<Pair>>| Answer {
        revision: 2,
        succeeded: true,
        read,
        is_serializable: false,
    };
    let write = Operation {
        called: 1,
        answered: Some(2),
        changes,
        answer: Some(answer(BTreeMap::new())),
        ..Operation::default()
    };
    let read = Operation {
        called: 3,
        answered: Some(4),
        answer: Some(answer(
            pairs
                .iter()
                .map(|(key, pair)| (*key, Some(*pair)))
                .collect(),
        )),
        ..Operation::default()
    };
    let events = pairs.iter().map(|(key, pair)| Event {
        revision: 2,
        key: *key,
        pair: Some(*pair),
        previous: Some(None),
    });
    let mut watched = Shape::WHOLE.begun(1);
    watched.delivered.responses.push(Response {
        revision: 2,
        events: events.collect(),
        is_fragment: false,
    });
    Seen {
        workload,
        history: vec![write, read],
        watched: vec![("0".to_owned(), watched)],
        informed: vec![Informed {
            cache: pairs,
            ..Informed::default()
        }],
        hashes: vec![("m0".to_owned(), 7), ("m1".to_owned(), 7)],
        noted: Noted::default(),
        counters: Vec::new(),
        spans: Vec::new(),
        calls: Vec::new(),
        end: 2,
    }
}

fn violations(seen: &Seen, recorder: &Recorder) -> String {
    judge(seen, recorder).violations.join("\n")
}

#[test]
fn a_good_round_has_no_violation_and_a_bad_one_has() {
    let recorder = Recorder::default();
    let mut seen = round(Workload::Txn, &[1, 2]);
    assert_eq!(violations(&seen, &recorder), "");
    seen.hashes[1].1 = 8;
    assert!(violations(&seen, &recorder).contains("members differ"));
    let mut stale = round(Workload::Txn, &[1, 2]);
    stale.history[1]
        .answer
        .as_mut()
        .unwrap()
        .read
        .insert(0, None);
    let problem = violations(&stale, &recorder);
    assert!(
        problem.contains("replay: ") && problem.contains("linearizability: "),
        "{problem}"
    );
    let mut silent = round(Workload::Txn, &[1, 2]);
    silent.watched.clear();
    assert!(violations(&silent, &recorder).contains("nothing was watched"));
    let mut untrue = round(Workload::Txn, &[1, 2]);
    let mut other = Shape::WHOLE.begun(1);
    other.problem = Some("compacted".to_owned());
    untrue.watched.push(("1".to_owned(), other));
    assert!(violations(&untrue, &recorder).contains("watch 1: compacted"));
}

#[test]
fn states_that_differed_are_found_in_logs_unless_files_were_damaged() {
    let line = "ERROR state of this member differs from the quorum's; it stops serving";
    let logs = [("m1".to_owned(), format!("ready\n{line}\n"))];
    assert_eq!(divergences(&logs, &[]), [format!("m1: {line}")]);
    let span = |fault| Span {
        fault,
        whom: String::new(),
        from: 0,
        to: 1,
        proof: None,
    };
    assert_eq!(divergences(&logs, &[span(Fault::Kill)]).len(), 1);
    assert!(divergences(&logs, &[span(Fault::RotStore)]).is_empty());
}

#[test]
fn money_and_lists_are_judged_by_what_was_written_with_a_value() {
    let recorder = Recorder::default();
    let accounts = i64::from(Workload::Bank.keys_count());
    let each = (bank::TOTAL / accounts).to_string();
    let balances: Vec<Value> = (0..accounts)
        .map(|_| recorder.new_value_with(|_| each.clone()))
        .collect();
    assert_eq!(violations(&round(Workload::Bank, &balances), &recorder), "");
    let mut less = balances.clone();
    less[0] = recorder.new_value_with(|_| "1".to_owned());
    let problem = violations(&round(Workload::Bank, &less), &recorder);
    assert!(
        problem.contains("bank: at revision 2") && problem.contains("bank: read"),
        "{problem}"
    );
    let one = recorder.new_value_with(|value| value.to_string());
    assert_eq!(violations(&round(Workload::Append, &[one]), &recorder), "");
    let other = recorder.new_value_with(|value| format!("999,{value}"));
    let problem = violations(&round(Workload::Append, &[other]), &recorder);
    assert!(
        problem.contains("999 is in the list and nobody added it"),
        "{problem}"
    );
}

#[test]
fn a_cache_that_is_not_the_store_is_found() {
    let recorder = Recorder::default();
    let mut seen = round(Workload::Kubernetes, &[1, 2]);
    assert_eq!(violations(&seen, &recorder), "");
    seen.informed[0].cache.remove(&1);
    assert!(violations(&seen, &recorder).contains("misses Some(1)"));
    let mut old = round(Workload::Kubernetes, &[1, 2]);
    old.informed[0].cache.get_mut(&0).unwrap().value = 9;
    assert!(violations(&old, &recorder).contains("cache 0 is not what is stored"));
}

#[test]
fn locks_are_judged_by_tokens_and_only_fenced_work_must_be_right() {
    let recorder = Recorder::default();
    let lock = "lock/0".to_owned();
    let locked = |fenced_found: u64, plain_found: u64, second: i64| {
        let mut seen = round(Workload::Lock, &[1]);
        let hold = |token, at| Hold {
            client: 0,
            token,
            acquired: at,
            told: at,
            released: at + 1,
        };
        let holds = [hold(5, 10), hold(second, 20)];
        *seen.noted.holds.lock() = holds.map(|hold| (lock.clone(), hold)).to_vec();
        let work = [(5, 6), (second, 9)].map(|(token, revision)| Fenced { token, revision });
        *seen.noted.fenced.lock() = work.map(|work| (lock.clone(), work)).to_vec();
        let raised = [true, true, false, false].map(|is_fenced| Raised {
            is_fenced,
            how: How::Answered,
        });
        *seen.noted.raised.lock() = raised.map(|one| (lock.clone(), one)).to_vec();
        seen.counters = vec![(lock.clone(), [fenced_found, plain_found])];
        let verdict = judge(&seen, &recorder);
        (verdict.violations.join("\n"), verdict.notes.join("\n"))
    };
    assert_eq!(locked(2, 2, 8).0, "");
    let (violations, notes) = locked(2, 1, 8);
    assert_eq!(violations, "", "without a token it may be lost");
    assert!(notes.contains("without tokens 1 of 2"), "{notes}");
    assert!(locked(1, 2, 8).0.contains("lost or doubled"));
    assert!(locked(2, 2, 4).0.contains("was over"));
    let mut elected = round(Workload::Election, &[1]);
    let seen = |called, token| Observed {
        called,
        answered: called + 1,
        token,
    };
    *elected.noted.observed.lock() = vec![seen(1, 8), seen(5, 5)];
    elected.workload = Workload::Election;
    assert!(self::violations(&elected, &recorder).contains("8 was seen to lead"));
}

#[test]
fn a_lease_may_live_longer_only_where_something_was_wrong() {
    let recorder = Recorder::default();
    let mut seen = round(Workload::Lease, &[1]);
    let granted = Renewal {
        called: 0,
        confirmed: Some(1),
        ended: 1,
    };
    seen.noted.leases.lock().push(LeaseHistory {
        id: 3,
        ttl: 2 * SECOND,
        renewals: vec![granted],
        seen: vec![9 * SECOND],
        ..LeaseHistory::default()
    });
    assert!(violations(&seen, &recorder).contains("after the latest time"));
    seen.calls.push(Call {
        client: 0,
        what: "read",
        called: 3 * SECOND,
        ended: 4 * SECOND,
        how: How::Open,
    });
    assert_eq!(
        violations(&seen, &recorder),
        "",
        "there may have been an election"
    );
}
