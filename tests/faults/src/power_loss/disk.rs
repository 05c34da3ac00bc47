//! The disk of one member as its trace tells it, and images of it after power loss.

use std::{
    collections::{BTreeMap, HashMap},
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use quoin_tests::interpose::trace::{Event, Inode};

use super::{
    content::{Change, Content},
    loss::Loss,
    names::{Names, Tree},
};
use crate::{Error, Result, simulation::random::Random};

/// A disk. Follows the trace record by record.
#[derive(Debug, Default)]
pub(super) struct Disk {
    names: Names,
    contents: HashMap<Inode, Content>,
    directories: HashMap<Inode, PathBuf>,
    /// Syncs under way, by number.
    syncs: HashMap<u64, Mark>,
    /// Part of a path whose syncs count for nothing; empty: none.
    forgotten: String,
}

/// What a sync covers.
#[derive(Clone, Copy, Debug)]
struct Mark {
    content: u64,
    names: u64,
}

/// What is found on a disk after power loss.
#[derive(Debug)]
pub(super) struct Image(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Disk {
    /// An empty disk that forgets to sync paths with `forgotten` in them.
    pub(super) fn new(forgotten: &str) -> Self {
        Self {
            forgotten: forgotten.to_owned(),
            ..Self::default()
        }
    }

    /// Goes on by one record.
    ///
    /// # Errors
    /// It does not fit to the ones before: the trace has a hole.
    pub(super) fn apply(&mut self, event: &Event) -> Result<()> {
        match event {
            Event::Start { .. } => self.syncs.clear(),
            Event::Create { inode, path } => {
                self.contents.insert(*inode, Content::default());
                self.set(path, Some(*inode));
            }
            Event::MakeDirectory { inode, path } => {
                self.directories.insert(*inode, path.clone());
                self.set(path, Some(*inode));
            }
            Event::Write {
                inode,
                offset,
                data,
            } => self.change(*inode, Change::Write(position(*offset), data.clone()))?,
            Event::Truncate { inode, length } => {
                self.change(*inode, Change::Truncate(position(*length)))?;
            }
            Event::Rename { from, to } => {
                let inode = self.names.current.get(from).copied();
                let inode = inode.ok_or_else(|| unknown(from))?;
                if from.parent() != to.parent() {
                    return Err(Error::malformed(from, "renamed to another directory"));
                }
                let sets = vec![(to.clone(), Some(inode)), (from.clone(), None)];
                let directory = from.parent().unwrap_or(Path::new(""));
                self.names.change(directory, sets);
            }
            Event::Unlink { path } | Event::RemoveDirectory { path } => {
                if !self.names.current.contains_key(path) {
                    return Err(unknown(path));
                }
                self.set(path, None);
            }
            Event::SyncBegin { inode, number } => {
                let content = self.contents.get(inode).map_or(0, Content::mark);
                let names = self.names.mark();
                self.syncs.insert(*number, Mark { content, names });
            }
            Event::SyncEnd { inode, number } => self.synced(*inode, *number),
            Event::Mark { .. } => {}
        }
        Ok(())
    }

    /// What is found after power was lost here and now.
    pub(super) fn after(&self, loss: &Loss, random: &mut Random) -> Image {
        let tree = self.names.after(loss, random);
        let image = tree.iter().filter(|(path, _)| {
            let mut above = path.ancestors().skip(1);
            above.all(|path| path.as_os_str().is_empty() || tree.contains_key(path))
        });
        let content = |inode| Some(self.contents.get(inode)?.after(loss, random));
        let mut content = content;
        let files = image.map(|(path, inode)| (path.clone(), content(inode)));
        Image(files.collect())
    }

    /// What differs between this disk and the one that the member really had.
    pub(super) fn differences(&self, root: &Path) -> Vec<String> {
        let mut found = Tree::new();
        let mut differences = Vec::new();
        let mut folders = vec![root.to_owned()];
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).into_iter().flatten().flatten() {
                let path = path.path();
                let name = path.strip_prefix(root).unwrap_or(&path).to_owned();
                let known = self.names.current.get(&name);
                let content = known.and_then(|inode| self.contents.get(inode));
                if path.is_dir() {
                    folders.push(path.clone());
                } else if content.map(Content::whole) != fs::read(&path).ok() {
                    differences.push(format!("{} has other content", name.display()));
                }
                found.insert(name, 0);
            }
        }
        let names = self.names.current.keys();
        let gone = names.filter(|name| !found.contains_key(*name));
        differences.extend(gone.map(|name| format!("{} is not there", name.display())));
        differences
    }

    fn set(&mut self, path: &Path, inode: Option<Inode>) {
        let directory = path.parent().unwrap_or(Path::new(""));
        self.names.change(directory, vec![(path.to_owned(), inode)]);
    }

    fn change(&mut self, inode: Inode, change: Change) -> Result<()> {
        let content = self.contents.get_mut(&inode);
        let content = content.ok_or_else(|| {
            Error::malformed(
                "trace",
                format!("a file is written that was not made: {inode}"),
            )
        })?;
        content.change(change);
        Ok(())
    }

    fn synced(&mut self, inode: Inode, number: u64) {
        let Some(mark) = self.syncs.remove(&number) else {
            return;
        };
        if self.is_forgotten(inode) {
            return;
        }
        match self.contents.get_mut(&inode) {
            Some(content) => content.synced(mark.content),
            None => {
                // The root itself was there before the trace.
                let path = self.directories.get(&inode).cloned().unwrap_or_default();
                self.names.synced(&path, mark.names);
            }
        }
    }

    fn is_forgotten(&self, inode: Inode) -> bool {
        if self.forgotten.is_empty() {
            return false;
        }
        let mut names = self.names.current.iter();
        let name = names.find(|(_, named)| **named == inode);
        name.is_some_and(|(path, _)| path.to_string_lossy().contains(&self.forgotten))
    }
}

impl Image {
    /// Writes it into a directory, which is emptied first.
    ///
    /// # Errors
    /// A file operation fails.
    pub(super) fn write(&self, directory: &Path) -> Result<()> {
        if directory.exists() {
            fs::remove_dir_all(directory).map_err(Error::io("empty an image"))?;
        }
        fs::create_dir_all(directory).map_err(Error::io("make an image"))?;
        for (path, content) in &self.0 {
            let path = directory.join(path);
            match content {
                None => fs::create_dir(&path).map_err(Error::io("make a directory"))?,
                Some(content) => {
                    write_sparse(&path, content).map_err(Error::io("write an image"))?;
                }
            }
        }
        Ok(())
    }
}

/// Writes what is not zero.
fn write_sparse(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let file = File::create(path)?;
    file.set_len(content.len() as u64)?;
    for (page, offset) in content.chunks(PAGE_BYTES).zip((0..).step_by(PAGE_BYTES)) {
        if page.iter().any(|byte| *byte != 0) {
            file.write_all_at(page, offset)?;
        }
    }
    Ok(())
}

fn unknown(path: &Path) -> Error {
    Error::malformed(path, "is changed, but was not made")
}

fn position(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

const PAGE_BYTES: usize = 4096;
