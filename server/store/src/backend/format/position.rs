//! The position of a state in the Raft log.

use bytes::Bytes;

use super::digest::Digest;

/// A Raft log position that was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Applied {
    /// Log index.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
}

/// How far a version of the state goes: at start, or after a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovered {
    /// Last Raft entry in it; `None` when nothing was ever applied.
    pub applied: Option<Applied>,
    /// Raft membership as of `applied`, opaque.
    pub membership: Option<Bytes>,
    /// Main revision of the store.
    pub revision: i64,
    /// Digest of everything applied.
    pub digest: Digest,
}

impl Recovered {
    /// Whether a state can stand there and go on: there is a next revision, index and
    /// term of each, always.
    pub(crate) fn is_possible(&self) -> bool {
        let applied = self.applied.unwrap_or(Applied { index: 0, term: 0 });
        let counts_on = |number: u64| number <= u64::MAX >> 1;
        (0..=i64::MAX >> 1).contains(&self.revision)
            && counts_on(applied.index)
            && counts_on(applied.term)
    }
}
