//! The keys as a tree, and a search in their names, from the index alone.

use std::ops::ControlFlow;

use bytes::Bytes;
use memchr::memmem::Finder;
use quoin_base::key_range::KeyRange;

use super::tree_index::for_each_alive;
use super::{ReadTransaction, count};

/// Takes a key with `None`, or a prefix with the number of its keys.
pub type VisitEntry<'a> = &'a mut dyn FnMut(&[u8], Option<i64>) -> ControlFlow<()>;

impl ReadTransaction {
    /// Shows what is directly below `prefix`, from `start` on: keys, and longer prefixes up to
    /// their next `/`. Each entry costs one search of the index, however many keys it stands for.
    pub fn children(&self, prefix: &[u8], start: &[u8], visit: VisitEntry<'_>) {
        let mut rest = KeyRange::prefix(prefix).starting_at(start);
        while let Some(key) = self.first_key(&rest) {
            let Some(slash) = key[prefix.len()..].iter().position(|byte| *byte == b'/') else {
                if visit(&key, None).is_break() {
                    return;
                }
                rest = rest.after(&key);
                continue;
            };
            let child = &key[..=prefix.len() + slash];
            let count = count::alive(self.index(), &KeyRange::prefix(child), self.revision());
            if visit(child, Some(count)).is_break() {
                return;
            }
            // `0` is the byte after `/`.
            rest = rest.starting_at(&[&child[..child.len() - 1], b"0"].concat());
        }
    }

    /// Shows the keys from `start` on that have `part` somewhere after `prefix`.
    pub fn search(&self, prefix: &[u8], start: &[u8], part: &[u8], visit: VisitEntry<'_>) {
        let (range, finder) = (
            KeyRange::prefix(prefix).starting_at(start),
            Finder::new(part),
        );
        for_each_alive(self.index(), &range, self.revision(), |key, _| match finder
            .find(&key[prefix.len()..])
        {
            Some(_) => visit(key, None),
            None => ControlFlow::Continue(()),
        });
    }

    fn first_key(&self, range: &KeyRange) -> Option<Bytes> {
        let mut first = None;
        for_each_alive(self.index(), range, self.revision(), |key, _| {
            first = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        });
        first
    }
}
