//! The replicated phase of a live move or a standby, and the commands that change it.
//!
//! Apply refuses clients' writes in every phase but `None` and `Open`, so the log alone decides
//! which side of a move takes them. Bytes: docs/formats/move.md.

mod command;
mod handle;
mod mark;
mod part;
mod record;

pub use command::{Announcement, Batch, Deletion, MoveCommand, MoveStep, Opening, Rows, Seeding};
pub use command::{PROMOTION_BUMP, PROMOTION_BUMP_MAX};
pub use handle::Moving;
pub use mark::{MoveMark, SourceId};
pub use part::Part;
pub use record::{Recorder, StandbyRecord, Unrecorded};
