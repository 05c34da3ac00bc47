//! Collects the parts of a move's step that is too large for one entry.

use bytes::Bytes;
use prost::Message;
use quoin_store::{backend::Table, mvcc::WriteTransaction};

use crate::moving::{MoveCommand, MoveStep, Part};
use crate::proposal::ApplyError;

/// Stages `part`. The last one removes all, and returns their step.
pub(super) fn add(tx: &mut WriteTransaction, part: &Part) -> Result<Option<MoveStep>, ApplyError> {
    let is_staged = |number| tx.row(Table::Meta, &Part::row_key(number)).is_some();
    if part.number > 0 && (!is_staged(part.number - 1) || is_staged(part.number)) {
        return Err(ApplyError::Superseded);
    }
    if part.number == 0 {
        take_all(tx);
    } else if part.bytes.is_empty() {
        let command = MoveCommand::decode(Bytes::from(take_all(tx).concat()));
        return match command.ok().and_then(|command| command.step) {
            step @ Some(MoveStep::Seed(_) | MoveStep::Changes(_)) => Ok(step),
            _ => Err(ApplyError::Unknown),
        };
    }
    if !part.bytes.is_empty() {
        tx.put_row(Table::Meta, &Part::row_key(part.number), &part.bytes);
    }
    Ok(None)
}

fn take_all(tx: &mut WriteTransaction) -> Vec<Bytes> {
    let take = |key: Vec<u8>| {
        let row = tx.row(Table::Meta, &key)?;
        tx.delete_row(Table::Meta, &key);
        Some(row)
    };
    (0..).map(Part::row_key).map_while(take).collect()
}
