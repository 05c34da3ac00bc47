//! archive list, verify, extract and take-over, and the archive as the source of other verbs.
//!
//! Every call of a storage blocks, so the work runs beside the runtime.

mod connected;
mod extract;
mod list;
mod past;
mod point;
mod restore;
mod source;
mod take_over;
mod verify;

pub(super) use past::{ArchivedPast, Pairs, State};
pub(super) use restore::restore;
pub(super) use source::{is_archive, refuse_flags};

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
