//! Remembers the peers that have another history, and weighs their side against this member's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::protocol::types::LogId;

/// Bounds each table, because a dialling peer chooses its own id.
const PEERS_MAX: usize = 1024;
/// A refused peer dials again several times a second.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A fork with a peer outside the membership is reported for this long after its last proof.
pub(crate) const PROOF_LIFETIME: Duration = Duration::from_secs(15);

/// Written on the raft thread, read from any thread.
#[derive(Debug, Default)]
pub(crate) struct Forks {
    /// The voters that each peer named in its last introduction.
    voters: Mutex<BTreeMap<u64, BTreeSet<u64>>>,
    /// The committed entry of each peer that a read on this side has missed.
    missed: Mutex<BTreeMap<u64, LogId>>,
    proven_at: Mutex<BTreeMap<u64, Instant>>,
    logged_at: Mutex<Option<Instant>>,
}

fn insert<T>(table: &Mutex<BTreeMap<u64, T>>, peer: u64, value: T) {
    let mut table = table.lock();
    if table.len() >= PEERS_MAX {
        table.pop_first();
    }
    table.insert(peer, value);
}

impl Forks {
    pub(super) fn note_voters(&self, peer: u64, voters: BTreeSet<u64>) {
        insert(&self.voters, peer, voters);
    }

    pub(super) fn voters_of(&self, peer: u64) -> Option<BTreeSet<u64>> {
        self.voters.lock().get(&peer).cloned()
    }

    pub(super) fn note_missed(&self, peer: u64, id: LogId) {
        insert(&self.missed, peer, id);
    }

    pub(super) fn missed(&self, peer: u64) -> Option<LogId> {
        self.missed.lock().get(&peer).copied()
    }

    /// Records a proof that `peer` has another history, and logs its `cause`.
    pub(crate) fn note(&self, peer: u64, cause: &str) {
        insert(&self.proven_at, peer, Instant::now());
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::error!(
                "remote-peer-id" = format!("{peer:x}"),
                "refused a member that has another history: {cause}, and each side may have \
                 acknowledged writes that the other lacks; keep all directories, and see \
                 docs/corruption.md"
            );
        }
    }

    pub(super) fn clear(&self, peer: u64) {
        self.proven_at.lock().remove(&peer);
        self.missed.lock().remove(&peer);
    }

    /// The forked peers. A member also counts while it is down: the fork may have halted it.
    pub(crate) fn peers(&self, is_member: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut proven_at = self.proven_at.lock();
        proven_at.retain(|peer, at| is_member(*peer) || at.elapsed() < PROOF_LIFETIME);
        proven_at.keys().copied().collect()
    }
}

/// Whether a leader of the voters `led` leaves the voters `other` no quorum for another history.
/// Only a majority of `led` is known to be on that leader's side.
pub(super) fn outvotes(led: &BTreeSet<u64>, other: &BTreeSet<u64>) -> bool {
    let majority = |voters: &BTreeSet<u64>| voters.len() / 2 + 1;
    led.intersection(other).count() >= majority(other)
        && majority(led) + majority(other) > other.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_side_is_outvoted_only_if_it_cannot_have_a_quorum() {
        let of = |count| BTreeSet::from_iter(1..=count);
        for (led, other) in [(1, 1), (2, 2), (3, 3), (3, 1), (2, 3), (3, 4), (5, 3)] {
            assert!(outvotes(&of(led), &of(other)), "{led} {other}");
        }
        for (led, other) in [(1, 2), (1, 3), (2, 5), (3, 5), (3, 0), (0, 3)] {
            assert!(!outvotes(&of(led), &of(other)), "{led} {other}");
        }
        assert!(outvotes(&[1, 2, 9].into(), &of(3)));
        assert!(!outvotes(&[1, 8, 9].into(), &of(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_clears_only_a_peer_outside_the_membership() {
        let forks = Forks::default();
        (1..=2).for_each(|peer| forks.note(peer, "a test"));
        assert_eq!(forks.peers(|id| id == 1), [1, 2]);
        tokio::time::advance(PROOF_LIFETIME).await;
        assert_eq!(forks.peers(|id| id == 1), [1]);
    }
}
