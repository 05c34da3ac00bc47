//! The harness behind the suites of this package.
//!
//! Everything runs on real processes over real sockets: [`process`] owns one
//! child, [`cluster`] starts several members that know each other, [`wait`]
//! turns conditions into deadlines, [`history`] records what clients were
//! promised, [`checker`] judges what they saw, [`faults`] breaks clusters while they
//! look, [`conformance`] replays recorded calls, [`interpose`] makes disks and clocks fail
//! and records what goes to disk, [`power_loss`] looks at what that leaves, [`fuzz`] makes up
//! bytes for whatever reads some. [`simulation`] alone runs members without processes or real
//! time; [`record`] keeps what long runs came to. The library reports through [`Error`] and
//! never panics; the suites do that.

pub mod binaries;
pub mod certificates;
pub mod cluster;
pub mod conformance;
pub mod dns;
pub mod error;
pub mod golden;
pub mod history;
pub mod http;
pub mod interpose;
mod key_file;
pub mod members;
pub mod mutual_tls;
pub mod nested;
pub mod noise;
mod options;
pub mod ports;
pub mod process;
mod readiness;
pub mod upgrade;
pub mod wait;
pub mod wires;
pub mod workload;

pub use error::{Error, Result};
