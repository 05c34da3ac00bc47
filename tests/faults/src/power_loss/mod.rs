//! Loss of power, on what real members did to their files.
//!
//! A [`run`] takes a trace of members under load ([`quoin_tests::interpose`]). At moments of
//! the trace, `disk` makes images of what could be found on the disks if power had
//! been lost then: data that was not synced is there in part (`content`), names whose
//! directory was not synced may be missing (`names`). A `judge` opens each image
//! with the code that members open their data with; some are started for real. A [`Plant`]
//! shows that missing syncs are seen. `plaintext` checks what encrypted members wrote.
//!
//! Assumed of a disk: a page of 512 or 4096 bytes is written as a whole or not, and a
//! sync that returned is kept.

mod content;
mod disk;
mod judge;
mod load;
mod loss;
mod names;
mod plaintext;
mod plant;
mod round;
mod run;
mod truth;
mod violation;

pub use plant::{NO_FSYNC, Plant};
pub use round::{Outcome, Settings, run};
pub use violation::{Kind, Violation, Wrong};
