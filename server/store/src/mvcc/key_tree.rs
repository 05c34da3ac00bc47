//! A B+tree of keys whose nodes count the keys below them.
//!
//! Every node has a [`Summary`]. A walk can take the summary of a subtree that lies
//! wholly in its range instead of the keys, so counting a range costs a few nodes.
//! The standard library's map has no place for such counts.
//!
//! A branch stores each child under a key that is at most the child's smallest, and
//! greater than every key of the children before it. Only the root can be empty.

use std::ops::{Bound, ControlFlow};

use super::index_key::IndexKey;
use super::key_index::KeyIndex;
use super::sorted_keys::SortedKeys;

/// A tree, or a subtree of one.
#[derive(Debug, Default)]
pub(super) struct KeyTree {
    summary: Summary,
    node: Node,
}

/// Totals of a subtree.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Summary {
    /// Keys with any stored change.
    pub(super) keys_count: usize,
    /// Keys whose newest change is a put.
    pub(super) alive_count: usize,
    /// No key was created or deleted after this main revision, so `alive_count` is also
    /// the count at this revision and all later ones. Overwriting a key does not move it.
    pub(super) stable_since: i64,
}

/// What a walk meets.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step<'a> {
    /// One key.
    Key(&'a IndexKey, &'a KeyIndex),
    /// A subtree that lies wholly in the range and is not entered.
    Subtree(&'a Summary),
}

#[derive(Debug)]
enum Node {
    Leaf(SortedKeys<KeyIndex>),
    Branch(SortedKeys<KeyTree>),
}

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(SortedKeys::default())
    }
}

impl KeyTree {
    /// Lets `change` modify the entry of `key`, at main revision `main`. If there is no
    /// entry, it may return one to insert.
    pub(super) fn update(
        &mut self,
        key: &[u8],
        main: i64,
        change: impl FnOnce(Option<&mut KeyIndex>) -> Option<KeyIndex>,
    ) {
        self.update_below(key, main, change);
        if self.len() > SLOTS_MAX {
            let upper = self.split();
            let halves = [std::mem::take(self), upper];
            let children = halves.map(|half| (half.first_key(), half));
            self.node = Node::Branch(SortedKeys::from_sorted(children.into()));
            self.summarize(0);
        }
    }

    /// Removes the entry of `key`, which must not be alive at any revision that is still read.
    pub(super) fn remove(&mut self, key: &[u8]) {
        self.remove_below(key);
        while let Node::Branch(children) = &mut self.node
            && children.slots().len() == 1
        {
            *self = children.remove(0).1;
        }
    }

    /// Shows the entries after `cursor` to `visit`, in order, until it breaks. It must not
    /// change an entry's newest change.
    pub(super) fn walk_mut<B>(
        &mut self,
        cursor: Bound<&[u8]>,
        visit: &mut impl FnMut(&IndexKey, &mut KeyIndex) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        match &mut self.node {
            Node::Leaf(entries) => {
                let start = start_in(entries, cursor);
                (entries.tail_mut(start)).try_for_each(|(key, entry)| visit(key, entry))
            }
            Node::Branch(children) => {
                let first = child_at(children, cursor).unwrap_or(0);
                (children.tail_mut(first)).try_for_each(|(_, child)| child.walk_mut(cursor, visit))
            }
        }
    }

    /// Totals of all keys.
    pub(super) fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The entry of `key`.
    pub(super) fn entry(&self, key: &[u8]) -> Option<&KeyIndex> {
        match &self.node {
            Node::Leaf(entries) => Some(&entries.slots()[entries.search(key).ok()?].1),
            Node::Branch(children) => children.slots()[child_of(children, key)].1.entry(key),
        }
    }

    /// Shows the range to `visit`, in order, until it breaks. A subtree wholly in the range
    /// is one step if `suffices` accepts its summary.
    pub(super) fn walk<'a, B>(
        &'a self,
        (from, to): (Bound<&[u8]>, Bound<&[u8]>),
        suffices: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(Step<'a>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        if matches!((from, to), (Bound::Unbounded, Bound::Unbounded)) && suffices(&self.summary) {
            return visit(Step::Subtree(&self.summary));
        }
        match &self.node {
            Node::Leaf(entries) => {
                let inside = start_in(entries, from)..end_in(entries, to);
                let mut inside = entries.slots().get(inside).unwrap_or_default().iter();
                inside.try_for_each(|(key, entry)| visit(Step::Key(key, entry)))
            }
            Node::Branch(children) => {
                let first = child_at(children, from).unwrap_or(0);
                let last = child_at(children, to).unwrap_or(self.len() - 1);
                (first..=last).try_for_each(|at| {
                    let from = if at == first { from } else { Bound::Unbounded };
                    let to = if at == last { to } else { Bound::Unbounded };
                    children.slots()[at].1.walk((from, to), suffices, visit)
                })
            }
        }
    }

    /// Returns how the counts of keys and of live keys changed. May leave this node too large.
    fn update_below(
        &mut self,
        key: &[u8],
        main: i64,
        change: impl FnOnce(Option<&mut KeyIndex>) -> Option<KeyIndex>,
    ) -> (isize, isize) {
        let alive = |entry: &KeyIndex| isize::from(is_alive(entry));
        let (added, revived) = match &mut self.node {
            Node::Leaf(entries) => match entries.search(key) {
                Ok(at) => {
                    let entry = entries.value_mut(at);
                    let before = alive(entry);
                    change(Some(&mut *entry));
                    (0, alive(entry) - before)
                }
                Err(at) => change(None).map_or((0, 0), |entry| {
                    let revived = alive(&entry);
                    entries.insert(at, key.into(), entry);
                    (1, revived)
                }),
            },
            Node::Branch(children) => {
                let found = children.search(key);
                let at = found.unwrap_or_else(|after| after.saturating_sub(1));
                let child = children.value_mut(at);
                let difference = child.update_below(key, main, change);
                if child.len() > SLOTS_MAX {
                    let upper = child.split();
                    children.insert(at + 1, upper.first_key(), upper);
                }
                if found == Err(0) && difference.0 > 0 {
                    let (_, first) = children.remove(0);
                    children.insert(0, key.into(), first);
                }
                difference
            }
        };
        let summary = &mut self.summary;
        summary.keys_count = summary.keys_count.wrapping_add_signed(added);
        if revived != 0 {
            summary.alive_count = summary.alive_count.wrapping_add_signed(revived);
            summary.stable_since = summary.stable_since.max(main);
        }
        (added, revived)
    }

    /// Returns whether the removed key was alive. May leave this node empty.
    fn remove_below(&mut self, key: &[u8]) -> Option<bool> {
        let was_alive = match &mut self.node {
            Node::Leaf(entries) => {
                let at = entries.search(key).ok()?;
                is_alive(&entries.remove(at).1)
            }
            Node::Branch(children) => {
                let at = child_of(children, key);
                let was_alive = children.value_mut(at).remove_below(key)?;
                merge_small(children, at);
                was_alive
            }
        };
        self.summary.keys_count -= 1;
        self.summary.alive_count -= usize::from(was_alive);
        Some(was_alive)
    }

    /// Moves the upper half out.
    fn split(&mut self) -> Self {
        let node = match &mut self.node {
            Node::Leaf(entries) => Node::Leaf(entries.split()),
            Node::Branch(children) => Node::Branch(children.split()),
        };
        let summary = Summary::default();
        let mut upper = Self { summary, node };
        upper.summarize(self.summary.stable_since);
        self.summarize(self.summary.stable_since);
        upper
    }

    /// Adds the keys of the next node of the same level.
    fn append(&mut self, upper: Self) {
        match (&mut self.node, upper.node) {
            (Node::Leaf(entries), Node::Leaf(more)) => entries.append(more),
            (Node::Branch(children), Node::Branch(more)) => children.append(more),
            _ => unreachable!("all leaves are at the same depth"),
        }
        self.summary.add(&upper.summary);
    }

    /// Computes the summary from the slots. Those of a leaf do not tell `stable_since`.
    fn summarize(&mut self, leaf_stable_since: i64) {
        self.summary = Summary::default();
        match &self.node {
            Node::Leaf(entries) => {
                let alive = entries.slots().iter().filter(|(_, entry)| is_alive(entry));
                self.summary = Summary {
                    keys_count: entries.slots().len(),
                    alive_count: alive.count(),
                    stable_since: leaf_stable_since,
                };
            }
            Node::Branch(children) => {
                for (_, child) in children.slots() {
                    self.summary.add(&child.summary);
                }
            }
        }
    }

    fn len(&self) -> usize {
        match &self.node {
            Node::Leaf(entries) => entries.slots().len(),
            Node::Branch(children) => children.slots().len(),
        }
    }

    /// The key under which a parent stores this node, which is not empty.
    fn first_key(&self) -> IndexKey {
        match &self.node {
            Node::Leaf(entries) => entries.slots()[0].0.clone(),
            Node::Branch(children) => children.slots()[0].0.clone(),
        }
    }
}

impl Summary {
    fn add(&mut self, other: &Self) {
        self.keys_count += other.keys_count;
        self.alive_count += other.alive_count;
        self.stable_since = self.stable_since.max(other.stable_since);
    }
}

/// After a removal from the child at `at`: drops it if it is empty, or merges it with a
/// neighbour if the two are small.
fn merge_small(children: &mut SortedKeys<KeyTree>, at: usize) {
    let len = |at: usize| children.slots().get(at).map(|(_, child)| child.len());
    if len(at) == Some(0) {
        children.remove(at);
        return;
    }
    let fits = |lower: &usize| {
        let pair = len(*lower).zip(len(lower + 1));
        pair.is_some_and(|(lower, upper)| lower + upper <= MERGED_SLOTS_MAX)
    };
    if let Some(lower) = (at.saturating_sub(1)..=at).find(fits) {
        let (_, upper) = children.remove(lower + 1);
        children.value_mut(lower).append(upper);
    }
}

fn is_alive(entry: &KeyIndex) -> bool {
    !entry.newest().is_tombstone()
}

/// The child that would hold `key`.
fn child_of(children: &SortedKeys<KeyTree>, key: &[u8]) -> usize {
    let found = children.search(key);
    found.unwrap_or_else(|after| after.saturating_sub(1))
}

fn child_at(children: &SortedKeys<KeyTree>, bound: Bound<&[u8]>) -> Option<usize> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => Some(child_of(children, key)),
        Bound::Unbounded => None,
    }
}

/// The first slot inside a lower bound.
fn start_in(entries: &SortedKeys<KeyIndex>, from: Bound<&[u8]>) -> usize {
    match from {
        Bound::Included(key) => entries.search(key).unwrap_or_else(|at| at),
        Bound::Excluded(key) => entries.search(key).map_or_else(|at| at, |at| at + 1),
        Bound::Unbounded => 0,
    }
}

/// The first slot outside an upper bound.
fn end_in(entries: &SortedKeys<KeyIndex>, to: Bound<&[u8]>) -> usize {
    match to {
        Bound::Included(key) => start_in(entries, Bound::Excluded(key)),
        Bound::Excluded(key) => start_in(entries, Bound::Included(key)),
        Bound::Unbounded => entries.slots().len(),
    }
}

/// A node is split when it has more: at 64 slots, whose heads fill four cache lines. Unit
/// tests use small nodes, so that their few keys make deep trees.
const SLOTS_MAX: usize = if cfg!(test) { 7 } else { 63 };
/// Neighbours are merged if the result is not about to be split again.
const MERGED_SLOTS_MAX: usize = SLOTS_MAX * 3 / 4;
