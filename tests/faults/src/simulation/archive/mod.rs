//! The continuous backup of a simulated cluster, and its checks.
//!
//! Members upload to a `storage` that fails. The `truth` is read from their stores after every
//! entry, without feed or journal. `listing` checks the names while the run goes on. At its end,
//! `objects` replays everything that was ever stored, and `restores` runs the real reader.

mod listing;
mod objects;
mod restores;
mod run;
mod storage;
mod truth;

pub(super) use run::SimulatedArchive;
pub(super) use storage::FailingStorage;
pub(super) use truth::Checked;
