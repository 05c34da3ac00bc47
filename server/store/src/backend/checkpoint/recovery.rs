//! Reading a state directory at start, and after a snapshot was received.
//!
//! Key rows give the directory and the shapes of the blocks, pages give the small
//! tables; block contents are not read. What the meta row lists as graves is left
//! out. Every check that can be made without reading values is made here, so that
//! a damaged state is refused at start and not at some later read; the inventory
//! proves that no row was missed.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::inventory::{Inventory, Tally};
use super::page::PageMap;
use crate::backend::config::Config;
use crate::backend::engine::EngineTable;
use crate::backend::error::Error;
use crate::backend::format::block::{BlockEntry, KeyRow, Shape};
use crate::backend::format::meta::{self, Meta, MetaError};
use crate::backend::format::position::Applied;
use crate::backend::format::table::Table;
use crate::backend::format::version::StateVersion;
use crate::backend::view::cold::ColdStore;
use crate::backend::view::dead_marks;
use crate::backend::view::read_view::Tables;

/// Everything that is in memory of a state on disk.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) meta: Meta,
    /// In revision order.
    pub(super) blocks: Vec<(BlockEntry, Shape)>,
    pub(super) tables: Tables,
    /// What the dead marks among the tables name.
    pub(super) dead: Vec<Revision>,
    pub(super) pages: PageMap,
}

/// Reads the state that `cold` holds.
///
/// # Errors
///
/// The engine failed, or what it holds is not a complete state.
pub(crate) fn load(cold: &Arc<ColdStore>) -> Result<Loaded, Error> {
    let (meta, meta_bytes) = read_meta(cold)?;
    let blocks = load_blocks(cold, &meta)?;
    let mut tables = Tables::default();
    let mut pages = PageMap::default();
    cold.for_each_blob(EngineTable::Page, &mut |id, bytes| {
        pages
            .recover(id, &bytes, &mut tables)
            .map_err(|reason| cold.corrupt(EngineTable::Page, id, reason))
    })?;
    if meta.has_inventory {
        let mut found = Inventory {
            blocks: Tally::default(),
            pages: pages.tally(),
        };
        for (entry, _) in &blocks {
            found.blocks.add_block(entry);
        }
        found.check(cold, &meta_bytes)?;
    }
    if meta.has_block_file {
        cold.load_file(&blocks)?;
    }
    let mut dead = Vec::new();
    for (_, marks) in tables.table(Table::Dead).rows() {
        let revisions = dead_marks::decode(&marks)
            .map_err(|reason| cold.corrupt(EngineTable::Page, 0, reason))?;
        dead.extend(revisions);
    }
    Ok(Loaded {
        dead,
        meta,
        blocks,
        tables,
        pages,
    })
}

/// The meta row of a complete state, decoded and as stored.
///
/// # Errors
///
/// The engine failed, or the row is missing, damaged or of an unfinished state.
pub(super) fn read_meta(cold: &ColdStore) -> Result<(Meta, Bytes), Error> {
    let bytes = cold.engine()?.meta()?;
    let bytes = bytes.ok_or_else(|| corrupt_meta(cold, "there is none"))?;
    let meta = Meta::decode(&bytes).map_err(|error| match error {
        MetaError::Damaged(reason) => corrupt_meta(cold, reason),
        MetaError::Version(meta::VERSION_SEALED) => Error::Sealed {
            path: cold.path().clone(),
        },
        MetaError::Version(found) => Error::UnsupportedFormat {
            path: cold.path().clone(),
            found,
            supported: StateVersion::LATEST,
        },
    })?;
    if meta.is_partial {
        return Err(corrupt_meta(cold, "the state is an unfinished snapshot"));
    }
    Ok((meta, bytes))
}

/// Refuses a state from which the log cannot go on: the engine has fallen back to an
/// earlier commit, or `CURRENT` is lost.
///
/// # Errors
///
/// The log has purged entries that were not `applied`.
pub(super) fn check_meets_log(config: &Config, applied: Option<Applied>) -> Result<(), Error> {
    let (applied, purged) = (applied.map_or(0, |at| at.index), config.purged_index);
    if applied >= purged {
        return Ok(());
    }
    Err(Error::Corrupt {
        path: config.directory.clone(),
        table: "meta",
        key: "meta".to_owned(),
        reason: format!(
            "the last checkpoint is missing: the state ends at log index {applied}, and the \
             log begins behind {purged} (if the data volume is not the one with which this log has \
             last run, mount that one)"
        ),
    })
}

/// The error for a meta row that is not what was written.
pub(super) fn corrupt_meta(cold: &ColdStore, reason: &str) -> Error {
    Error::Corrupt {
        path: cold.path().clone(),
        table: "meta",
        key: "meta".to_owned(),
        reason: reason.to_owned(),
    }
}

fn load_blocks(cold: &Arc<ColdStore>, meta: &Meta) -> Result<Vec<(BlockEntry, Shape)>, Error> {
    let graves: BTreeSet<u64> = meta.graves.iter().map(|grave| grave.id).collect();
    let mut blocks = Vec::new();
    cold.for_each_blob(EngineTable::KeyRow, &mut |id, bytes| {
        if graves.contains(&id) {
            return Ok(());
        }
        let row = KeyRow::parse(id, bytes)
            .map_err(|reason| cold.corrupt(EngineTable::KeyRow, id, reason))?;
        if id >= meta.next_id || row.entry.last > meta.checkpointed {
            return Err(cold.corrupt(EngineTable::KeyRow, id, "newer than the meta row"));
        }
        blocks.push((row.entry, row.shape.shrunk(&row.entry)));
        Ok(())
    })?;
    blocks.sort_by_key(|(entry, _)| entry.first);
    for pair in blocks.windows(2) {
        if let [(before, _), (after, _)] = pair
            && before.last >= after.first
        {
            return Err(cold.corrupt(EngineTable::KeyRow, after.id, "overlaps another block"));
        }
    }
    Ok(blocks)
}
