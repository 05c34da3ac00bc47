//! One member's view of its cluster's archive, for its metrics.

use std::time::Duration;

/// Every member knows the fields up to `is_in_gap`; the others count this process's own uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The newest revision that was archived; 0 before the first base.
    pub revision: i64,
    /// The age of the oldest change that is not archived; zero if there is none.
    pub lag: Duration,
    /// The gaps that this cluster's archive has had.
    pub gaps_count: u64,
    /// The cluster's timeline owns the archive.
    pub is_owner: bool,
    /// The time of the last successful check, in milliseconds since 1970; 0 before the first.
    pub checked_at: i64,
    /// The size of the newest base, which a restore downloads; 0 if it is not known.
    pub base_bytes: u64,
    /// The time between two uploads.
    pub interval: Duration,
    /// Zero if there are no checks.
    pub check_interval: Duration,
    /// An unattended restore is known not to bring this cluster back.
    pub is_check_failing: bool,
    /// One cause of that: this member's key file lacks the leader's key.
    pub lacks_key: bool,
    /// Another: this member does not find the leader's uploads.
    pub is_out_of_reach: bool,
    /// Another: a peer would restore with other flags.
    pub has_other_flags: bool,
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
}
