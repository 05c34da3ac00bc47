//! Which names there are on a disk: durable ones, and what came after them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use quoin_tests::interpose::trace::Inode;

use super::loss::{Loss, Order, What};
use crate::simulation::random::Random;

/// Names and what they stand for.
pub(super) type Tree = BTreeMap<PathBuf, Inode>;

/// All names below a root.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    /// As the member sees them.
    pub(super) current: Tree,
    /// With one order for all.
    journal: Journal,
    /// With an order for each directory.
    by_directory: Journal,
    /// Changes so far.
    count: u64,
}

#[derive(Clone, Debug, Default)]
struct Journal {
    durable: Tree,
    pending: Vec<NameChange>,
}

/// Names of one directory that change together.
#[derive(Clone, Debug)]
struct NameChange {
    number: u64,
    directory: PathBuf,
    sets: Vec<(PathBuf, Option<Inode>)>,
}

impl Names {
    /// Changes names of one directory in one step.
    pub(super) fn change(&mut self, directory: &Path, sets: Vec<(PathBuf, Option<Inode>)>) {
        let change = NameChange {
            number: self.count,
            directory: directory.to_owned(),
            sets,
        };
        self.count += 1;
        change.carry_out(&mut self.current);
        self.journal.pending.push(change.clone());
        self.by_directory.pending.push(change);
    }

    /// How many changes there were so far.
    pub(super) fn mark(&self) -> u64 {
        self.count
    }

    /// A sync of a directory that began at `mark` has returned.
    pub(super) fn synced(&mut self, directory: &Path, mark: u64) {
        let is_covered =
            |change: &NameChange| change.directory == directory && change.number < mark;
        if let Some(last) = self.journal.pending.iter().rposition(is_covered) {
            let covered = self.journal.pending.drain(..=last);
            covered.for_each(|change| change.carry_out(&mut self.journal.durable));
        }
        let pending = std::mem::take(&mut self.by_directory.pending);
        let (covered, rest): (Vec<_>, Vec<_>) = pending.into_iter().partition(is_covered);
        self.by_directory.pending = rest;
        covered
            .iter()
            .for_each(|change| change.carry_out(&mut self.by_directory.durable));
    }

    /// The names after power was lost. Some may be below directories that are gone.
    pub(super) fn after(&self, loss: &Loss, random: &mut Random) -> Tree {
        let journal = match loss.order {
            Order::Journal => &self.journal,
            Order::ByDirectory => &self.by_directory,
        };
        let scope = |change: &NameChange| match loss.order {
            Order::Journal => PathBuf::new(),
            Order::ByDirectory => change.directory.clone(),
        };
        // How many changes survive, of each directory or of all.
        let mut kept: BTreeMap<PathBuf, u64> = BTreeMap::new();
        for change in &journal.pending {
            *kept.entry(scope(change)).or_default() += 1;
        }
        for count in kept.values_mut() {
            *count = match loss.names {
                What::Drop => 0,
                What::Keep => *count,
                What::Mix => random.below(*count + 1),
            };
        }
        let mut tree = journal.durable.clone();
        for change in &journal.pending {
            if let Some(left) = kept.get_mut(&scope(change)).filter(|left| **left > 0) {
                *left -= 1;
                change.carry_out(&mut tree);
            }
        }
        tree
    }
}

impl NameChange {
    fn carry_out(&self, tree: &mut Tree) {
        for (path, inode) in &self.sets {
            match inode {
                Some(inode) => tree.insert(path.clone(), *inode),
                None => tree.remove(path),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_durable_with_its_directory_and_what_came_before_it() {
        let mut names = Names::default();
        let set = |path: &str, inode| vec![(PathBuf::from(path), Some(inode))];
        names.change(Path::new(""), set("a", 1));
        names.change(Path::new("a"), set("a/x", 2));
        let mark = names.mark();
        names.change(Path::new("a"), set("a/y", 3));
        names.synced(Path::new("a"), mark);
        let mut random = Random::new(1);
        let mut after = |order| {
            let loss = Loss {
                names: What::Drop,
                order,
                ..Loss::choose(&mut random)
            };
            let tree = names.after(&loss, &mut random);
            tree.values().copied().collect::<Vec<_>>()
        };
        assert_eq!(after(Order::Journal), [1, 2]);
        assert_eq!(after(Order::ByDirectory), [2]);
        assert_eq!(names.current.len(), 3);
    }
}
