//! Derives epochs from the terms of entries, and applies the finalization that turns them on.
//!
//! An epoch needs no command of its own. Its nonce comes from the id of the term's first batch,
//! whose number each process draws at random.

use quoin_store::backend::{LEVEL_ROW, Table, level_of};
use quoin_store::mvcc::{
    WriteTransaction,
    lineage::{self, EpochId},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{State, applier::EntryContext};
use crate::proposal::{Envelope, Outcome, Reply, frame::BatchId};

/// Records that an entry of `term` follows the state; `batch` is its id if it has commands.
/// Changes nothing before the finalization, or once that term has its epoch.
pub(super) fn enter(tx: &mut WriteTransaction, term: u64, batch: Option<BatchId>) {
    let before = tx.lineage();
    if level(tx) == 0 || before.last().is_some_and(|last| last.id.term >= term) {
        return;
    }
    let mut lineage = before.clone();
    lineage.end(tx.position_before());
    if let Some(nonce) = batch.map(nonce) {
        lineage.begin(EpochId { term, nonce });
    }
    if lineage != before {
        tx.set_lineage(&lineage);
    }
}

/// Records that this entry is the first to set the cluster version, which one entry of each
/// history does.
pub(super) fn found(context: &mut EntryContext<'_>) {
    lineage::set_founding(context.tx, context.index, nonce(context.batch));
}

fn nonce(BatchId { origin, number }: BatchId) -> u64 {
    xxh3_64([origin, number].map(u64::to_le_bytes).as_flattened())
}

/// Raises the level of the formats to that of `command`.
pub(super) fn finalize(state: &State, context: &mut EntryContext<'_>, command: &Envelope) -> Reply {
    if !command.is_internal {
        state.auth.state().check_root(command.caller())?;
    }
    if command.level > level(context.tx) {
        let row = command.level.to_be_bytes();
        context.tx.put_row(Table::Meta, LEVEL_ROW, &row);
        enter(context.tx, context.term, Some(context.batch));
    }
    Ok(Outcome::Done)
}

fn level(tx: &WriteTransaction) -> u32 {
    level_of(tx.row(Table::Meta, LEVEL_ROW).as_deref())
}
