//! Keeps a member that may have lost its disk out of elections.
//!
//! A founder derives its id from its flags, so an empty directory gives it the old id without the
//! entries that it has acknowledged. Its vote could elect a candidate that lacks them. It cannot
//! tell that from a first start, and a peer that is behind cannot either.
//!
//! So until a leader has reached it, a founder votes only among members without entries. The voters
//! of the first election are a quorum without it. It stops when a peer knows that it has run.

use std::sync::Once;

use quoin_failpoint::planted;

use crate::config::Config;
use crate::log_store::LogStore;
use crate::protocol::types::{FOUNDING_TERM, LogId};

/// The member takes no part in this election.
#[derive(Debug, thiserror::Error)]
#[error("a member without data votes only after a leader has reached it")]
pub(crate) struct Abstention;

/// Decides by the stored vote, so a restart changes nothing.
pub(crate) struct Amnesia {
    member_id: u64,
    has_derived_id: bool,
    log: LogStore,
    warning: Once,
}

impl Amnesia {
    pub(super) fn new(config: &Config, log: LogStore) -> Self {
        Self {
            member_id: config.member_id,
            has_derived_id: (config.witness.as_ref()).is_some_and(|it| it.has_derived_id()),
            log,
            warning: Once::new(),
        }
    }

    /// Whether the directory may replace a lost one: it has only the vote that it was created with.
    pub(super) fn is_possible(&self) -> bool {
        let is_untouched = self.log.latest_vote().is_none_or(|vote| {
            let is_own = !vote.committed && vote.leader_id.voted_for == self.member_id;
            is_own && (vote.leader_id.term <= FOUNDING_TERM || self.is_as_restored())
        });
        is_untouched && self.has_derived_id && !planted!("raft-empty-member-votes")
    }

    /// A restore can be repeated too. It resumes its source's term, and purges the only entry.
    fn is_as_restored(&self) -> bool {
        self.log.purged_index() == 1 && self.log.last_id().is_some_and(|id| id.index == 0)
    }

    /// Checks a request for a vote, or an answer to one, of a peer whose log ends at `last`.
    /// openraft would store the term of either, and the member would then pass for one with data.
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
