//! All judges over one round.

mod served;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{
    fault::Group,
    nemesis::Span,
    recorder::{Call, How, Recorder},
    watcher::Watched,
    workloads::{Noted, Workload, bank, informer::Informed},
};
use crate::checker::{
    append, bank as accounts, lease, lock,
    operation::{Change, Key, Operation, Value},
    register,
    replay::{self, Log},
    watch,
};
use crate::logs::saying;

/// How long after its time a lease may be seen: a look every half second, a proposal,
/// and a machine that has other things to do.
const LEASE_LATE_MAX: u64 = 4_000_000_000;

/// What whoever leads anew adds to leases, and how long elections take.
const LEASE_ELECTION: u64 = 4_000_000_000;

/// A call that takes longer may have met an election.
const DISTURBED: u64 = 400_000_000;

/// Everything that was seen in a round.
#[derive(Debug)]
pub struct Seen {
    /// What clients did.
    pub workload: Workload,
    /// Everything that clients asked of keys with numbers.
    pub history: Vec<Operation>,
    /// Watches by name; the first one is the log of the store.
    pub watched: Vec<(String, Watched)>,
    /// Caches.
    pub informed: Vec<Informed>,
    /// Hash of everything up to the last revision, by member.
    pub hashes: Vec<(String, u32)>,
    /// What else clients noted.
    pub noted: Noted,
    /// What counters of locks were at the end: fenced, and not.
    pub counters: Vec<(String, [u64; 2])>,
    /// The faults.
    pub spans: Vec<Span>,
    /// All calls.
    pub calls: Vec<Call>,
    /// The last revision.
    pub end: i64,
}

/// What was judged, and what was found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// Every broken promise, one line each; none is what is hoped for.
    pub violations: Vec<String>,
    /// What is worth knowing and breaks no promise.
    pub notes: Vec<String>,
    /// Calls that were answered.
    pub answered_count: usize,
    /// Calls whose outcome stayed open.
    pub open_count: usize,
    /// Events that a watch was told.
    pub events_count: usize,
}

/// Judges what clients and watches saw. The first watch is the log; the others, the
/// answers and the members' hashes have to agree with it.
#[must_use]
pub fn judge(seen: &Seen, recorder: &Recorder) -> Verdict {
    let mut verdict = Verdict::default();
    for call in &seen.calls {
        match call.how {
            How::Answered => verdict.answered_count += 1,
            How::Open => verdict.open_count += 1,
            How::Refused => {}
        }
    }
    verdict.violations.extend(recorder.problems());
    let log = log_of(seen, &mut verdict);
    keys(seen, &log, &mut verdict);
    watches(seen, &log, &mut verdict);
    match seen.workload {
        Workload::Append => lists(seen, recorder, &mut verdict),
        Workload::Bank => money(seen, &log, recorder, &mut verdict),
        Workload::Kubernetes => caches(seen, &log, &mut verdict),
        Workload::Lock | Workload::Election => locks(seen, &mut verdict),
        Workload::Client => {
            locks(seen, &mut verdict);
            served::judge(&seen.calls, &mut verdict);
        }
        _ => {}
    }
    leases(seen, &mut verdict);
    let hashes: BTreeSet<u32> = seen.hashes.iter().map(|(_, hash)| *hash).collect();
    if hashes.len() > 1 {
        let differ = format!("members differ: {:?}", seen.hashes);
        verdict.violations.push(differ);
    }
    verdict
}

/// Lines in which a member says that states differ, unless files were damaged on purpose:
/// whoever differed may have been replaced since.
#[must_use]
pub fn divergences(logs: &[(String, String)], spans: &[Span]) -> Vec<String> {
    if spans.iter().any(|span| span.fault.group() == Group::Rot) {
        return Vec::new();
    }
    saying(logs, &["differs from the quorum's", "no majority agrees"])
}

fn log_of(seen: &Seen, verdict: &mut Verdict) -> Log {
    let Some((name, watched)) = seen.watched.first() else {
        verdict.violations.push("nothing was watched".to_owned());
        return Log::default();
    };
    let responses = watched.delivered.responses.iter();
    let events: Vec<_> = responses.flat_map(|response| &response.events).collect();
    verdict.events_count = events.len();
    let change = |event: &&watch::Event| -> (i64, Change) {
        let value = event.pair.map(|pair| pair.value);
        (event.revision, (event.key, value))
    };
    Log::new(events.iter().map(change)).unwrap_or_else(|broken| {
        verdict.violations.push(format!("watch {name}: {broken}"));
        Log::default()
    })
}

/// Answers about keys: by the log, and by some order of their own.
fn keys(seen: &Seen, log: &Log, verdict: &mut Verdict) {
    if let Err(broken) = replay::check(&seen.history, log) {
        let lines = broken.into_iter().map(|line| format!("replay: {line}"));
        verdict.violations.extend(lines);
    }
    if let Err(broken) = register::check_keys(&replay::happened(&seen.history, log)) {
        verdict
            .violations
            .push(format!("linearizability: {broken}"));
    }
}

fn watches(seen: &Seen, log: &Log, verdict: &mut Verdict) {
    let of_caches = seen.informed.iter().flat_map(|informed| &informed.watched);
    let of_caches = of_caches.map(|watched| ("cache", watched));
    let named = seen
        .watched
        .iter()
        .map(|(name, watched)| (name.as_str(), watched));
    let (mut count, mut resumed, mut fragments, mut marks) = (0, 0, 0, 0);
    for (name, watched) in named.chain(of_caches) {
        let problem = watched.problem.iter();
        let problem = problem.map(|problem| format!("watch {name}: {problem}"));
        verdict.violations.extend(problem);
        if let Err(broken) = watch::check(&watched.delivered, log) {
            verdict.violations.push(format!("watch {name}: {broken}"));
        }
        let responses = &watched.delivered.responses;
        count += 1;
        resumed += watched.resumed_count;
        fragments += responses
            .iter()
            .filter(|response| response.is_fragment)
            .count();
        marks += responses
            .iter()
            .filter(|response| response.events.is_empty())
            .count();
    }
    verdict.notes.push(format!(
        "{count} watches, taken up again {resumed} times, {fragments} fragments, {marks} marks"
    ));
}

fn lists(seen: &Seen, recorder: &Recorder, verdict: &mut Verdict) {
    let mut added: BTreeMap<Key, Vec<append::Added>> = BTreeMap::new();
    let mut reads: BTreeMap<Key, Vec<append::Read>> = BTreeMap::new();
    for operation in &seen.history {
        let changes = operation.changes.iter();
        for (key, value) in changes.filter_map(|(key, value)| Some((*key, (*value)?))) {
            if operation.may_change() {
                added.entry(key).or_default().push(append::Added {
                    value,
                    called: operation.called,
                    acknowledged: operation.answered,
                });
            }
        }
        let (Some(answer), Some(answered)) = (&operation.answer, operation.answered) else {
            continue;
        };
        for (key, pair) in &answer.read {
            let list = pair.map_or_else(Vec::new, |pair| list(recorder, pair.value));
            reads.entry(*key).or_default().push(append::Read {
                called: operation.called,
                answered,
                list,
            });
        }
    }
    // The last write of a round is no list.
    reads.retain(|key, _| *key < seen.workload.keys_count());
    for (key, reads) in &reads {
        let added = added.get(key).map_or(&[][..], Vec::as_slice);
        if let Err(broken) = append::check(added, reads) {
            verdict.violations.push(format!("list {key}: {broken}"));
        }
    }
}

fn list(recorder: &Recorder, value: Value) -> Vec<Value> {
    let payload = recorder.payload(value);
    let numbers = payload.iter().flat_map(|payload| payload.split(','));
    numbers.filter_map(|number| number.parse().ok()).collect()
}

fn money(seen: &Seen, log: &Log, recorder: &Recorder, verdict: &mut Verdict) {
    let count = seen.workload.keys_count();
    let balance = |value| {
        let payload = recorder.payload(value);
        payload
            .and_then(|text| text.parse().ok())
            .unwrap_or_default()
    };
    if let Err(broken) = accounts::check(log, count, bank::TOTAL, balance) {
        verdict.violations.push(format!("bank: {broken}"));
    }
    for answer in seen
        .history
        .iter()
        .filter_map(|operation| operation.answer.as_ref())
    {
        if answer.read.len() < count as usize {
            continue;
        }
        let pairs = answer.read.range(..count);
        let balances: Vec<_> = pairs
            .map(|(_, pair)| pair.map(|it| balance(it.value)))
            .collect();
        if let Err(broken) = accounts::sum(&balances, bank::TOTAL) {
            let at = answer.revision;
            verdict
                .violations
                .push(format!("bank: read at {at}: {broken}"));
        }
    }
}

/// What caches hold at the end is what the store holds.
fn caches(seen: &Seen, log: &Log, verdict: &mut Verdict) {
    // The last write of a round has a key of its own.
    let keys = 0..=seen.workload.keys_count();
    let truth: BTreeMap<_, _> = keys
        .filter_map(|key| Some((key, log.at(key, seen.end)?)))
        .collect();
    for (number, informed) in seen.informed.iter().enumerate() {
        let lists = informed.lists_count;
        verdict
            .notes
            .push(format!("cache {number} took {lists} lists"));
        if informed.cache != truth {
            let wrong = informed
                .cache
                .iter()
                .find(|(key, pair)| truth.get(key) != Some(pair));
            let missing = truth.keys().find(|key| !informed.cache.contains_key(key));
            verdict.violations.push(format!(
                "cache {number} is not what is stored: holds {wrong:?}, misses {missing:?}"
            ));
        }
    }
}

fn locks(seen: &Seen, verdict: &mut Verdict) {
    let holds = seen.noted.holds.lock();
    let fenced = seen.noted.fenced.lock();
    let names: BTreeSet<&str> = holds.iter().map(|(name, _)| name.as_str()).collect();
    for name in names {
        let of = |(lock, hold): &(String, lock::Hold)| (lock == name).then_some(*hold);
        let holds: Vec<_> = holds.iter().filter_map(of).collect();
        let of = |(lock, work): &(String, lock::Fenced)| (lock == name).then_some(*work);
        let fenced: Vec<_> = fenced.iter().filter_map(of).collect();
        if let Err(broken) = lock::check(&holds, &fenced) {
            verdict.violations.push(format!("{name}: {broken}"));
        }
        let overlap = if lock::overlap(&holds).is_some() {
            "some at once"
        } else {
            "none at once"
        };
        let (held, done) = (holds.len(), fenced.len());
        let note = format!("{name}: held {held} times, {overlap}; {done} times work with a token");
        verdict.notes.push(note);
    }
    if let Err(broken) = lock::check_observed(&seen.noted.observed.lock()) {
        verdict.violations.push(format!("election: {broken}"));
    }
    let raised = seen.noted.raised.lock();
    for (name, found) in &seen.counters {
        for (is_fenced, found) in [true, false].into_iter().zip(*found) {
            let of = raised
                .iter()
                .filter(|(lock, one)| lock == name && one.is_fenced == is_fenced);
            let mut counter = lock::Counter {
                found,
                ..lock::Counter::default()
            };
            for (_, one) in of {
                counter.acknowledged += u64::from(one.how == How::Answered);
                counter.open += u64::from(one.how == How::Open);
            }
            let judged = lock::check_counter(&counter);
            match judged {
                Err(broken) if is_fenced => {
                    verdict.violations.push(format!("{name}: {broken}"));
                }
                _ if !is_fenced => verdict.notes.push(format!(
                    "{name}: without tokens {} of {} raises were lost, as may be",
                    counter.lost(),
                    counter.acknowledged
                )),
                _ => {}
            }
        }
    }
}

fn leases(seen: &Seen, verdict: &mut Verdict) {
    let leases = seen.noted.leases.lock();
    if leases.is_empty() {
        return;
    }
    let faults = seen.spans.iter().map(|span| (span.from, span.to));
    let slow = seen.calls.iter().filter(|call| {
        call.how != How::Answered || call.ended.saturating_sub(call.called) > DISTURBED
    });
    let slow = slow.map(|call| (call.called, call.ended));
    let extensions = lease::Extensions {
        late_max: LEASE_LATE_MAX,
        election: LEASE_ELECTION,
        disturbances: faults.chain(slow).collect(),
    };
    for one in leases.iter() {
        if let Err(broken) = lease::check(one, &extensions) {
            verdict.violations.push(broken);
        }
    }
    let gone = leases.iter().filter(|one| one.gone.is_some()).count();
    let renewals: usize = leases.iter().map(|one| one.renewals.len() - 1).sum();
    let count = leases.len();
    verdict.notes.push(format!(
        "{count} leases, {renewals} renewals, {gone} keys seen to go"
    ));
}

#[cfg(test)]
mod tests;
