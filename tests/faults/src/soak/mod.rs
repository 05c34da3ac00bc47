//! Faults on clusters of real processes, and a verdict on what clients saw.
//!
//! [`round`] runs one cluster through a seeded plan of faults ([`fault`]), carried
//! out by the [`nemesis`] as far as there are [`means`], while clients ([`client`],
//! [`watcher`]) record what they are told ([`recorder`]); [`workloads`] are what clients
//! do. [`verdict`] has [`crate::checker`] judge it, and [`report`] writes it down.
//! Nothing of that knows which server it runs: etcd takes the same flags, and
//! [`outside`] is anybody's cluster. [`crate::failpoints`] is about places in the code of
//! Quoin alone.

pub mod addresses;
pub mod admin;
pub mod by_fault;
pub mod client;
pub mod delays;
pub mod fault;
pub mod late;
pub mod live;
pub mod means;
pub mod nemesis;
pub mod outside;
mod plaintext;
pub mod plan;
pub mod recorder;
pub mod report;
pub mod round;
mod standby;
pub mod told;
pub mod verdict;
pub mod watcher;
pub mod wire;
pub mod workloads;
