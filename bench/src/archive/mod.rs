//! The `archive` command: the cost of the continuous backup, and the speed of a restore.
//!
//! `cpu`, `latency`, `extract` and `idle` each start their own clusters on the `testbed` and
//! return rows of the page. `session` runs the chosen ones.

mod cpu;
mod extract;
mod idle;
mod latency;
mod session;
mod testbed;

pub use session::run;
