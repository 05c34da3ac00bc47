//! What tests send to a cluster, and the history of the writes that it acknowledged.

pub mod history;
pub mod http;
pub mod nested;
pub mod workload;
