//! What the server says about itself: log lines, the audit log, metrics, profiles, traces.

pub mod audit;
pub mod logs;
pub mod metrics;
pub mod profile;
pub mod traces;
