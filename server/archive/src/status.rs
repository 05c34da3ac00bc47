//! One member's view of its cluster's archive, for metrics and the console.

use std::time::Duration;

/// Every member knows the fields up to `is_in_gap`; the others count this process's own uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// `--archive`.
    pub url: String,
    /// The id of the timeline; empty until a leader has begun one.
    pub timeline: String,
    /// The newest revision that a restore can reach; 0 before the first base.
    pub revision: i64,
    /// The age of the oldest change that is not archived; zero if there is none.
    pub lag: Duration,
    /// The gaps that this cluster's archive has had.
    pub gaps_count: u64,
    /// No base has closed the last gap yet.
    pub is_in_gap: bool,
    /// Bases uploaded.
    pub bases_count: u64,
    /// Segments uploaded.
    pub segments_count: u64,
    /// The bytes of both.
    pub uploaded_bytes: u64,
    /// Failed attempts.
    pub failures_count: u64,
    /// The error of the last round, if that failed and this member still leads.
    pub failure: Option<String>,
}
