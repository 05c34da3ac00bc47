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
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{EngineTable, sled_metadata};
use crate::backend::error::Error;

/// The sizes of slots above 64 KiB, in units of 32 KiB. None of our leaves needs a later one.
const LARGE_SLOTS: [u64; 11] = [3, 4, 5, 6, 8, 12, 16, 24, 32, 48, 64];
/// A place is the number of a slab, from 1, above so many bits for the slot.
const SLOT_BITS: u32 = 56;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Leaf {
    tree_id: u64,
    low_key: Vec<u8>,
    place: u64,
}

impl Leaf {
    fn begins_in_values(&self) -> bool {
        self.low_key.first() == Some(&(EngineTable::Block as u8))
    }
}

/// Reads the leaves that a start reads: all but those that hold only values. Every checkpoint
/// rewrites some of them. What cannot be read is left to sled, which reports that.
///
/// # Errors
///
/// A leaf is not where the metadata has it, or ends before the next one begins.
pub(super) fn check(directory: &Path) -> Result<(), Error> {
    let (metadata, slabs) = (directory.join("metadata"), directory.join("slabs"));
    let leaves = leaves(&metadata).unwrap_or_default();
    for (at, leaf) in leaves.iter().enumerate() {
        let next = leaves.get(at + 1).filter(|it| it.tree_id == leaf.tree_id);
        if leaf.begins_in_values() && next.is_some_and(Leaf::begins_in_values) {
            continue;
        }
        let Ok((low_key, high_key)) = bounds(&slabs, leaf.place) else {
            continue;
        };
        let has_gap = high_key.is_some_and(|high| next.is_none_or(|it| high < it.low_key));
        if low_key != leaf.low_key || has_gap {
            return Err(Error::Corrupt {
                path: directory.to_owned(),
                table: "metadata",
                key: format!("{:02x?}", leaf.low_key),
                reason: "the folders `metadata` and `slabs` are of different times".to_owned(),
            });
        }
    }
    Ok(())
}

/// In the order of their trees and keys.
fn leaves(metadata: &Path) -> io::Result<Vec<Leaf>> {
    let mut by_id = HashMap::new();
    sled_metadata::for_each_frame(metadata, |frame| {
        let entries = zstd::decode_all(frame)?;
        let mut rest = &entries[..];
        while !rest.is_empty() {
            let (id, tree_id, place) = (number(&mut rest)?, number(&mut rest)?, number(&mut rest)?);
            let low_key = key(&mut rest)?;
            let leaf = Leaf {
                tree_id,
                low_key,
                place,
            };
            by_id.insert(id, leaf);
        }
        Ok(())
    })?;
    let mut leaves = Vec::from_iter(by_id.into_values().filter(|it| it.place != 0));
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

/// The lowest key of the leaf at `place`, and that of its successor.
fn bounds(slabs: &Path, place: u64) -> io::Result<(Vec<u8>, Option<Vec<u8>>)> {
    let slab = ((place >> SLOT_BITS) as usize).wrapping_sub(1);
    let size = slot_bytes(slab).ok_or(io::ErrorKind::InvalidData)?;
    let (file, mut slot) = (
        File::open(slabs.join(size.to_string()))?,
        vec![0; size as usize],
    );
    file.read_exact_at(&mut slot, size.saturating_mul(place % (1 << SLOT_BITS)))?;
    let (content, checksum) = slot
        .split_last_chunk()
        .expect("a slot has 64 bytes or more");
    if crc32fast::hash(content) ^ 0xAF != u32::from_le_bytes(*checksum) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut leaf = zstd::Decoder::with_buffer(content)?;
    let (low_key, mut has_end) = (key(&mut leaf)?, [0]);
    leaf.read_exact(&mut has_end)?;
    let high_key = (has_end == [1]).then(|| key(&mut leaf));
    Ok((low_key, high_key.transpose()?))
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
    use super::super::{Change, OpenEngine, RowKey};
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
}
