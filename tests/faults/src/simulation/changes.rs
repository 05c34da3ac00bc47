//! All changes of the store of a run, in order of their revisions: the truth that
//! answers, watches, leases and the stores of members are compared with.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use prost::Message;
use quoin_proto::mvccpb::KeyValue;
use quoin_server::base::key_range::KeyRange;
use quoin_server::mvcc::{ChangesQuery, Event, EventKind, RangeQuery, Store};

use super::wire;
use crate::checker::operation::Change;
use crate::checker::replay::Log;

/// What a key was from a revision on.
#[derive(Clone, Debug)]
struct Life {
    from: i64,
    /// The pair as it is stored; `None` for a deletion.
    record: Option<Bytes>,
    /// When that was applied first, milliseconds.
    at: u64,
}

/// All changes so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    keys: BTreeMap<Bytes, Vec<Life>>,
    /// Changes of keys that clients read and write, for judges.
    log: Vec<(i64, Change)>,
}

impl Changes {
    /// Reads what an entry has changed from the store of a member that has applied it:
    /// revisions behind `before` up to `revision`.
    pub(super) fn read(
        &mut self,
        store: &Store,
        before: i64,
        revision: i64,
        now: u64,
    ) -> Result<(), String> {
        if revision <= before {
            return Ok(());
        }
        let found = between(store, before, revision)?;
        let told: Vec<i64> = found.iter().map(|(at, _)| *at).collect();
        if !told.iter().copied().eq(before + 1..=revision) {
            return Err(format!("revisions {before} to {revision} are {told:?}"));
        }
        for (at, events) in found {
            for event in events {
                self.take(at, &event, now)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, revision: i64, event: &Event, now: u64) -> Result<(), String> {
        let is_put = event.kind == EventKind::Put;
        let record = is_put.then(|| event.record.clone());
        if let Some(key) = wire::key(&event.key) {
            let value = match &record {
                Some(record) => Some(value(record)?),
                None => None,
            };
            self.log.push((revision, (key, value)));
        }
        let key = Bytes::copy_from_slice(&event.key);
        self.keys.entry(key).or_default().push(Life {
            from: revision,
            record,
            at: now,
        });
        Ok(())
    }

    /// Compares all pairs of a store with the changes up to its revision.
    pub(super) fn compare(&self, store: &Store, revision: i64) -> Result<(), String> {
        let query = RangeQuery::new(KeyRange::all());
        let found = store.read().range(&query).map_err(|e| e.to_string())?;
        let mut found = found.kvs.into_iter();
        for (key, lives) in &self.keys {
            let count = lives.partition_point(|life| life.from <= revision);
            let last = count.checked_sub(1).and_then(|last| lives.get(last));
            let Some(expected) = last.and_then(|life| life.record.as_ref()) else {
                continue;
            };
            let pair = found.next();
            if pair.as_ref() != Some(expected) {
                let key = String::from_utf8_lossy(key);
                let pair = pair.map(KeyValue::decode);
                return Err(format!(
                    "at revision {revision}, key {key}: there is {pair:?}"
                ));
            }
        }
        match found.next() {
            Some(pair) => Err(format!(
                "at revision {revision} there is {:?}, which nobody put",
                KeyValue::decode(pair)
            )),
            None => Ok(()),
        }
    }

    /// Compares every change of a store behind `after`, which no compaction has touched, up
    /// to its revision.
    pub(super) fn compare_past(
        &self,
        store: &Store,
        after: i64,
        revision: i64,
    ) -> Result<(), String> {
        if after >= revision {
            return Ok(());
        }
        let found = between(store, after, revision)?;
        let mut found_count = 0;
        let changes = found.iter();
        let changes = changes.flat_map(|(at, events)| events.iter().map(move |one| (*at, one)));
        for (at, event) in changes {
            found_count += 1;
            let record = (event.kind == EventKind::Put).then_some(&event.record);
            let mut lives = self.keys.get(&event.key[..]).into_iter().flatten();
            if !lives.any(|life| life.from == at && life.record.as_ref() == record) {
                return Err(format!("revision {at} is another one here: {event:?}"));
            }
        }
        let all = self.keys.values().flatten();
        let known = all.filter(|life| life.from > after && life.from <= revision);
        match known.count() {
            count if count == found_count => Ok(()),
            count => Err(format!(
                "{found_count} of {count} changes between {after} and {revision} are here"
            )),
        }
    }

    /// Compares the live keys of a store and their revisions with the changes. Reads no disk.
    pub(super) fn compare_index(&self, store: &Store) -> Result<(), String> {
        let (view, mut found, mut expected) = (store.read(), BTreeMap::new(), BTreeMap::new());
        view.for_each_live_key(|key, at| {
            found.insert(Bytes::copy_from_slice(key), at);
        });
        for (key, at, record) in self.within(&(1..=view.revision())) {
            match record {
                Some(_) => expected.insert(key.clone(), at),
                None => expected.remove(key),
            };
        }
        match found == expected {
            true => Ok(()),
            false => Err(format!("the copy has the keys {found:?}, not {expected:?}")),
        }
    }

    /// The changes of some revisions, ordered by key and then by revision.
    pub(super) fn within(
        &self,
        revisions: &RangeInclusive<i64>,
    ) -> impl Iterator<Item = (&Bytes, i64, Option<&Bytes>)> {
        let all = self.keys.iter().flat_map(|(key, lives)| {
            lives
                .iter()
                .map(move |life| (key, life.from, life.record.as_ref()))
        });
        all.filter(|(_, at, _)| revisions.contains(at))
    }

    /// The changes up to `revision`.
    pub(super) fn prefix(&self, revision: i64) -> Self {
        let mut prefix = self.clone();
        prefix.log.retain(|(at, _)| *at <= revision);
        for lives in prefix.keys.values_mut() {
            lives.retain(|life| life.from <= revision);
        }
        prefix
    }

    /// When a key was deleted, milliseconds, if it was put and is gone.
    pub(super) fn gone(&self, key: &[u8]) -> Option<u64> {
        let last = self.keys.get(key)?.last()?;
        last.record.is_none().then_some(last.at)
    }

    /// The revisions that changed `key`, ascending.
    pub(super) fn revisions_of(&self, key: impl AsRef<[u8]>) -> Vec<i64> {
        let lives = self.keys.get(key.as_ref()).into_iter().flatten();
        lives.map(|life| life.from).collect()
    }

    /// The value of `key` at `revision`.
    pub(super) fn value_at(&self, key: &str, revision: i64) -> Option<Bytes> {
        let lives = self.keys.get(key.as_bytes())?;
        let life = lives.iter().rfind(|life| life.from <= revision)?;
        Some(KeyValue::decode(life.record.clone()?).ok()?.value)
    }

    /// Whether a key is there now.
    pub(super) fn is_there(&self, key: &[u8]) -> bool {
        let last = self.keys.get(key).and_then(|lives| lives.last());
        last.is_some_and(|life| life.record.is_some())
    }

    /// The log for judges.
    pub(super) fn log(&self) -> Result<Log, String> {
        Log::new(self.log.iter().copied())
    }

    /// The last revision of a key that judges know.
    pub(super) fn last_revision(&self) -> i64 {
        self.log.last().map_or(1, |(revision, _)| *revision)
    }
}

/// All changes of a store behind `after`, up to `revision`.
fn between(store: &Store, after: i64, revision: i64) -> Result<Vec<(i64, Vec<Event>)>, String> {
    let query = ChangesQuery {
        from: after + 1,
        to: revision,
        range: &KeyRange::all(),
        wanted: &|_| true,
        revisions_max: usize::MAX,
        bytes_max: usize::MAX,
    };
    let found = store.read().changes(&query);
    Ok(found.map_err(|e| e.to_string())?.revisions)
}

fn value(record: &Bytes) -> Result<u64, String> {
    let stored = KeyValue::decode(record.clone()).map_err(|e| e.to_string())?;
    let pair = wire::pair(&stored).ok_or_else(|| format!("nobody has put {stored:?}"))?;
    Ok(pair.value)
}
