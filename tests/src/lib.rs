//! The harness for tests on real processes and sockets; docs/testing.md shows its use.
//!
//! Each folder imports only from those before it: `system` (binaries, processes, ports,
//! deadlines), `network` (TLS, DNS, proxies that fail), [`interpose`] (disks and clocks that
//! fail), [`cluster`] (members that know each other), `clients` (loads and their histories),
//! [`conformance`] (calls recorded from etcd), [`upgrade`] (data of older builds), [`archive`] and
//! [`moving`]. The library reports through [`Error`] and never panics; the suites do that.

pub mod archive;
mod clients;
pub mod cluster;
pub mod conformance;
pub mod error;
pub mod interpose;
pub mod moving;
mod network;
mod system;
pub mod upgrade;

// A dependency only for the features that it turns on.
use quoin_features as _;

pub use clients::{history, http, nested, workload};
pub use error::{Error, Result};
pub use network::{certificates, dns, mutual_tls, noise, one_name, wires};
pub use system::{binaries, golden, ports, process, wait};
