//! Operations as etcd's messages, and back.
//!
//! Keys are `PREFIXk/0007`, values decimal numbers, with a colon and more behind them
//! where a workload writes more. A read is put in front of the changes of its
//! transaction, so that it sees what was there before them.

use std::{collections::BTreeMap, sync::Arc};

use quoin_proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
        TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
    mvccpb::KeyValue,
};

use super::recorder::{Asked, Condition, Recorder};
use crate::checker::operation::{Answer, Key, Pair, Value};

/// How keys and values of a round are written. Clones are the same.
#[derive(Clone, Debug)]
pub struct Wire {
    prefix: Arc<str>,
    recorder: Arc<Recorder>,
}

impl Wire {
    /// Everything of the round lies below `prefix`.
    #[must_use]
    pub fn new(prefix: &str, recorder: Arc<Recorder>) -> Self {
        Self {
            prefix: prefix.into(),
            recorder,
        }
    }

    /// Name of a key.
    #[must_use]
    pub fn name(&self, key: Key) -> String {
        format!("{}k/{key:04}", self.prefix)
    }

    /// First key of all that have numbers, and what is behind the last one.
    #[must_use]
    pub fn range(&self) -> (Vec<u8>, Vec<u8>) {
        below(&format!("{}k/", self.prefix))
    }

    /// Name of something that has no number.
    #[must_use]
    pub fn other(&self, kind: &str, name: &str) -> String {
        format!("{}{kind}/{name}", self.prefix)
    }

    /// The key of a name.
    #[must_use]
    pub fn key(&self, name: &[u8]) -> Option<Key> {
        let name = std::str::from_utf8(name).ok()?;
        let number = name.strip_prefix(&*self.prefix)?.strip_prefix("k/")?;
        number.parse().ok()
    }

    /// A stored pair, `None` if its value is not one of ours. That is a problem, and so is
    /// one that differs from what was written: a read that cannot be understood is judged
    /// by nobody else.
    #[must_use]
    pub fn pair(&self, stored: &KeyValue) -> Option<Pair> {
        let pair = self.written(stored);
        if pair.is_none() {
            let name = String::from_utf8_lossy(&stored.key);
            self.recorder.problem(|| {
                let text = String::from_utf8_lossy(&stored.value);
                let text: String = text.chars().take(SHOWN).collect();
                format!("{name}: nobody has written {text:?}")
            });
        }
        pair
    }

    fn written(&self, stored: &KeyValue) -> Option<Pair> {
        let text = std::str::from_utf8(&stored.value).ok()?;
        let (number, payload) = match text.split_once(':') {
            Some((number, payload)) => (number, Some(payload)),
            None => (text, None),
        };
        let value = number.parse().ok()?;
        let written = self.recorder.payload(value);
        if written.as_deref() != payload {
            let name = String::from_utf8_lossy(&stored.key);
            self.recorder.problem(|| {
                let lengths = (written.map(|text| text.len()), payload.map(str::len));
                format!("{name}: value {value} is not what was written (lengths {lengths:?})")
            });
        }
        Some(Pair {
            value,
            mod_revision: stored.mod_revision,
            create_revision: stored.create_revision,
            version: stored.version,
        })
    }

    /// What is stored for a value.
    #[must_use]
    pub fn text(&self, value: Value) -> String {
        match self.recorder.payload(value) {
            Some(payload) => format!("{value}:{payload}"),
            None => value.to_string(),
        }
    }

    /// The transaction that carries `asked` out.
    #[must_use]
    pub fn transaction(&self, asked: &Asked) -> TxnRequest {
        let reads = || asked.reads.iter().map(|key| self.read(*key)).map(wrap);
        let changes = asked.changes.iter();
        let changes = changes.map(|(key, value)| wrap(self.change(*key, *value)));
        let outside = match asked.is_nested {
            true => asked.conditions.len() / 2,
            false => asked.conditions.len(),
        };
        let (outer, inner) = asked.conditions.split_at(outside);
        let conditions = |of: &[Condition]| of.iter().map(|one| self.condition(one)).collect();
        let changes = match asked.is_nested {
            true => vec![wrap(Request::RequestTxn(TxnRequest {
                compare: conditions(inner),
                success: changes.collect(),
                failure: Vec::new(),
            }))],
            false => changes.collect(),
        };
        TxnRequest {
            compare: conditions(outer),
            success: reads().chain(changes).collect(),
            failure: reads().collect(),
        }
    }

    fn read(&self, key: Key) -> Request {
        Request::RequestRange(RangeRequest {
            key: self.name(key).into(),
            ..RangeRequest::default()
        })
    }

    fn change(&self, key: Key, value: Option<Value>) -> Request {
        match value {
            Some(value) => Request::RequestPut(PutRequest {
                key: self.name(key).into(),
                value: self.text(value).into(),
                ..PutRequest::default()
            }),
            None => Request::RequestDeleteRange(DeleteRangeRequest {
                key: self.name(key).into(),
                ..DeleteRangeRequest::default()
            }),
        }
    }

    fn condition(&self, condition: &Condition) -> Compare {
        let (target, union) = match condition.value {
            Some(value) => {
                let text = self.text(value);
                (CompareTarget::Value, TargetUnion::Value(text.into()))
            }
            None => {
                let revision = condition.mod_revision;
                (CompareTarget::Mod, TargetUnion::ModRevision(revision))
            }
        };
        Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: self.name(condition.key).into(),
            target_union: Some(union),
            ..Compare::default()
        }
    }

    /// What a transaction was answered.
    #[must_use]
    pub fn answer(&self, asked: &Asked, response: &TxnResponse) -> Option<Answer> {
        let mut read = BTreeMap::new();
        for (key, reply) in asked.reads.iter().zip(&response.responses) {
            let Some(Response::ResponseRange(range)) = &reply.response else {
                return None;
            };
            let found = match range.kvs.first() {
                Some(stored) => Some(self.pair(stored)?),
                None => None,
            };
            read.insert(*key, found);
        }
        let inner = response.responses.last().and_then(inner_succeeded);
        Some(Answer {
            revision: response.header.as_ref()?.revision,
            succeeded: response.succeeded && (!asked.is_nested || inner?),
            read,
            is_serializable: false,
        })
    }
}

/// Characters of a value that are shown.
const SHOWN: usize = 80;

/// First key below `prefix`, and what is behind the last one.
#[must_use]
pub fn below(prefix: &str) -> (Vec<u8>, Vec<u8>) {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        // Prefixes end in a slash.
        *last = last.saturating_add(1);
    }
    (prefix.into(), end)
}

fn inner_succeeded(reply: &ResponseOp) -> Option<bool> {
    match &reply.response {
        Some(Response::ResponseTxn(inner)) => Some(inner.succeeded),
        // The outer conditions did not hold.
        _ => Some(false),
    }
}

fn wrap(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_nobody_has_written_is_a_problem() {
        let recorder = Arc::new(Recorder::default());
        let wire = Wire::new("", Arc::clone(&recorder));
        let stored = |value: &'static [u8]| KeyValue {
            key: "k/0001".into(),
            value: value.into(),
            ..KeyValue::default()
        };
        assert_eq!(wire.pair(&stored(b"17")).map(|pair| pair.value), Some(17));
        assert_eq!(recorder.problems(), Vec::<String>::new());
        // Bits that were flipped.
        for value in [b"1w", b"1\xb7"] {
            assert_eq!(wire.pair(&stored(value)), None);
        }
        assert_eq!(recorder.problems().len(), 2);
    }
}
