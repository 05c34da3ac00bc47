//! The state that a cluster was founded with: empty, or the contents of a backup.
//!
//! Raft assumes that equal logs give equal states. Founders restored from different backups
//! break that assumption while their ids and logs are equal, so the handshake compares
//! origins before any vote or entry crosses a connection.

/// Identifies the state that a member's log starts from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Equal on members that were founded with the same state. 0 means unknown, which is
    /// compatible with every origin; builds without this check send 0.
    pub fingerprint: u64,
    /// Names the source for the operator; completes "was made from ...".
    pub source: String,
}

impl Origin {
    /// Whether both fingerprints are known and differ.
    pub fn conflicts_with(&self, fingerprint: u64) -> bool {
        self.fingerprint != 0 && fingerprint != 0 && self.fingerprint != fingerprint
    }

    /// Source and fingerprint, short enough for a handshake frame.
    pub(crate) fn describe(&self) -> String {
        let source: String = self.source.chars().take(SOURCE_CHARS_MAX).collect();
        format!("{source} (origin {:016x})", self.fingerprint)
    }
}

/// At four bytes each, a refusal stays below the 4 KiB allowed during the handshake.
const SOURCE_CHARS_MAX: usize = 700;
