//! Reads of the past by key: the versions of one key, and what differs between two revisions.

use std::ops::ControlFlow;

use bytes::Bytes;
use quoin_base::key_range::KeyRange;

use super::generation::Change;
use super::key_index::survives_as_base;
use super::range::RecordSource;
use super::record::Record;
use super::tree_index::{CHUNK_KEYS, for_each_key};
use super::{Error, ReadTransaction};

/// A key that was written between two revisions, and exists at one of them or both.
#[derive(Debug)]
pub struct Difference {
    /// The key.
    pub key: Bytes,
    /// Its pair at the first revision, if it had one.
    pub before: Option<Record>,
    /// Its pair at the second.
    pub after: Option<Record>,
}

impl Difference {
    /// Whether the key has the same value and lease at both.
    pub fn is_same(&self) -> bool {
        let both = self.before.as_ref().zip(self.after.as_ref());
        both.is_some_and(|(one, other)| {
            (one.value_bytes(), one.lease()) == (other.value_bytes(), other.lease())
        })
    }
}

impl ReadTransaction {
    /// Shows the changes of `key` up to revision `last` to `visit`, newest first, until it breaks.
    ///
    /// # Errors
    /// The backend failed.
    pub fn versions(
        &self,
        key: &[u8],
        last: i64,
        visit: &mut dyn FnMut(Record) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let (mut main, compacted) = (last.min(self.revision()), self.compact_revision());
        // Of the changes up to the compact revision, only the newest is still history.
        let base = self.index().read().change_at(key, compacted);
        let base = base.filter(|base| survives_as_base(*base, compacted));
        loop {
            let change = self.index().read().change_at(key, main);
            let is_kept = |change: &Change| change.main() > compacted || Some(*change) == base;
            let Some(change) = change.filter(is_kept) else {
                return Ok(());
            };
            if visit(self.decoded(change)?).is_break() {
                return Ok(());
            }
            main = change.main() - 1;
        }
    }

    /// Shows the differences in `range` between the revisions `from` and `to` to `visit`, in key
    /// order, until it breaks. The index is not locked while `visit` runs.
    ///
    /// # Errors
    /// A revision is compacted or in the future, or the backend failed.
    pub fn diff(
        &self,
        range: &KeyRange,
        (from, to): (i64, i64),
        visit: &mut dyn FnMut(Difference) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mains = [self.resolve(from)?, self.resolve(to)?];
        let mut rest = Some(range.clone());
        while let Some(left) = rest {
            let mut rewritten = Vec::new();
            for_each_key(self.index(), &left, |key, entry, histories| {
                let [before, after] = mains.map(|main| entry.put_at(main, histories));
                if before != after {
                    rewritten.push((Bytes::copy_from_slice(key), before, after));
                }
                match rewritten.len() < CHUNK_KEYS {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            });
            rest = (rewritten.get(CHUNK_KEYS - 1)).map(|(last, ..)| range.after(last));
            for (key, before, after) in rewritten {
                let before = before.map(|put| self.decoded(put)).transpose()?;
                let after = after.map(|put| self.decoded(put)).transpose()?;
                if visit(Difference { key, before, after }).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn decoded(&self, change: Change) -> Result<Record, Error> {
        Record::decode(self.record(change.revision())?)
    }
}
