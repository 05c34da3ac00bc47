//! The fault tools: the library behind the program `faults` and the second tier of tests.
//!
//! [`checker`] checks the histories of clients. [`failpoints`] kills, fails and delays real
//! members at named places, [`soak`] runs them through plans of faults, and [`power_loss`] opens
//! what their disks could hold. [`simulation`] runs members without processes or real time, and
//! [`fuzz`] generates input for parsers. [`planted`] tests the checkers with deliberate bugs, and
//! [`record`] keeps the results of long runs. [`moving`] injects faults into a live move.
//! The reference is docs/fault-tools.md.

mod archive;
pub mod checker;
pub mod failpoints;
pub mod fuzz;
mod logs;
pub mod moving;
pub mod planted;
pub mod power_loss;
pub mod record;
pub mod simulation;
pub mod soak;

use quoin_tests::{Error, Result};

/// Where rounds and images that are worth a look are kept, unless a command is told otherwise.
/// No profile of cargo may have this name: cleaning its build would take them along.
pub const KEPT_FOLDER: &str = "target/faults-kept";
