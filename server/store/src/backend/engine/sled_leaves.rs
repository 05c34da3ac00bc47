//! Checks that sled's metadata and its slabs are of the same time.
//!
//! sled reuses the slots of its slabs. If a slot holds another leaf than the metadata says, sled
//! takes that for a race with a writer, and reads it again without end.
//!
//! Format as written by sled 1.0 alpha 124, little-endian. A frame of the metadata is a zstd stream
//! of entries: the ids of a leaf and of its tree, its place or 0 once it is freed, and its lowest
//! key. A slot is a zstd stream that begins with that key, and an optional one that ends the leaf.
//! Its last four bytes are a checksum of the others.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::sled_metadata;
use crate::backend::error::Error;

/// The sizes of slots above 64 KiB, in units of 32 KiB. None of our leaves needs a later one.
const LARGE_SLOTS: [u64; 11] = [3, 4, 5, 6, 8, 12, 16, 24, 32, 48, 64];
/// A place is the number of a slab, from 1, above so many bits for the slot.
const SLOT_BITS: u32 = 56;
/// One read has the bounds of a leaf, unless zstd has compressed its first block.
const HEAD_BYTES: usize = 4096;

/// A leaf as the metadata has it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Leaf {
    place: u64,
    low_key: Vec<u8>,
    /// The lowest key of the next leaf in its tree.
    next_key: Option<Vec<u8>>,
}

impl Leaf {
    fn slab(&self) -> usize {
        ((self.place >> SLOT_BITS) as usize).wrapping_sub(1)
    }

    /// The size of its slot, and where that begins in the slab.
    fn slot(&self) -> Option<(u64, u64)> {
        let size = slot_bytes(self.slab())?;
        Some((size, size.saturating_mul(self.place % (1 << SLOT_BITS))))
    }
}

/// Precedes a start, and reads the head of every leaf.
///
/// # Errors
///
/// The metadata is damaged, or a slab is of another time or cut short.
pub(super) fn check(directory: &Path) -> Result<(), Error> {
    let leaves = leaves(&directory.join("metadata")).unwrap_or_default();
    let short = short_slab(&directory.join("slabs"), &leaves);
    let Some(slab) = short.or_else(|| slab_of_misplaced(directory, leaves)) else {
        return Ok(());
    };
    // A missing or damaged log misplaces leaves too, and is the more exact reason.
    sled_metadata::check_logs(&directory.join("metadata"))?;
    Err(Error::Corrupt {
        path: directory.to_owned(),
        table: "slabs",
        key: slab.file_name().unwrap_or_default().display().to_string(),
        reason: "the folders `metadata` and `slabs` are of different times, or this slab \
                 has lost its end"
            .to_owned(),
    })
}

/// A slab that holds another leaf than the metadata says. What cannot be read is left to sled,
/// which reports that. The database may be open. Blocks.
pub(super) fn outdated_slab(directory: &Path) -> Option<PathBuf> {
    slab_of_misplaced(directory, leaves(&directory.join("metadata")).ok()?)
}

/// A slab that is missing, or ends before the last of its `leaves`.
fn short_slab(slabs: &Path, leaves: &[Leaf]) -> Option<PathBuf> {
    let mut by_slab = leaves.chunk_by(|one, next| one.slab() == next.slab());
    by_slab.find_map(|leaves| {
        let (size, offset) = leaves.last()?.slot()?;
        let path = slabs.join(size.to_string());
        let is_short = match path.metadata() {
            Ok(found) => found.len() < offset.saturating_add(size),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        is_short.then_some(path)
    })
}

fn slab_of_misplaced(directory: &Path, mut suspects: Vec<Leaf>) -> Option<PathBuf> {
    let (metadata, slabs) = (directory.join("metadata"), directory.join("slabs"));
    // A flush may move a leaf and reuse its slot after the metadata was read, or even move it back.
    for _ in 0..2 {
        let mut open = None;
        suspects.retain(|leaf| is_misplaced(&slabs, &mut open, leaf).unwrap_or(false));
        suspects.first()?;
        let current = leaves(&metadata).ok()?;
        suspects.retain(|leaf| current.binary_search(leaf).is_ok());
    }
    Some(slabs.join(suspects.first()?.slot()?.0.to_string()))
}

/// In the order of their places, so that each slab is read from its beginning to its end.
fn leaves(metadata: &Path) -> io::Result<Vec<Leaf>> {
    let mut by_id = HashMap::new();
    sled_metadata::for_each_frame(metadata, |frame| {
        let entries = zstd::decode_all(frame)?;
        let mut rest = &entries[..];
        while !rest.is_empty() {
            let (id, tree_id, place) = (number(&mut rest)?, number(&mut rest)?, number(&mut rest)?);
            by_id.insert(id, (tree_id, key(&mut rest)?, place));
        }
        Ok(())
    })?;
    let mut by_key = Vec::from_iter(by_id.into_values().filter(|(.., place)| *place != 0));
    by_key.sort_unstable();
    let (mut by_key, mut leaves) = (by_key.into_iter().peekable(), Vec::new());
    while let Some((tree_id, low_key, place)) = by_key.next() {
        let next = by_key.peek().filter(|next| next.0 == tree_id);
        leaves.push(Leaf {
            place,
            low_key,
            next_key: next.map(|(_, key, _)| key.clone()),
        });
    }
    leaves.sort_unstable();
    Ok(leaves)
}

/// The size of the slots in a slab, which is also the name of its file.
fn slot_bytes(slab: usize) -> Option<u64> {
    // Up to 64 KiB, each doubling has four steps.
    let small = (4..=14).flat_map(|shift| (4..8).map(move |quarters| quarters << shift));
    let mut sizes = small.take(41).chain(LARGE_SLOTS.map(|it| it << 15));
    sizes.nth(slab)
}

/// Whether the slot of `leaf` is intact, but holds another leaf or ends before the next one begins.
/// `open` is the last slab that was read, with the size of its slots.
fn is_misplaced(slabs: &Path, open: &mut Option<(u64, File)>, leaf: &Leaf) -> io::Result<bool> {
    let (size, offset) = leaf.slot().ok_or(io::ErrorKind::InvalidData)?;
    let (_, file) = match open.take().filter(|it| it.0 == size) {
        Some(same) => open.insert(same),
        None => open.insert((size, File::open(slabs.join(size.to_string()))?)),
    };
    file.seek(SeekFrom::Start(offset))?;
    let head = BufReader::with_capacity(HEAD_BYTES, (&*file).take(size));
    let mut head = zstd::Decoder::with_buffer(head)?;
    let (low_key, mut has_end) = (key(&mut head)?, [0]);
    head.read_exact(&mut has_end)?;
    let high_key = (has_end == [1]).then(|| key(&mut head)).transpose()?;
    let has_gap = high_key.is_some_and(|high| leaf.next_key.as_ref().is_none_or(|it| high < *it));
    if low_key == leaf.low_key && !has_gap {
        return Ok(false);
    }
    let mut slot = vec![0; size as usize];
    file.read_exact_at(&mut slot, offset)?;
    let parts = slot.split_last_chunk();
    Ok(parts.is_some_and(|(content, sum)| sled_metadata::has_checksum(content, *sum)))
}

fn number(from: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

fn key(from: &mut dyn Read) -> io::Result<Vec<u8>> {
    // Our keys are far shorter, so a larger length is damage.
    let length = u8::try_from(number(from)?).map_err(io::Error::other)?;
    let mut key = vec![0; length.into()];
    from.read_exact(&mut key)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::sled::SledOpener;
    use super::super::{Change, Engine, EngineTable, OpenEngine, RowKey};
    use super::*;

    fn copy(from: &Path, to: &Path) {
        fs::create_dir(to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }

    #[test]
    fn the_slabs_are_numbered_by_size() {
        let (root, cache_bytes_max) = (tempfile::tempdir().unwrap(), 1 << 20);
        let _engine = SledOpener { cache_bytes_max }.create(root.path()).unwrap();
        let files = fs::read_dir(root.path().join("slabs")).unwrap().flatten();
        let names = files.filter_map(|it| it.file_name().to_str()?.parse::<u64>().ok());
        let mut sizes = Vec::from_iter(names.filter(|it| *it <= 2 << 20));
        sizes.sort_unstable();
        assert_eq!(Vec::from_iter((0..).map_while(slot_bytes)), sizes);
    }

    #[test]
    fn an_older_copy_of_either_folder_is_refused_and_the_right_one_opens_again() {
        for name in ["metadata", "slabs"] {
            let root = tempfile::tempdir().unwrap();
            let [state, old, right] = ["state", "old", "right"].map(|it| root.path().join(it));
            let (folder, cache_bytes_max) = (state.join(name), 1 << 20);
            let opener = SledOpener { cache_bytes_max };
            drop(opener.create(&state).unwrap());
            for round in 0..6 {
                let engine = opener.open(&state).unwrap();
                let keys = (0..200).map(|id| RowKey { id, part: round });
                let rows = keys.map(|key| Change::Put(EngineTable::KeyRow, key, "v".into()));
                engine.write(rows.collect()).unwrap();
                engine.commit(b"meta").unwrap();
                drop(engine);
                if round == 1 {
                    copy(&folder, &old);
                }
            }
            fs::rename(&folder, &right).unwrap();
            fs::rename(&old, &folder).unwrap();
            // A copy may have left an empty file out.
            fs::remove_file(state.join("slabs/65536")).unwrap();
            let refusal = opener.open(&state).unwrap_err().to_string();
            assert!(refusal.contains("of different times"), "{name}: {refusal}");

            fs::remove_dir_all(&folder).unwrap();
            fs::rename(&right, &folder).unwrap();
            let (engine, last) = (opener.open(&state).unwrap(), RowKey { id: 199, part: 5 });
            assert_eq!(
                engine.read(EngineTable::KeyRow, last).unwrap().unwrap(),
                "v"
            );
        }
    }

    /// Replaces the values of the round before, whose slots later rounds reuse.
    fn replace_values(engine: &dyn Engine, round: u64) {
        let keys = |round| {
            (0..40).map(move |at| RowKey {
                id: round * 40 + at,
                part: 0,
            })
        };
        let put = |key| {
            let value = Vec::from_iter(rand::random_iter::<u8>().take(3000));
            Change::Put(EngineTable::Block, key, value.into())
        };
        let deletions = keys(round - 1).map(|key| Change::Delete(EngineTable::Block, key));
        engine
            .write(keys(round).map(put).chain(deletions).collect())
            .unwrap();
        engine.commit(b"meta").unwrap();
    }

    #[test]
    fn one_older_slab_of_values_is_found_in_an_open_database_and_refused_at_a_start() {
        let root = tempfile::tempdir().unwrap();
        let (state, old) = (root.path().join("state"), root.path().join("old"));
        let opener = SledOpener {
            cache_bytes_max: 1 << 20,
        };
        let engine = opener.create(&state).unwrap();
        for round in 1..=12 {
            replace_values(&*engine, round);
            engine.reclaim().unwrap();
            if round == 6 {
                copy(&state.join("slabs"), &old);
            }
        }
        assert_eq!(engine.stalling_file(), None);
        let files = fs::read_dir(&old).unwrap().map(|it| it.unwrap().path());
        let largest = files.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
        let slab = state.join("slabs").join(largest.file_name().unwrap());
        let right = fs::read(&slab).unwrap();
        fs::copy(largest, &slab).unwrap();
        assert_eq!(engine.stalling_file().unwrap(), slab);
        let refusal = opener.open(&state).unwrap_err().to_string();
        assert!(refusal.contains("of different times"), "{refusal}");
        // An older copy may also just lack the later slots.
        fs::write(&slab, &right[..right.len() / 8]).unwrap();
        let refusal = opener.open(&state).unwrap_err().to_string();
        assert!(refusal.contains("has lost its end"), "{refusal}");
        fs::write(slab, right).unwrap();
        assert_eq!(engine.stalling_file(), None);
    }

    #[test]
    fn flushes_beside_the_check_raise_no_suspicion() {
        let root = tempfile::tempdir().unwrap();
        let opener = SledOpener {
            cache_bytes_max: 1 << 20,
        };
        let engine = opener.create(root.path()).unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (1..=200).for_each(|it| replace_values(&*engine, it)));
            while !writer.is_finished() {
                assert_eq!(engine.stalling_file(), None);
            }
        });
    }
}
