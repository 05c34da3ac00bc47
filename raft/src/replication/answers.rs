//! What answers of peers may say. openraft takes them at their word: one that does not fit
//! its question ends the process, or counts as entries that a follower does not have.

use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::AppendError;

use crate::protocol::rpc::{AppendRequest, AppendResult};
use crate::protocol::types::{LogId, Vote};

/// An append request that waits for its answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    vote: Vote,
    /// The entry before those of the request.
    previous: Option<LogId>,
    /// Its last entry, or `previous`.
    last: Option<LogId>,
}

/// An answer that is none to what was asked.
#[derive(Debug, thiserror::Error)]
#[error("the answer to an append up to {last:?} does not fit it")]
pub(crate) struct Unfitting {
    last: Option<LogId>,
}

impl Asked {
    pub(crate) fn of(request: &AppendRequest) -> Self {
        let last = request.entries.last().map(|entry| entry.log_id);
        Self {
            vote: request.vote,
            previous: request.prev_log_id,
            last: last.or(request.prev_log_id),
        }
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// The request has no entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.last == self.previous
    }

    /// The first entry that the peer needs if it has not taken the request.
    pub(crate) fn needed_index(&self) -> u64 {
        self.previous.map_or(0, |id| id.index + 1)
    }

    /// The answer of `peer`, if it is one to this request.
    pub(crate) fn settle(
        &self,
        (own, peer): (u64, u64),
        answer: AppendResult,
    ) -> Result<AppendResult, Unfitting> {
        let fits = match &answer {
            Ok(matched) => *matched == self.last,
            Err(AppendError::Conflict { log_id: id, .. }) => Some(*id) == self.previous,
            Err(AppendError::HigherVote(_)) => true,
        };
        if !fits {
            return Err(Unfitting { last: self.last });
        }
        Ok(answer.map_err(|refused| match refused {
            AppendError::HigherVote(vote) => {
                AppendError::HigherVote(learnt((own, peer), &self.vote, vote))
            }
            conflict => conflict,
        }))
    }
}

/// The vote that `peer` told in an answer to a request under `asked`. One in our own name and
/// of a later term is one that we have forgotten, on an old copy of the disk: taken as it is,
/// it would make a leader of this member, without an election and on an old log. It teaches
/// the term and no more; the peer gave us its vote of that term, so it stands for nothing in it.
pub(crate) fn learnt((own, peer): (u64, u64), asked: &Vote, vote: Vote) -> Vote {
    let term = vote.leader_id.term;
    if vote.leader_id.voted_for != own || term <= asked.leader_id.term {
        return vote;
    }
    Vote {
        leader_id: LeaderId {
            term,
            voted_for: peer,
        },
        committed: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::log_id;

    const OWN: u64 = 1;
    const PEER: u64 = 2;

    fn vote(term: u64, voted_for: u64) -> Vote {
        Vote {
            leader_id: LeaderId { term, voted_for },
            committed: true,
        }
    }

    #[test]
    fn a_forgotten_vote_teaches_its_term_alone() {
        let learnt = |told| learnt((OWN, PEER), &vote(4, OWN), told);
        for told in [vote(4, OWN), vote(3, OWN), vote(7, 3), vote(7, PEER)] {
            assert_eq!(learnt(told), told);
        }
        let forgotten = learnt(vote(7, OWN));
        assert_eq!(forgotten.leader_id, vote(7, PEER).leader_id);
        assert!(!forgotten.committed);
    }

    #[test]
    fn an_answer_names_the_ends_of_its_request() {
        let asked = Asked {
            vote: vote(4, OWN),
            previous: Some(log_id(3, 5)),
            last: Some(log_id(4, 8)),
        };
        let fits = |answer| asked.settle((OWN, PEER), answer).is_ok();
        assert!(fits(Ok(Some(log_id(4, 8)))));
        assert!(!fits(Ok(Some(log_id(4, 9)))));
        assert!(!fits(Ok(None)));
        assert!(fits(crate::protocol::rpc::conflict(log_id(3, 5))));
        assert!(!fits(crate::protocol::rpc::conflict(log_id(4, 8))));
        assert!(fits(Err(AppendError::HigherVote(vote(9, 3)))));
        assert_eq!(asked.needed_index(), 6);
    }
}
