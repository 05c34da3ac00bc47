//! The loss of a whole cluster under load, and its return from the archive alone.
//!
//! The cluster suite runs it on a directory, and an `interop` case on an S3 server.

mod disaster;
mod load;

pub use disaster::Disaster;
