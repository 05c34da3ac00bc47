//! Takes a member that cannot read its state off the list of a timeline's writers.
//!
//! The quarantine of a writer ends the timeline, because a state that differs may have been
//! uploaded. A record that fails its checksum never is, so such damage must not cost the backup.
//! The list has no command for a removal, and a new one would need a finalized upgrade. So the
//! member repeats the last intent under other ids until it has dropped off the bounded list, which
//! every release applies alike.

use futures_util::future::join_all;
use quoin_state::cluster::{ArchiveMark, ArchiveStep};
use quoin_state::replica::Replica;

use super::archivist::Archivist;

/// An election voids an attempt.
const ATTEMPTS_MAX: usize = 3;

/// For a member that no longer leads. If this fails, its quarantine begins a new timeline.
pub(crate) async fn leave_writers(replica: &Replica) {
    let member = Archivist(replica.clone());
    for _ in 0..ATTEMPTS_MAX {
        let (mark, term) = (member.mark(), member.leader.borrow().term);
        let is_listed = mark.writers.contains(&member.member_id);
        let Some(intended) = mark.intended.filter(|_| is_listed) else {
            return;
        };
        let repeat = |id| member.commit_as(id, term, &mark.timeline, ArchiveStep::Intend(intended));
        let ids = without(&mark.writers, member.member_id);
        join_all(ids.into_iter().rev().map(repeat)).await;
    }
}

/// A full list with the other writers in front.
fn without(writers: &[u64], own: u64) -> Vec<u64> {
    let others = writers.iter().copied().filter(|id| *id != own);
    let placeholders = (0..=u64::MAX).rev().filter(|id| !writers.contains(id));
    Vec::from_iter(others.chain(placeholders).take(ArchiveMark::WRITERS_MAX))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_other_writers_stay_listed_when_two_leave() {
        let left = without(&without(&[1, 2, 3, 4], 2), 3);
        assert_eq!(left[..3], [1, 4, u64::MAX]);
        assert_eq!(BTreeSet::from_iter(left).len(), ArchiveMark::WRITERS_MAX);
    }
}
