//! Decides at a start whether the log belongs to the state, and ends an interrupted install.
//!
//! A snapshot is installed before the truncation and the purge that go with it are durable. After a
//! crash in between, the log ends before the state or has other entries in its place, and gives
//! way. A log from an older copy or of another history looks much the same, and must stay.

use quoin_failpoint::{failpoint, planted};

use super::LogStore;
use crate::protocol::types::{LogId, hidden, shown};
use crate::{config::Config, error::Error, state_machine::LogId as ShownLogId};

impl LogStore {
    /// Refuses a log that no crash can have left beside a state at `applied`. Changes nothing.
    ///
    /// # Errors
    /// The text names the contradiction, and what to do.
    pub fn check_fits(&self, config: &Config, applied: Option<ShownLogId>) -> Result<(), Error> {
        let applied = applied.as_ref().and_then(hidden);
        self.check_reaches(applied)?;
        let Some(applied) = applied else {
            return Ok(());
        };
        if !self.must_give_way(applied)? {
            return Ok(());
        }
        // The vote for a snapshot's sender is durable before its state.
        if self.latest_term() < applied.leader_id.term {
            return Err(misfit(applied, "has never seen that term"));
        }
        // A leader receives no snapshot. Only a bump of the revision adds one position.
        let vote = self.latest_vote().filter(|vote| vote.committed);
        let has_led = vote.is_some_and(|vote| vote.leader_id.voted_for == config.member_id);
        let is_short = self
            .last_id()
            .is_none_or(|last| last.index + 1 < applied.index);
        let may_have_lost_its_end = config.wal.unsafe_no_fsync || self.torn_tail().is_some();
        match has_led && is_short && !may_have_lost_its_end {
            true => Err(misfit(applied, "ends before it, although this member led")),
            false => Ok(()),
        }
    }

    /// Moves the log up to a state at `applied`, unless it has that entry.
    pub(crate) fn agree_with(&self, applied: LogId) -> Result<(), Error> {
        if planted!("raft-log-cut-at-start") && self.last_id() > Some(applied) {
            self.shared.wal.truncate_after(Some(applied.index));
            self.shared.state.lock().last = Some(applied);
        }
        if !self.must_give_way(applied)? {
            return Ok(());
        }
        if reaches(self.last_id(), applied) {
            self.shared.wal.truncate_after(None);
            let mut state = self.shared.state.lock();
            state.last = state.purged;
        }
        failpoint!("raft-agree-before-purge");
        tracing::info!(
            applied = applied.index + 1,
            "the log gives way to an installed snapshot"
        );
        self.purge_to(applied);
        Ok(())
    }

    /// Whether the log lacks the entry `applied`. Fails if it has committed another in its place.
    fn must_give_way(&self, applied: LogId) -> Result<bool, Error> {
        let (at, purged) = (applied.index, self.shared.state.lock().purged);
        if reaches(purged, applied) {
            return Ok(false);
        }
        if !reaches(self.last_id(), applied) {
            return Ok(true);
        }
        let found = self.shared.wal.read(at..at.saturating_add(1), 1)?;
        let differs = found.first().map(|it| it.term) != Some(applied.leader_id.term);
        match differs && reaches(self.committed(), applied) {
            true => Err(misfit(applied, "has committed another entry there")),
            false => Ok(differs),
        }
    }

    /// Refuses a state that lacks entries which the log has purged. openraft would start
    /// on it, serve it, and panic at the next entry.
    fn check_reaches(&self, applied: Option<LogId>) -> Result<(), Error> {
        let count = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let (applied, purged) = (count(applied), count(self.shared.state.lock().purged));
        if applied >= purged {
            return Ok(());
        }
        Err(Error::Corrupt {
            what: "state",
            reason: format!(
                "it ends at entry {applied}, but the log begins after entry {purged}; put back \
                 the backend directory that belongs to this log, whose volume may not be mounted, \
                 or replace the member"
            ),
        })
    }
}

fn reaches(end: Option<LogId>, entry: LogId) -> bool {
    end.is_some_and(|end| end.index >= entry.index)
}

fn misfit(applied: LogId, reason: &str) -> Error {
    let ShownLogId { term, index } = shown(&applied);
    Error::Corrupt {
        what: "log",
        reason: format!(
            "the state ends at entry {index} of term {term}, but the log {reason}. Both are left as \
             they are. Put back the log that belongs to this state; if it is lost, replace the \
             member, or run `quoinctl recover --plan`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::entry::RaftEntry;
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
    use quoin_wal::storage::MemoryStorage;

    use super::*;
    use crate::WalConfig;
    use crate::protocol::types::{Entry, Vote, log_id};

    #[tokio::test]
    async fn a_log_gives_way_only_where_a_snapshot_explains_it() {
        let (own, other) = (1, 2);
        for (leader, applied, refusal) in [
            (other, log_id(3, 50), ""),
            (other, log_id(3, 7), ""),
            (own, log_id(2, 10), ""),
            (other, log_id(3, 5), "has committed another"),
            (other, log_id(4, 50), "has never seen"),
            (own, log_id(3, 50), "this member led"),
        ] {
            let mut config = Config::new(own, 1, Vec::new(), WalConfig::new("wal".into()));
            config.wal.segment_bytes = 1 << 20;
            let mut log = LogStore::open_on(Arc::new(MemoryStorage::new()), &config).unwrap();
            log.save_vote(&Vote::new_committed(3, leader))
                .await
                .unwrap();
            let entries = (0..10).map(|index| Entry::new_blank(log_id(2, index)));
            log.blocking_append(entries).await.unwrap();
            log.save_committed(Some(log_id(2, 5))).await.unwrap();
            match log.check_fits(&config, Some(shown(&applied))) {
                Ok(()) => assert_eq!(refusal, ""),
                Err(error) => assert!(!refusal.is_empty() && error.to_string().contains(refusal)),
            }
        }
    }
}
