//! The trait through which the server says which history a member has, and whose flags.

use bytes::Bytes;

/// Knows what the log cannot tell. Called on the raft thread, so no call may wait for a disk.
pub trait Witness: std::fmt::Debug + Send + Sync + 'static {
    /// Names the applied state for [`Self::is_forked`] of a peer, in at most 255 bytes.
    fn point(&self) -> Bytes;

    /// Whether the applied state proves that a peer's [`Self::point`] is of another history.
    fn is_forked(&self, point: &[u8]) -> bool;

    /// Whether the applied state shows that `member` has followed a leader, or has been one.
    fn has_run(&self, member: u64) -> bool;

    /// Whether a start on an empty directory could give this member the same id again.
    fn has_derived_id(&self) -> bool;

    /// Whether this process advertises one of `peer_urls`.
    fn advertises(&self, peer_urls: &[String]) -> bool;

    /// Whether this process has the settings of the member that is listed with `peer_urls`. It
    /// decides only while nothing answers at those URLs.
    fn is_configured_as(&self, peer_urls: &[String]) -> bool;
}
