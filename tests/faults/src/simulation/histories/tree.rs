//! All writes of all histories, each below the one that preceded it.
//!
//! Every write puts a key of its own that is never deleted. So any copy of the data lists its whole
//! history, and its last write names its state.

use std::collections::BTreeMap;

/// A write, or the state after it; 0 is the empty state.
pub(crate) type WriteId = u64;

/// Numbers a set of volumes that belong together. A forced or cloned cluster gets a new number.
pub(crate) type ClusterNumber = usize;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Write {
    pub(crate) parent: WriteId,
    pub(crate) revision: i64,
    /// The cluster that applied it first, and the true time of that in milliseconds.
    pub(crate) cluster: ClusterNumber,
    pub(crate) time: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tree(BTreeMap<WriteId, Write>);

pub(crate) fn key_of(id: WriteId) -> String {
    format!("write/{id}")
}

pub(crate) fn id_of(key: &[u8]) -> Option<WriteId> {
    str::from_utf8(key.strip_prefix(b"write/")?)
        .ok()?
        .parse()
        .ok()
}

impl Tree {
    pub(crate) fn get(&self, id: WriteId) -> Write {
        self.0.get(&id).copied().unwrap_or_default()
    }

    /// Adds a write, unless another member has applied it before.
    pub(crate) fn add(&mut self, id: WriteId, write: Write) -> Result<WriteId, String> {
        self.0.entry(id).or_insert(write);
        self.follow(write.parent, (write.revision, id))
    }

    /// The state of a copy that has these writes at these revisions.
    pub(crate) fn state_of(&self, mut writes: Vec<(i64, WriteId)>) -> Result<WriteId, String> {
        writes.sort_unstable();
        writes
            .into_iter()
            .try_fold(0, |state, next| self.follow(state, next))
    }

    /// The ancestor of `state` at `revision`.
    pub(crate) fn at(&self, mut state: WriteId, revision: i64) -> WriteId {
        while let Some(write) = self.0.get(&state).filter(|it| it.revision > revision) {
            state = write.parent;
        }
        state
    }

    pub(crate) fn has(&self, state: WriteId, write: WriteId) -> bool {
        self.at(state, self.get(write).revision) == write
    }

    /// The later of two states; `None` if they have forked.
    pub(crate) fn later(&self, one: WriteId, other: WriteId) -> Option<WriteId> {
        let if_later = |state, earlier| self.has(state, earlier).then_some(state);
        if_later(one, other).or_else(|| if_later(other, one))
    }

    fn follow(&self, state: WriteId, (revision, id): (i64, WriteId)) -> Result<WriteId, String> {
        match self.get(id) {
            known if (known.parent, known.revision) == (state, revision) => Ok(id),
            known => Err(format!(
                "mixes histories: write {id} follows {state} at revision {revision}, and is {known:?}"
            )),
        }
    }
}
