//! Copies an archive file by file, in the orders and with the rules of the common tools.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quoin_tests::cluster::files_under;
use rand::{RngExt, seq::SliceRandom};

use crate::world::World;

#[derive(Clone, Copy, Debug)]
enum Order {
    Name,
    NameReversed,
    Age,
    RecordsFirst,
    RecordsLast,
    RandomFolders,
    ProductionLast,
    RandomFiles,
}

/// What happens to a file that is there already.
#[derive(Clone, Copy, Debug)]
enum Overwrite {
    Never,
    IfOlder,
    Always,
}

pub(crate) struct Copier {
    /// Relative to `whole` and `archive`.
    left: Vec<PathBuf>,
    overwrite: Overwrite,
}

impl Copier {
    /// Replaces the archive by an empty one, or by the mirror.
    pub(crate) fn new(world: &mut World) -> Self {
        use Order::*;
        let (whole, archive) = (world.path("whole"), world.path("archive"));
        let _ = fs::remove_dir_all(&archive);
        fs::create_dir(&archive).unwrap();
        if world.random.random_ratio(2, 5) {
            world.tell("the mirror is back");
            copy_all(&world.path("mirror"), &archive);
        }
        let order = match world.random.random() {
            true => world.pick(&[Name, RandomFolders, ProductionLast, ProductionLast]),
            false => world.pick(&[
                Name,
                NameReversed,
                Age,
                RecordsFirst,
                RecordsLast,
                RandomFiles,
            ]),
        };
        let overwrite = world.pick(&[Overwrite::Never, Overwrite::IfOlder, Overwrite::Always]);
        world.tell(format!("the copy goes by {order:?}, {overwrite:?}"));
        let mut left = names(&whole);
        let is_record = |it: &PathBuf| it.extension().is_some_and(|it| it == "json");
        match order {
            Name => {}
            NameReversed => left.reverse(),
            Age => left.sort_by_key(|it| modified(&whole.join(it))),
            RecordsFirst => left.sort_by_key(|it| !is_record(it)),
            RecordsLast => left.sort_by_key(is_record),
            RandomFolders | ProductionLast => {
                let mut folders = Vec::from_iter(left.chunk_by(|a, b| is_same_folder(a, b)));
                folders.shuffle(&mut world.random);
                left = folders.concat();
                if matches!(order, ProductionLast) {
                    // The records at the top name production too.
                    left.sort_by_key(|it| {
                        it.starts_with(&world.timeline) || it.iter().count() == 1
                    });
                }
            }
            RandomFiles => left.shuffle(&mut world.random),
        }
        Self { left, overwrite }
    }

    /// Two parts in three end with a timeline's folder.
    pub(crate) fn copy_some(&mut self, world: &mut World) {
        let (share, is_whole) = (
            world.random.random::<f64>(),
            world.random.random_ratio(2, 3),
        );
        // Once most of it is there, a start seldom goes wrong.
        let mut count = (share * 0.7 * self.left.len() as f64) as usize;
        while is_whole
            && let [last, next, ..] = &self.left[count.saturating_sub(1)..]
            && is_same_folder(last, next)
        {
            count += 1;
        }
        self.copy(world, count);
    }

    pub(crate) fn finish(mut self, world: &mut World) {
        self.copy(world, self.left.len());
    }

    fn copy(&mut self, world: &mut World, count: usize) {
        let (whole, archive) = (world.path("whole"), world.path("archive"));
        let last = self.left[..count].last().cloned().unwrap_or_default();
        for name in self.left.drain(..count) {
            let (from, to) = (whole.join(&name), archive.join(&name));
            let is_copied = match self.overwrite {
                Overwrite::Never => !to.exists(),
                Overwrite::IfOlder => modified(&to) < modified(&from),
                Overwrite::Always => true,
            };
            if is_copied {
                copy_file(&from, &to);
            }
        }
        let (last, left) = (last.display(), self.left.len());
        world.tell(format!("{count} files up to {last}; {left} are left"));
    }
}

pub(crate) fn copy_all(from: &Path, to: &Path) {
    for name in names(from) {
        copy_file(&from.join(&name), &to.join(&name));
    }
}

/// Without the temporary files of a member that runs or was killed.
pub(crate) fn names(folder: &Path) -> Vec<PathBuf> {
    let files = files_under(folder).into_iter();
    let mut names = Vec::from_iter(files.map(|it| it.strip_prefix(folder).unwrap().to_owned()));
    names.retain(|it| !it.file_name().unwrap().as_encoded_bytes().starts_with(b"."));
    names.sort();
    names
}

fn is_same_folder(one: &Path, other: &Path) -> bool {
    one.iter().next() == other.iter().next()
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|it| it.modified()).ok()
}

/// Like rsync, this shows no half of a file, and keeps its time.
fn copy_file(from: &Path, to: &Path) {
    let partial = to.with_file_name(".partial");
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    fs::copy(from, &partial).unwrap();
    let file = File::options().write(true).open(&partial).unwrap();
    file.set_modified(modified(from).unwrap()).unwrap();
    fs::rename(partial, to).unwrap();
}
