//! What the server says about itself: log lines, the audit log, metrics, profiles, traces.

pub(crate) mod audit;
pub mod logs;
pub mod metrics;
pub(crate) mod profile;
pub(crate) mod traces;
