//! What the keys were at every revision, as a watch told it.

use std::collections::BTreeMap;

use quoin_proto::mvccpb::{Event, KeyValue, event::EventType};

/// A value and the revision of its last change.
pub(super) type Pairs = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

/// A key and its new value, if it has one.
type Change = (Vec<u8>, Option<Vec<u8>>);

/// All revisions of a run.
#[derive(Debug, Default)]
pub(super) struct Truth {
    /// Changes by revision.
    changes: BTreeMap<i64, Vec<Change>>,
}

impl Truth {
    /// Takes an event of the watch.
    pub(super) fn note(&mut self, event: Event) {
        let is_put = event.r#type() == EventType::Put;
        let Some(pair) = event.kv else { return };
        let value = is_put.then(|| pair.value.to_vec());
        let changes = self.changes.entry(pair.mod_revision).or_default();
        changes.push((pair.key.to_vec(), value));
    }

    /// The newest revision.
    pub(super) fn revision(&self) -> i64 {
        self.changes
            .last_key_value()
            .map_or(1, |(revision, _)| *revision)
    }

    /// All pairs at a revision.
    pub(super) fn at(&self, revision: i64) -> Pairs {
        let mut pairs = Pairs::new();
        for (at, changes) in self.changes.range(..=revision) {
            for (key, value) in changes {
                match value {
                    Some(value) => pairs.insert(key.clone(), (value.clone(), *at)),
                    None => pairs.remove(key),
                };
            }
        }
        pairs
    }

    /// How what was found at a revision differs; `None` if it does not.
    pub(super) fn difference(
        &self,
        revision: i64,
        found: impl IntoIterator<Item = KeyValue>,
    ) -> Option<String> {
        let found = found.into_iter();
        let found: Pairs = found
            .map(|pair| (pair.key.into(), (pair.value.into(), pair.mod_revision)))
            .collect();
        let expected = self.at(revision);
        let text = |pair: Option<&(Vec<u8>, i64)>| {
            pair.map_or("nothing".to_owned(), |(value, revision)| {
                format!("{} bytes of revision {revision}", value.len())
            })
        };
        let keys = expected.keys().chain(found.keys());
        let mut wrong = keys.filter(|key| expected.get(*key) != found.get(*key));
        wrong.next().map(|key| {
            format!(
                "at revision {revision} the key {} has {}, not {}",
                String::from_utf8_lossy(key),
                text(found.get(key)),
                text(expected.get(key))
            )
        })
    }
}
