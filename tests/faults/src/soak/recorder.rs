//! A history under construction, shared by everybody in a round.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use serde::Serialize;

use super::client::Ended;
use crate::checker::operation::{Change, Key, Operation, Value};

/// Problems that are kept; one cause has many effects.
const PROBLEMS_MAX: usize = 20;

/// What everybody in a round was told, on one clock.
#[derive(Debug)]
pub struct Recorder {
    started: Instant,
    next_value: AtomicU64,
    /// What was written together with a value, where that is more than its number.
    payloads: Mutex<HashMap<Value, Arc<str>>>,
    operations: Mutex<Vec<Operation>>,
    calls: Mutex<Vec<Call>>,
    problems: Mutex<Vec<String>>,
    answered_count: AtomicU64,
    open_count: AtomicU64,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            next_value: AtomicU64::new(1),
            payloads: Mutex::default(),
            operations: Mutex::default(),
            calls: Mutex::default(),
            problems: Mutex::default(),
            answered_count: AtomicU64::new(0),
            open_count: AtomicU64::new(0),
        }
    }
}

/// Any call of a round, for pictures and counts; what judges need is in histories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Call {
    /// Who asked.
    pub client: u32,
    /// What for: `read`, `change`, `grant` and so on.
    pub what: &'static str,
    /// When, in nanoseconds of the recorder's clock.
    pub called: u64,
    /// When it was over.
    pub ended: u64,
    /// How.
    pub how: How,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum How {
    /// With an answer.
    Answered,
    /// So that it certainly had no effect.
    Refused,
    /// So that it may have had one, or may have one yet.
    Open,
}

impl Recorder {
    /// Nanoseconds since the round began.
    #[must_use]
    pub fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// A value that nobody else writes.
    #[must_use]
    pub fn new_value(&self) -> Value {
        self.next_value.fetch_add(1, Ordering::Relaxed)
    }

    /// A value that nobody else writes, together with what `payload` makes of it.
    #[must_use]
    pub fn new_value_with(&self, payload: impl FnOnce(Value) -> String) -> Value {
        let value = self.new_value();
        let payload = payload(value);
        self.payloads.lock().insert(value, payload.into());
        value
    }

    /// What is written together with `value`.
    #[must_use]
    pub fn payload(&self, value: Value) -> Option<Arc<str>> {
        self.payloads.lock().get(&value).cloned()
    }

    /// Notes an operation that was called at `called` and has just ended. Of one
    /// that changes nothing, only an answer is worth noting.
    pub fn ended(&self, client: u32, called: u64, asked: Asked, ended: Ended) {
        let how = ended.how();
        let is_read = asked.changes.is_empty();
        self.call(client, if is_read { "read" } else { "change" }, called, how);
        let answer = match ended {
            Ended::Answered(answer) => Some(answer),
            Ended::Open if !is_read => None,
            Ended::Open | Ended::Refused => return,
        };
        let conditions = asked.conditions.iter();
        let operation = Operation {
            client,
            called,
            answered: answer.is_some().then(|| self.now()),
            conditions: conditions.map(|one| (one.key, one.mod_revision)).collect(),
            changes: asked.changes,
            answer,
        };
        self.operations.lock().push(operation);
    }

    /// Notes a call that has just ended.
    pub fn call(&self, client: u32, what: &'static str, called: u64, how: How) {
        let count = match how {
            How::Answered => &self.answered_count,
            How::Refused | How::Open => &self.open_count,
        };
        count.fetch_add(1, Ordering::Relaxed);
        let ended = self.now();
        self.calls.lock().push(Call {
            client,
            what,
            called,
            ended,
            how,
        });
    }

    /// Notes something that must not happen.
    pub fn problem(&self, problem: impl FnOnce() -> String) {
        let mut problems = self.problems.lock();
        if problems.len() < PROBLEMS_MAX {
            problems.push(problem());
        }
    }

    /// Calls so far that were answered, and that were not.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (count(&self.answered_count), count(&self.open_count))
    }

    /// The history, which begins anew.
    #[must_use]
    pub fn take(&self) -> Vec<Operation> {
        std::mem::take(&mut self.operations.lock())
    }

    /// All calls.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().clone()
    }

    /// All problems.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }
}

/// What a client asks for.
#[derive(Clone, Debug, Default)]
pub struct Asked {
    /// Keys that are read before anything changes.
    pub reads: Vec<Key>,
    /// What must hold.
    pub conditions: Vec<Condition>,
    /// What changes then.
    pub changes: Vec<Change>,
    /// The changes are in a transaction within the transaction, with half of the
    /// conditions: to judges it is the same.
    pub is_nested: bool,
}

/// A key has to be at a modification revision, 0 if it has to be absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The key.
    pub key: Key,
    /// The revision.
    pub mod_revision: i64,
    /// The value that it has then, if the request is to compare that: every value is
    /// written once, so that it is the same condition.
    pub value: Option<Value>,
}
