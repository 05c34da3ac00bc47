//! Strict serializability, by the store's own order.
//!
//! Every change has a revision, and a watch tells all changes: the log. If the log
//! is the truth, replaying it must explain every answer at the revision that the
//! answer names, and revisions must agree with real time (Herlihy and Wing, 1990;
//! over several keys at once, which a search per key cannot see). Linear in the
//! length of the history.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
};

use super::operation::{Answer, Change, Key, Operation, Pair, Value};

/// All changes of a history, by revision; within one in the order of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    revisions: BTreeMap<i64, BTreeMap<Key, Option<Value>>>,
    /// What each key was from a revision on.
    timelines: HashMap<Key, Vec<(i64, Option<Pair>)>>,
}

impl Log {
    /// A log of `changes`, each with its revision, in the order of revisions.
    ///
    /// # Errors
    /// Revisions go back, or one key changes twice in one.
    pub fn new(changes: impl IntoIterator<Item = (i64, Change)>) -> Result<Self, String> {
        let mut log = Self::default();
        let mut newest = 0;
        for (revision, (key, value)) in changes {
            if revision < newest {
                return Err(format!("revision {revision} comes after {newest}"));
            }
            newest = revision;
            let timeline = log.timelines.entry(key).or_default();
            let before = timeline.last().and_then(|(_, pair)| *pair);
            let pair = value.map(|value| Pair {
                value,
                mod_revision: revision,
                create_revision: before.map_or(revision, |pair| pair.create_revision),
                version: before.map_or(1, |pair| pair.version + 1),
            });
            timeline.push((revision, pair));
            let changed = log.revisions.entry(revision).or_default();
            if changed.insert(key, value).is_some() {
                return Err(format!("revision {revision} changes key {key} twice"));
            }
        }
        Ok(log)
    }

    /// The pair of `key` at `revision`.
    #[must_use]
    pub fn at(&self, key: Key, revision: i64) -> Option<Pair> {
        let timeline = self.timelines.get(&key)?;
        let known = timeline.partition_point(|(from, _)| *from <= revision);
        let (_, pair) = timeline.get(known.checked_sub(1)?)?;
        *pair
    }

    /// What changed at `revision`.
    pub fn changed(&self, revision: i64) -> impl Iterator<Item = Change> {
        let changes = self.revisions.get(&revision).into_iter().flatten();
        changes.map(|(key, value)| (*key, *value))
    }

    /// All changes from `from` to `to`, both included, with their revisions.
    pub fn between(&self, from: i64, to: i64) -> impl Iterator<Item = (i64, Change)> {
        // A range that ends before it begins would panic.
        let revisions = self.revisions.range(from..=to.max(from));
        let revisions = revisions.filter(move |(revision, _)| **revision <= to);
        revisions.flat_map(|(revision, changes)| {
            changes
                .iter()
                .map(|(key, value)| (*revision, (*key, *value)))
        })
    }
}

/// Judges a history by the log of its store.
///
/// # Errors
/// The first broken promises, each in a line.
pub fn check(history: &[Operation], log: &Log) -> Result<(), Vec<String>> {
    let mut replay = Replay::new(history, log);
    replay.attribute();
    replay.answers();
    replay.real_time();
    if replay.broken.is_empty() {
        Ok(())
    } else {
        Err(replay.broken)
    }
}

/// The history without those operations of open outcome that the log does not need. That
/// makes a search for an order short, and hides nothing from it: an order of these is one of
/// the whole history, in which the others never happened.
#[must_use]
pub fn happened(history: &[Operation], log: &Log) -> Vec<Operation> {
    let mut replay = Replay::new(history, log);
    replay.attribute();
    let all = history.iter().zip(replay.revisions);
    all.filter(|(operation, revision)| !operation.is_open() || revision.is_some())
        .map(|(operation, _)| operation.clone())
        .collect()
}

/// Broken promises that are told; one cause has many effects.
const BROKEN_MAX: usize = 20;

struct Replay<'a> {
    history: &'a [Operation],
    log: &'a Log,
    /// The revision at which each operation made its changes, where it made some.
    revisions: Vec<Option<i64>>,
    /// The times of answers, ascending, each with the highest revision answered until then.
    floors: Vec<(u64, i64)>,
    broken: Vec<String>,
}

impl<'a> Replay<'a> {
    fn new(history: &'a [Operation], log: &'a Log) -> Self {
        let told = |it: &Operation| Some((it.answered?, it.answer.as_ref()?.revision));
        let mut floors: Vec<_> = history.iter().filter_map(told).collect();
        floors.sort_unstable();
        let mut floor = 0;
        for (_, revision) in &mut floors {
            floor = floor.max(*revision);
            *revision = floor;
        }
        Self {
            floors,
            history,
            log,
            revisions: vec![None; history.len()],
            broken: Vec::new(),
        }
    }

    /// The highest revision that was answered before an operation was called.
    fn floor(&self, operation: &Operation) -> i64 {
        let before = self
            .floors
            .partition_point(|(at, _)| *at < operation.called);
        self.floors[..before].last().map_or(0, |(_, floor)| *floor)
    }

    fn note(&mut self, problem: String) {
        if self.broken.len() < BROKEN_MAX {
            self.broken.push(problem);
        }
    }

    /// Every change in the log was asked for, once, and whole.
    fn attribute(&mut self) {
        let mut writers: HashMap<(Key, Value), usize> = HashMap::new();
        let mut deleters: HashMap<Key, Vec<usize>> = HashMap::new();
        for (position, operation) in self.history.iter().enumerate() {
            for (key, value) in &operation.changes {
                value.map(|value| writers.insert((*key, value), position));
                if operation.deletes_only() {
                    deleters.entry(*key).or_default().push(position);
                }
            }
        }
        let log = self.log;
        for (revision, changes) in &log.revisions {
            let put = changes
                .iter()
                .find_map(|(key, value)| Some((*key, (*value)?)));
            let writer = match put {
                Some(put) => writers.get(&put).copied(),
                None => {
                    let mut asked = BTreeSet::new();
                    self.deleter(&deleters, *revision, changes, &mut asked)
                }
            };
            let Some(writer) = writer else {
                let claims = self.claims(&deleters, *revision, changes);
                self.note(format!(
                    "revision {revision}: nobody asked for {changes:?}{claims}"
                ));
                continue;
            };
            if let Some(before) = self.revisions.get(writer).copied().flatten() {
                let operation = &self.history[writer];
                self.note(format!(
                    "{operation:?} took effect twice, at {before} and {revision}"
                ));
            }
            self.revisions[writer] = Some(*revision);
        }
        for writer in 0..self.history.len() {
            let revision = self.revisions[writer];
            let made = revision.and_then(|at| Some((at, log.revisions.get(&at)?)));
            if let Some((revision, changes)) = made {
                self.is_whole(writer, revision, changes);
            }
        }
    }

    /// Who might have deleted these keys, and which revision each has been given instead.
    fn claims(
        &self,
        deleters: &HashMap<Key, Vec<usize>>,
        revision: i64,
        changes: &BTreeMap<Key, Option<Value>>,
    ) -> String {
        let claims = changes.keys().filter_map(|key| deleters.get(key)).flatten();
        let claims: BTreeSet<usize> = claims.copied().collect();
        let may = |operation: &Operation| {
            let told = operation.answer.as_ref().map(|answer| answer.revision);
            told.is_none_or(|told| told == revision)
        };
        let claims = claims
            .into_iter()
            .filter(|claim| may(&self.history[*claim]));
        let text = |claim: usize| {
            let (operation, at) = (&self.history[claim], self.revisions[claim]);
            format!("; {at:?} is of {operation:?}")
        };
        claims.map(text).collect()
    }

    /// Who made a revision of deletions only: the best one that has made none so far, or
    /// one that can leave its own revision to another (an augmenting path; Berge 1957).
    /// `asked` has those that need not be asked again.
    fn deleter(
        &mut self,
        deleters: &HashMap<Key, Vec<usize>>,
        revision: i64,
        changes: &BTreeMap<Key, Option<Value>>,
        asked: &mut BTreeSet<usize>,
    ) -> Option<usize> {
        let claimants = self.claimants(deleters, revision, changes);
        let is_free = |position: &&usize| self.revisions[**position].is_none();
        let free = claimants
            .iter()
            .find(|one| is_free(one) && !asked.contains(one));
        if let Some(free) = free {
            return Some(*free);
        }
        let log = self.log;
        for position in claimants {
            let made = self.revisions[position];
            let made = made.and_then(|at| Some((at, log.revisions.get(&at)?)));
            let Some((other, changed)) = made.filter(|_| asked.insert(position)) else {
                continue;
            };
            if let Some(instead) = self.deleter(deleters, other, changed, asked) {
                self.revisions[instead] = Some(other);
                self.revisions[position] = None;
                return Some(position);
            }
        }
        None
    }

    /// Who may have made a revision of deletions only, of those who asked in time, for no
    /// more, and whose conditions held: first those that were told this revision and have
    /// seen or wanted a key there, then those that were told it, then those that were told
    /// nothing.
    fn claimants(
        &self,
        deleters: &HashMap<Key, Vec<usize>>,
        revision: i64,
        changes: &BTreeMap<Key, Option<Value>>,
    ) -> Vec<usize> {
        let first = changes.first_key_value().map(|(first, _)| first);
        let claims = first.and_then(|first| deleters.get(first));
        let claim = |position: usize| {
            let operation = &self.history[position];
            if !self.holds(operation, revision - 1) || revision <= self.floor(operation) {
                return None;
            }
            // Who asked later may have found nothing any more.
            let earlier = Reverse(operation.called);
            let asked = |key| operation.changes.iter().any(|(asked, _)| asked == key);
            let Some(answer) = &operation.answer else {
                // Nobody knows what it found, but it would have taken all of it.
                let is_whole = self.expected(operation, revision) == *changes;
                return is_whole.then_some((0, earlier, position));
            };
            let saw = |there: bool| {
                let seen = changes.keys().filter_map(|key| answer.read.get(key));
                seen.filter(|pair| pair.is_some() == there).count() > 0
            };
            let may = answer.succeeded && answer.revision == revision && !saw(false);
            // What its conditions wanted is not there any more afterwards: it was first.
            let is_first = !self.holds(operation, revision);
            let rank = if is_first || saw(true) { 2 } else { 1 };
            (may && changes.keys().all(asked)).then_some((rank, earlier, position))
        };
        let claims = claims.into_iter().flatten().copied();
        let mut claimants: Vec<_> = claims.filter_map(claim).collect();
        claimants.sort_unstable_by(|one, other| other.cmp(one));
        claimants
            .into_iter()
            .map(|(.., position)| position)
            .collect()
    }

    /// What an operation changes if it is carried out at `revision`.
    fn expected(&self, operation: &Operation, revision: i64) -> BTreeMap<Key, Option<Value>> {
        let changes = operation.changes.iter();
        let takes_effect =
            |(key, value): &&Change| value.is_some() || self.log.at(*key, revision - 1).is_some();
        changes.filter(takes_effect).copied().collect()
    }

    fn is_whole(&mut self, writer: usize, revision: i64, changes: &BTreeMap<Key, Option<Value>>) {
        let operation = &self.history[writer];
        let expected = self.expected(operation, revision);
        if expected != *changes {
            self.note(format!(
                "revision {revision} is {changes:?}, asked for was {expected:?} by {operation:?}"
            ));
        }
        if !operation.may_change() {
            self.note(format!(
                "revision {revision}: {operation:?} was said to change nothing"
            ));
        }
        // Where there is an answer, it is judged together with that.
        if operation.is_open() && !self.holds(operation, revision - 1) {
            self.note(format!(
                "revision {revision}: the conditions did not hold of {operation:?}"
            ));
        }
    }

    /// Every answer is true at the revision that it names.
    fn answers(&mut self) {
        for (position, operation) in self.history.iter().enumerate() {
            let Some(answer) = &operation.answer else {
                continue;
            };
            let at = self.revisions.get(position).copied().flatten();
            let before = at.map_or(answer.revision, |revision| revision - 1);
            for problem in self.wrong(operation, answer, at, before) {
                self.note(format!("{problem}: {operation:?}"));
            }
        }
    }

    fn wrong(
        &self,
        operation: &Operation,
        answer: &Answer,
        at: Option<i64>,
        before: i64,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        if at.is_some_and(|at| at != answer.revision) {
            problems.push(format!("took effect at {at:?}, not where the answer says"));
        }
        let must_change = operation
            .changes
            .iter()
            .any(|(key, value)| value.is_some() || self.log.at(*key, before).is_some());
        if answer.succeeded && must_change && at.is_none() {
            problems.push("was acknowledged and is lost".to_owned());
        }
        for (key, read) in &answer.read {
            let truth = self.log.at(*key, before);
            if *read != truth {
                problems.push(format!("key {key} was {truth:?} at {before}, not {read:?}"));
            }
        }
        let held = self.holds(operation, before);
        if held != answer.succeeded {
            problems.push(format!("its conditions held at {before}: {held}"));
        }
        problems
    }

    /// Whether the conditions of an operation are true at `revision`.
    fn holds(&self, operation: &Operation, revision: i64) -> bool {
        operation.conditions.iter().all(|(key, expected)| {
            let pair = self.log.at(*key, revision);
            pair.map_or(0, |pair| pair.mod_revision) == *expected
        })
    }

    /// What was answered before a call is part of what the call sees.
    fn real_time(&mut self) {
        for (position, operation) in self.history.iter().enumerate() {
            let floor = self.floor(operation);
            let changed = self.revisions.get(position).copied().flatten();
            let told = operation.answer.as_ref();
            let told = told.filter(|answer| !answer.is_serializable);
            if changed.is_some_and(|revision| revision <= floor) {
                self.note(format!(
                    "took effect at {changed:?} after {floor} was answered: {operation:?}"
                ));
            } else if told.is_some_and(|answer| answer.revision < floor) {
                self.note(format!(
                    "is older than {floor}, answered before: {operation:?}"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests;
