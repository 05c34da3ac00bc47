//! Heavy clients beside a light one: what they cost a cluster in memory, elections and waits.
//!
//! [`scenario`] lists the loads and their bounds, `loads` holds their clients. [`trial`] runs
//! one system through one load on a fresh `testbed`, while `monitor` samples memory and `light`
//! probes latency, each on a thread of its own. `cgroup` and `slow_disk` confine members.
//! [`outcome`] judges the result, `report` prints it, and `session` runs the whole command.

pub mod outcome;
pub mod scenario;
pub mod trial;

mod cgroup;
mod light;
mod loads;
mod monitor;
mod report;
mod session;
mod slow_disk;
mod testbed;

pub use session::run;
