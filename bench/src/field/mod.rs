//! Everyday loads over links and disks with realistic delays.
//!
//! `plan` lists the sites (a cluster's size and delays), their rows and the targets. `testbed`
//! starts a cluster behind `relay`s and with delayed syncs, and runs a row on it. `session`
//! alternates the systems, and `report` writes the page.

mod plan;
mod relay;
mod report;
mod session;
mod testbed;

pub use session::run;
