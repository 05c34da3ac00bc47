//! A client that reads, writes, deletes and compacts, one thing at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use prost::Message;
use quoin_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest,
    TxnResponse,
};
use quoin_proto::mvccpb::KeyValue;
use quoin_proto::raw;

use super::Plant;
use super::clients::Shared;
use super::hosts::{Ended, Host, is_of_standby};
use super::random::Random;
use super::wire;
use crate::checker::operation::{Answer, Key, Operation, Pair};
use crate::soak::recorder::{Asked, Condition};

/// One client.
pub(super) struct Asker {
    client: u32,
    shared: Arc<Shared>,
    random: Random,
    /// Longest pause between two calls, milliseconds.
    pause_max: u64,
    /// Longest value, bytes.
    weight_max: u64,
    /// Modification revisions last seen, for conditions that may hold.
    known: BTreeMap<Key, i64>,
}

/// A call under way.
struct Begun {
    called: u64,
    /// No answer may be older than this revision.
    floor: i64,
    /// What the member had told clients by then: it goes back behind that for nobody.
    seen: i64,
    /// What it has told by now.
    told: Arc<AtomicI64>,
    /// It is about an earlier revision, which may be gone.
    is_of_past: bool,
}

impl Asker {
    pub(super) fn new(
        client: u32,
        shared: Arc<Shared>,
        random: Random,
        pause_max: u64,
        weight_max: u64,
    ) -> Self {
        Self {
            client,
            shared,
            random,
            pause_max,
            weight_max,
            known: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self) {
        while !self.shared.is_ended() {
            Shared::pause(&mut self.random, self.pause_max).await;
            let Some(host) = self.shared.hosts.pick(&mut self.random) else {
                continue;
            };
            match self.random.below(100) {
                0..30 => self.put(host).await,
                30..42 => self.delete(host).await,
                42..67 => self.transact(host).await,
                67..82 => self.read(host, false).await,
                82..90 => self.read(host, true).await,
                90..96 => self.read_old(host).await,
                _ => self.compact(host).await,
            }
        }
    }

    fn begin(&self, host: &Host) -> Begun {
        Begun {
            called: self.shared.now(),
            floor: self.shared.oracle.called(),
            seen: host.told.load(Ordering::Relaxed),
            told: Arc::clone(&host.told),
            is_of_past: false,
        }
    }

    fn key(&mut self) -> Key {
        let key = self.random.below(u64::from(self.shared.keys_count));
        Key::try_from(key).unwrap_or(0)
    }

    /// One key, or some next to each other.
    fn keys(&mut self) -> Range<Key> {
        let first = self.key();
        match self.random.below(3) {
            0 => 0..self.shared.keys_count,
            1 => first..self.shared.keys_count.min(first + 4),
            _ => first..first + 1,
        }
    }

    pub(super) async fn put(&mut self, host: Host) {
        let (key, value) = (self.key(), self.shared.new_number());
        let with_previous = self.random.chance(300);
        let weight = usize::try_from(self.random.below(self.weight_max)).unwrap_or(0);
        let request = PutRequest {
            key: wire::name(key).into(),
            // Zeros in front do not change a number.
            value: format!("{value:0>weight$}").into(),
            prev_kv: with_previous,
            ..PutRequest::default()
        };
        let mut asked = Asked::default();
        asked.changes.push((key, Some(value)));
        let (id, begun) = (host.id, self.begin(&host));
        let ended = host.call("/etcdserverpb.KV/Put", request).await;
        let answered = |reply: raw::PutResponse| {
            let read = match with_previous {
                true => BTreeMap::from([(key, reply.prev_kv.map(pair))]),
                false => BTreeMap::new(),
            };
            answer(reply.header?.revision, read)
        };
        self.note("put", id, begun, asked, ended, answered);
    }

    async fn delete(&mut self, host: Host) {
        let keys = self.keys();
        let request = DeleteRangeRequest {
            key: wire::name(keys.start).into(),
            range_end: wire::name(keys.end).into(),
            // Judges want to know who has deleted what.
            prev_kv: true,
        };
        let mut asked = Asked::default();
        asked.changes.extend(keys.clone().map(|key| (key, None)));
        let (id, begun) = (host.id, self.begin(&host));
        let ended = host.call("/etcdserverpb.KV/DeleteRange", request).await;
        let record = self.shared.record.clone();
        let answered = |reply: raw::DeleteRangeResponse| {
            if reply.deleted != i64::try_from(reply.prev_kvs.len()).unwrap_or(-1) {
                record.violated(|| format!("a deletion counts other pairs: {reply:?}"));
            }
            answer(reply.header?.revision, found(keys, reply.prev_kvs))
        };
        self.note("delete", id, begun, asked, ended, answered);
    }

    async fn transact(&mut self, host: Host) {
        let mut keys = BTreeSet::new();
        for _ in 0..self.random.between(1, 3) {
            keys.insert(self.key());
        }
        let mut asked = Asked::default();
        for key in &keys {
            let value = self.random.chance(750).then(|| self.shared.new_number());
            asked.changes.push((*key, value));
        }
        keys.insert(self.key());
        asked.reads = keys.into_iter().collect();
        let condition = |(key, _): &(Key, _)| Condition {
            key: *key,
            mod_revision: self.known.get(key).copied().unwrap_or(0),
            value: None,
        };
        let conditions = asked.changes.iter().take(2).map(condition);
        asked.conditions = conditions.collect();
        if self.random.chance(200) {
            asked.changes.clear();
        }
        let mut request = wire::transaction(&asked);
        let is_deep = !asked.changes.is_empty() && self.random.chance(20);
        if is_deep {
            request.success.push(quoin_tests::nested::unreached(100));
        }
        let (id, begun) = (host.id, self.begin(&host));
        let ended = host.call("/etcdserverpb.KV/Txn", request).await;
        let reads = asked.clone();
        let answered = |reply: raw::TxnResponse| {
            let mut reply = TxnResponse::decode(reply.encode_to_vec().as_slice()).ok()?;
            if is_deep && reply.succeeded {
                reply.responses.pop()?;
            }
            wire::answer(&reads, &reply)
        };
        self.note("txn", id, begun, asked, ended, answered);
    }

    async fn read(&mut self, host: Host, is_serializable: bool) {
        let keys = self.keys();
        let request = RangeRequest {
            key: wire::name(keys.start).into(),
            range_end: wire::name(keys.end).into(),
            serializable: is_serializable || self.shared.plant == Some(Plant::UncheckedRead),
            ..RangeRequest::default()
        };
        let (id, begun) = (host.id, self.begin(&host));
        let ended = host.call("/etcdserverpb.KV/Range", request).await;
        let answered = |reply: raw::RangeResponse| {
            let read = found(keys, reply.kvs);
            let answer = answer(reply.header?.revision, read)?;
            Some(Answer {
                is_serializable,
                ..answer
            })
        };
        self.note("read", id, begun, Asked::default(), ended, answered);
    }

    /// Reads at a revision of before, which may be compacted.
    async fn read_old(&mut self, host: Host) {
        let begun = Begun {
            is_of_past: true,
            ..self.begin(&host)
        };
        let revision = begun.floor - i64::try_from(self.random.below(40)).unwrap_or(0);
        let revision = revision.max(1);
        let keys = self.keys();
        let compacted = self.shared.oracle.compacted_for(host.id);
        let request = RangeRequest {
            key: wire::name(keys.start).into(),
            range_end: wire::name(keys.end).into(),
            revision,
            ..RangeRequest::default()
        };
        let id = host.id;
        let ended = host.call("/etcdserverpb.KV/Range", request).await;
        let (_, asked) = self.shared.oracle.compaction();
        let record = &self.shared.record;
        match &ended {
            Ended::Answered(_) if revision < compacted => record.violated(|| {
                format!("revision {revision} was read, after it was compacted at {compacted}")
            }),
            Ended::Refused(status) if revision >= asked && !is_of_standby(status) => record
                .violated(|| format!("revision {revision} cannot be read: {}", status.message())),
            _ => {}
        }
        let answered = |reply: raw::RangeResponse| {
            let newest = reply.header?.revision;
            let answer = answer(revision, found(keys, reply.kvs))?;
            (newest >= revision).then_some(Answer {
                is_serializable: true,
                ..answer
            })
        };
        self.note("read_old", id, begun, Asked::default(), ended, answered);
    }

    async fn compact(&mut self, host: Host) {
        let begun = self.begin(&host);
        let kept = self.random.pick(&[0, 3, 20, 60]).unwrap_or(3);
        let revision = begun.floor - kept;
        if revision < 1 {
            return;
        }
        self.shared.oracle.asks_to_compact(revision);
        let request = CompactionRequest {
            revision,
            physical: self.random.chance(200),
        };
        let id = host.id;
        let ended = host
            .call::<_, CompactionResponse>("/etcdserverpb.KV/Compact", request)
            .await;
        let is_done = matches!(ended, Ended::Answered(_));
        if is_done {
            self.shared.oracle.compacted(id, revision);
        }
        self.shared.record.note(
            "compact",
            &[id, revision.unsigned_abs(), u64::from(is_done)],
        );
    }

    fn note<T>(
        &mut self,
        kind: &'static str,
        member: u64,
        begun: Begun,
        asked: Asked,
        ended: Ended<T>,
        answered: impl FnOnce(T) -> Option<Answer>,
    ) {
        let shared = Arc::clone(&self.shared);
        let answer = match ended {
            Ended::Answered(reply) => {
                let answer = answered(reply);
                if answer.is_none() {
                    let violated = format!("a {kind} was answered with what nobody put");
                    shared.record.violated(|| violated);
                }
                answer
            }
            Ended::Refused(status) => {
                shared.record.note("refused", &[member]);
                if !begun.is_of_past && !is_of_standby(&status) {
                    let violated = format!("a {kind} was refused: {}", status.message());
                    shared.record.violated(|| violated);
                }
                return;
            }
            Ended::Open => None,
        };
        let revision = answer.as_ref().map_or(0, |answer| answer.revision);
        shared.record.note(kind, &[member, revision.unsigned_abs()]);
        let is_read = asked.changes.is_empty();
        if let Some(answer) = &answer {
            if !answer.is_serializable {
                shared.oracle.answered(kind, revision, begun.floor);
            }
            let seen = begun.seen;
            if !begun.is_of_past && revision < seen {
                shared.record.violated(|| {
                    format!("member {member} answered a {kind} from {revision}, after {seen}")
                });
            }
            begun.told.fetch_max(revision, Ordering::Relaxed);
            let at = |(key, pair): (&Key, &Option<Pair>)| {
                (*key, pair.map_or(0, |pair| pair.mod_revision))
            };
            self.known.extend(answer.read.iter().map(at));
            let counter = match is_read {
                true => &shared.reads_count,
                false => &shared.writes_count,
            };
            counter.fetch_add(1, Ordering::Relaxed);
        } else if is_read {
            return;
        }
        shared.history.lock().push(Operation {
            client: self.client,
            called: begun.called,
            answered: answer.is_some().then(|| shared.now()),
            conditions: asked
                .conditions
                .iter()
                .map(|one| (one.key, one.mod_revision))
                .collect(),
            changes: asked.changes,
            answer,
        });
    }
}

fn answer(revision: i64, read: BTreeMap<Key, Option<Pair>>) -> Option<Answer> {
    Some(Answer {
        revision,
        succeeded: true,
        read,
        is_serializable: false,
    })
}

/// The pairs of these keys, of which some were found.
fn found(keys: Range<Key>, pairs: Vec<Bytes>) -> BTreeMap<Key, Option<Pair>> {
    let mut read: BTreeMap<_, _> = keys.map(|key| (key, None)).collect();
    for stored in pairs {
        if let Some(key) = KeyValue::decode(stored.clone())
            .ok()
            .and_then(|stored| wire::key(&stored.key))
        {
            read.insert(key, Some(pair(stored)));
        }
    }
    read
}

/// A pair as it was stored; one that nobody put becomes one that judges refuse.
fn pair(stored: Bytes) -> Pair {
    let stored = KeyValue::decode(stored).ok();
    let nobodys = Pair {
        value: u64::MAX,
        mod_revision: 0,
        create_revision: 0,
        version: 0,
    };
    stored.as_ref().and_then(wire::pair).unwrap_or(nobodys)
}
