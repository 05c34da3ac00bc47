//! One member's view of its cluster's archive, for its metrics.

use std::time::Duration;

/// Every member knows the fields up to `is_in_gap`; the others count this process's own uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Figures {
    /// The newest revision that was archived; 0 before the first base.
    pub(crate) revision: i64,
    /// The age of the oldest change that is not archived; zero if there is none.
    pub(crate) lag: Duration,
    /// The gaps that this cluster's archive has had.
    pub(crate) gaps_count: u64,
    /// The cluster's timeline owns the archive.
    pub(crate) is_owner: bool,
    /// The time of the last successful check, in milliseconds since 1970; 0 before the first.
    pub(crate) checked_at: i64,
    /// Zero if there are no checks.
    pub(crate) check_interval: Duration,
    /// An unattended restore is known not to bring this cluster back.
    pub(crate) is_check_failing: bool,
    /// One cause of that: this member's key file lacks the leader's key.
    pub(crate) lacks_key: bool,
    /// No base has closed the last gap yet.
    pub(crate) is_in_gap: bool,
    /// Bases uploaded.
    pub(crate) bases_count: u64,
    /// Segments uploaded.
    pub(crate) segments_count: u64,
    /// The bytes of both.
    pub(crate) uploaded_bytes: u64,
    /// Failed attempts.
    pub(crate) failures_count: u64,
}
