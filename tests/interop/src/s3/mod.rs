//! The archive on a real S3 server: its contract and an outage, and the recovery of a cluster.

mod case;
mod proxy;
pub mod recovery;
mod seaweed;
mod writes;

pub use case::run;
