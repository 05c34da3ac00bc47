//! archive list, verify, extract and take-over, and the restore of an archive.
//!
//! Every call of a storage blocks, so the work runs beside the runtime.

mod claim;
mod extract;
mod late_objects;
mod list;
mod restore;
mod take_over;
mod verify;

pub(super) use restore::restore;

use crate::failure::Failure;
use crate::flags::Flags;

/// `archive` with the verb below it.
pub(super) async fn run(verb: &str, flags: Flags<'_>) -> Result<(), Failure> {
    match verb {
        "list" => list::run(flags).await,
        "verify" => verify::run(flags).await,
        "take-over" => take_over::run(flags).await,
        _ => extract::run(flags).await,
    }
}
