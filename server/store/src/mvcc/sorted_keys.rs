//! The keys of one node of the index, in order, each with a value.
//!
//! A search reads as few keys as it can, because each is a cache miss, or two for
//! a key that is stored outside. The node keeps the four bytes of every key that
//! follow the common prefix of all of them in a dense array, and a search compares
//! whole keys only where these heads are equal.

use super::index_key::IndexKey;

/// A small sorted map.
#[derive(Debug)]
pub(super) struct SortedKeys<V> {
    /// Length of a prefix that all keys share; not necessarily the longest.
    prefix_len: usize,
    /// `head` of the key in each slot.
    heads: Vec<u32>,
    slots: Vec<(IndexKey, V)>,
}

impl<V> Default for SortedKeys<V> {
    fn default() -> Self {
        Self::from_sorted(Vec::new())
    }
}

impl<V> SortedKeys<V> {
    /// Takes over slots whose keys ascend.
    pub(super) fn from_sorted(slots: Vec<(IndexKey, V)>) -> Self {
        let mut keys = Self {
            prefix_len: 0,
            heads: Vec::new(),
            slots,
        };
        keys.rebuild_heads();
        keys
    }

    /// Inserts at the position that `search` returned for `key`.
    pub(super) fn insert(&mut self, at: usize, key: IndexKey, value: V) {
        let first = self.slots.first();
        let has_prefix = first.is_some_and(|(first, _)| key.starts_with(&first[..self.prefix_len]));
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(GROWTH_SLOTS);
            self.heads.reserve_exact(GROWTH_SLOTS);
        }
        self.heads.insert(at, head(&key, self.prefix_len));
        self.slots.insert(at, (key, value));
        if !has_prefix {
            self.rebuild_heads();
        }
    }

    /// Removes the slot at `at`.
    pub(super) fn remove(&mut self, at: usize) -> (IndexKey, V) {
        self.heads.remove(at);
        let removed = self.slots.remove(at);
        if self.slots.capacity() > self.slots.len() + 2 * GROWTH_SLOTS {
            self.slots.shrink_to_fit();
        }
        removed
    }

    /// Moves the upper half out.
    pub(super) fn split(&mut self) -> Self {
        let upper = self.slots.split_off(self.slots.len() / 2);
        // A new allocation: shrinking by half would keep the old one.
        let mut lower = Vec::with_capacity(self.slots.len());
        lower.append(&mut self.slots);
        *self = Self::from_sorted(lower);
        Self::from_sorted(upper)
    }

    /// Adds keys that are all greater than the present ones.
    pub(super) fn append(&mut self, mut upper: Self) {
        self.slots.reserve_exact(upper.slots.len());
        self.slots.append(&mut upper.slots);
        self.rebuild_heads();
    }

    /// The value at `at`.
    pub(super) fn value_mut(&mut self, at: usize) -> &mut V {
        &mut self.slots[at].1
    }

    /// The slots from `at` on, with values that can be changed.
    pub(super) fn tail_mut(&mut self, at: usize) -> impl Iterator<Item = (&IndexKey, &mut V)> {
        let tail = self.slots.iter_mut().skip(at);
        tail.map(|(key, value)| (&*key, value))
    }

    /// All slots in key order.
    pub(super) fn slots(&self) -> &[(IndexKey, V)] {
        &self.slots
    }

    /// The position of `key`, or where it would be inserted, as `slice::binary_search`.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let wanted = head(key, self.prefix_len);
        // Linear, so that it is vectorised and the cache lines are fetched together.
        let smaller = self.heads.iter().map(|head| u32::from(*head < wanted));
        let low = smaller.sum::<u32>() as usize;
        let Some((nearest, _)) = self.slots.get(low).or(self.slots.last()) else {
            return Err(0);
        };
        let prefix = &nearest[..self.prefix_len];
        if !key.starts_with(prefix) {
            return Err(if key < prefix { 0 } else { self.slots.len() });
        }
        let equal = self.heads[low..].iter().take_while(|head| **head == wanted);
        let ties = &self.slots[low..low + equal.count()];
        let found = ties.binary_search_by(|(tie, _)| (**tie).cmp(key));
        found.map(|at| low + at).map_err(|at| low + at)
    }

    fn rebuild_heads(&mut self) {
        self.prefix_len = match (self.slots.first(), self.slots.last()) {
            (Some((first, _)), Some((last, _))) => {
                let pairs = first.iter().zip(last.iter());
                pairs.take_while(|(one, other)| one == other).count()
            }
            _ => 0,
        };
        let keys = self.slots.iter();
        self.heads = keys.map(|(key, _)| head(key, self.prefix_len)).collect();
    }
}

/// The four bytes after the prefix, padded with zeros. A smaller head means a smaller key.
fn head(key: &[u8], prefix_len: usize) -> u32 {
    let rest = key.get(prefix_len..).unwrap_or_default();
    u32::from_be_bytes(match rest.first_chunk() {
        Some(bytes) => *bytes,
        None => std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)),
    })
}

/// Slots by which a node grows. Doubling would leave a third of the index unused.
const GROWTH_SLOTS: usize = 8;
