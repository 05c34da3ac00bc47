//! Raft's rules for what is on a member's disk, checked in every build before the log changes.
//!
//! Only a bug, or a peer with another history that nothing else has noticed, can break one. The
//! member then stops with its log as it was. No client's request decides any of these values.

use std::io;

use crate::protocol::types::{LogId, Vote};

/// A member never returns to an earlier term, votes once in a term, and knows one leader in it.
pub(super) fn check_vote(saved: Option<Vote>, next: Vote) -> io::Result<()> {
    // Term 0 holds only the founders' first entry, and has no election.
    let Some(saved) = saved.filter(|it| it.leader_id.term > 0) else {
        return Ok(());
    };
    let (old, new) = (saved.leader_id, next.leader_id);
    // A member that voted for the loser still learns of the winner.
    let is_allowed = old.voted_for == new.voted_for || next.committed && !saved.committed;
    match new.term > old.term || new.term == old.term && is_allowed {
        true => Ok(()),
        false => Err(broken(format_args!(
            "the vote for member {:x} in term {} would replace that for member {:x} in term {}",
            new.voted_for, new.term, old.voted_for, old.term
        ))),
    }
}

/// A committed entry is never truncated. `kept` is the last entry that stays.
pub(super) fn check_truncation(committed: Option<LogId>, kept: Option<u64>) -> io::Result<()> {
    match committed {
        Some(committed) if Some(committed.index) > kept => Err(broken(format_args!(
            "a leader would replace entry {}, although the log is committed up to entry {}",
            kept.map_or(1, |index| index + 2),
            committed.index + 1
        ))),
        _ => Ok(()),
    }
}

fn broken(what: std::fmt::Arguments<'_>) -> io::Error {
    io::Error::other(format!(
        "an invariant of Raft does not hold: {what}. This member stops with its data untouched, \
         and may hold writes that the others lack; read it with `quoinctl recover --plan` before \
         you replace it"
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::entry::RaftEntry;
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
    use quoin_wal::storage::MemoryStorage;

    use super::*;
    use crate::protocol::types::{Entry, log_id};
    use crate::{Config, LogStore, WalConfig};

    fn open(storage: &Arc<MemoryStorage>) -> LogStore {
        let mut config = Config::new(0, 1, Vec::new(), WalConfig::new("wal".into()));
        config.wal.segment_bytes = 1 << 20;
        LogStore::open_on(storage.clone(), &config).unwrap()
    }

    #[tokio::test]
    async fn a_second_vote_or_leader_in_a_term_is_not_saved() {
        let mut log = open(&Arc::default());
        for (vote, is_saved) in [
            (Vote::new(5, 1), true),
            (Vote::new(5, 2), false),
            (Vote::new(4, 1), false),
            (Vote::new_committed(5, 2), true),
            (Vote::new_committed(5, 3), false),
            (Vote::new(6, 3), true),
        ] {
            assert_eq!(log.save_vote(&vote).await.is_ok(), is_saved, "{vote}");
            assert_eq!(log.latest_vote() == Some(vote), is_saved, "{vote}");
        }
    }

    #[tokio::test]
    async fn a_committed_entry_survives_a_truncation() {
        let storage = Arc::default();
        let mut log = open(&storage);
        let entries = (0..10).map(|index| Entry::new_blank(log_id(1, index)));
        log.blocking_append(entries).await.unwrap();
        log.save_committed(Some(log_id(1, 5))).await.unwrap();

        let refused = log.truncate_after(Some(log_id(1, 4))).await.unwrap_err();
        assert!(refused.to_string().contains("replace entry 6"), "{refused}");
        assert!(log.truncate_after(None).await.is_err());
        log.truncate_after(Some(log_id(1, 5))).await.unwrap();
        log.close().unwrap();
        drop(log);
        assert_eq!(open(&storage).last_id(), Some(log_id(1, 5)));
    }
}
