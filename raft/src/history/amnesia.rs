//! Keeps a member that may have lost its disk out of elections.
//!
//! A founder derives its id from its flags, so an empty directory gives it the old id without the
//! entries that it has acknowledged. Its vote could elect a candidate that lacks them. It cannot
//! tell that from a first start, and a peer that is behind cannot either.
//!
//! So until a leader has reached it, a founder votes only among members without entries. The voters
//! of the first election are a quorum without it. It stops when a peer knows that it has run.

use std::sync::Once;

use openraft::raft::VoteResponse;
use quoin_failpoint::planted;

use crate::config::Config;
use crate::log_store::LogStore;
use crate::protocol::types::{FOUNDING_TERM, LogId, TypeConfig, Vote};

/// The member takes no part in this election.
#[derive(Debug, thiserror::Error)]
#[error("a member without data votes only after a leader has reached it")]
pub(crate) struct Abstention;

/// Decides by the stored vote, so a restart changes nothing.
pub(crate) struct Amnesia {
    member_id: u64,
    has_derived_id: bool,
    /// The vote of a log that began without entries, beside a state that lacks this member's name.
    /// An operator can repeat a restore or a recovery, which resume their source's term.
    restored_vote: Option<Vote>,
    log: LogStore,
    warning: Once,
}

impl Amnesia {
    pub(super) fn new(config: &Config, log: LogStore) -> Self {
        let witness = config.witness.as_ref();
        let is_restored = log.last().is_some_and(|it| it.index == log.purged_index())
            && witness.is_some_and(|it| !it.has_run(config.member_id));
        Self {
            member_id: config.member_id,
            has_derived_id: witness.is_some_and(|it| it.has_derived_id()),
            restored_vote: log.latest_vote().filter(|_| is_restored),
            log,
            warning: Once::new(),
        }
    }

    /// Whether the directory may replace a lost one: it has only the vote that it was created with.
    pub(super) fn is_possible(&self) -> bool {
        let is_untouched = self.log.latest_vote().is_none_or(|vote| {
            let is_own = !vote.committed && vote.leader_id.voted_for == self.member_id;
            is_own && (vote.leader_id.term <= FOUNDING_TERM || self.restored_vote == Some(vote))
        });
        is_untouched && self.has_derived_id && !planted!("raft-empty-member-votes")
    }

    /// Keeps a refusal from openraft, which would store its term. The member would then pass for
    /// one with data.
    pub(crate) fn check_answer(&self, answer: &VoteResponse<TypeConfig>) -> Result<(), Abstention> {
        self.check_election(answer.last_log_id)?;
        (answer.vote_granted || !self.is_possible())
            .then_some(())
            .ok_or(Abstention)
    }

    /// Whether this member may hold an election with a peer whose log ends at `last`.
    pub(crate) fn check_election(&self, last: Option<LogId>) -> Result<(), Abstention> {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        if !self.is_possible() || index(last) <= index(self.log.last_id()) {
            return Ok(());
        }
        self.warning.call_once(|| {
            tracing::warn!(
                "this member has a new data directory in a cluster that has run, so it votes only \
                 after a leader has reached it. If there is no leader, start the members that \
                 have data; if those are lost, see docs/recovery.md"
            );
        });
        Err(Abstention)
    }
}
