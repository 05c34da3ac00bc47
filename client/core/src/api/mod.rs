//! The services of the API, one file each.
//!
//! Every method is on [`crate::Client`]; these modules hold the requests that
//! need building and the streams that live longer than a call.

pub(crate) mod call;
pub(crate) mod range;
pub(crate) mod renewal;

pub mod auth;
pub mod cluster;
pub mod condition;
pub mod kv;
pub mod lease;
pub mod maintenance;
mod metrics;
pub mod moving;
pub mod quoin;
pub mod repair;
pub mod txn;
pub mod watch;

pub use range::prefix_end;
