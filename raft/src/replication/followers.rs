//! What a leader must know of its followers that openraft does not.
//!
//! Who follows still: openraft takes the answer to an append for one to all requests that end
//! at the same entry, also to those sent after it was given. A leader whose process stood
//! still while another one was elected finds such old answers in its sockets, and openraft
//! confirms with them a read that began only afterwards. Here an answer counts for its own
//! question alone.
//!
//! Who is too slow: openraft keeps the entries that are on their way to a follower, however
//! long it takes them, and the log would grow without bound for a disk that hangs.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::raft::StreamAppendError;
use tokio::sync::watch;

use crate::protocol::rpc::AppendResult;

/// When the leader of a term asked something of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    term: u64,
    /// Rounds of reads that had begun.
    rounds: u64,
}

/// The peers that follow this member while it leads.
#[derive(Debug)]
pub(crate) struct Followers {
    /// Rounds of reads that have begun.
    rounds: AtomicU64,
    /// The newest question that each peer has answered as a follower.
    answered: watch::Sender<HashMap<u64, Question>>,
    /// Entries below this one are to leave the log, whoever needs them.
    kept_from: watch::Sender<u64>,
}

impl Followers {
    pub(crate) fn new() -> Self {
        Self {
            rounds: AtomicU64::new(0),
            answered: watch::channel(HashMap::new()).0,
            kept_from: watch::channel(0).0,
        }
    }

    /// Begins a round of reads; its number.
    pub(crate) fn begin_round(&self) -> u64 {
        self.rounds.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// A question that is about to be sent.
    pub(crate) fn ask(&self, term: u64) -> Question {
        let rounds = self.rounds.load(Ordering::Acquire);
        Question { term, rounds }
    }

    /// Notes what `peer` answered. One that lacks entries follows all the same.
    pub(crate) fn note(&self, peer: u64, question: Question, answer: &AppendResult) {
        if matches!(answer, Err(StreamAppendError::HigherVote(_))) {
            return;
        }
        self.answered.send_if_modified(|answered| {
            let is_newer = answered.get(&peer).is_none_or(|last| *last < question);
            if is_newer {
                answered.insert(peer, question);
            }
            is_newer
        });
    }

    /// Waits until a majority of each set of voters has answered the leader of `term`, which
    /// is `own`, what it asked after the round began.
    pub(crate) async fn confirm(
        &self,
        own: u64,
        (term, round): (u64, u64),
        voters: &[BTreeSet<u64>],
    ) {
        let mut answered = self.answered.subscribe();
        let is_confirmed = |answered: &HashMap<u64, Question>| {
            let follows = |id: u64| {
                let last = answered.get(&id);
                id == own || last.is_some_and(|last| last.term == term && last.rounds >= round)
            };
            voters.iter().all(|set| {
                let count = set.iter().filter(|id| follows(**id)).count();
                count > set.len() / 2
            })
        };
        // The sender lives as long as this.
        let _ = answered.wait_for(is_confirmed).await;
    }

    /// Gives up on whoever needs entries below `index`; told anew until they have left.
    pub(crate) fn leave_behind(&self, index: u64) {
        self.kept_from.send_replace(index);
    }

    /// Follows from which entry on the log is kept for those who are slow.
    pub(crate) fn kept_from(&self) -> watch::Receiver<u64> {
        self.kept_from.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::FutureExt;
    use openraft::impls::leader_id_std::LeaderId;

    use super::*;
    use crate::protocol::types::{Vote, log_id};

    const OWN: u64 = 1;

    fn is_confirmed(followers: &Followers, round: u64, voters: &[BTreeSet<u64>]) -> bool {
        let confirmed = followers.confirm(OWN, (4, round), voters);
        confirmed.now_or_never().is_some()
    }

    #[test]
    fn only_what_was_asked_after_a_read_began_confirms_it() {
        let followers = Followers::new();
        let voters = [BTreeSet::from([OWN, 2, 3])];
        let matched = Ok(Some(log_id(4, 9)));
        let early = followers.ask(4);
        let round = followers.begin_round();
        let late = followers.ask(4);
        followers.note(2, early, &matched);
        assert!(!is_confirmed(&followers, round, &voters));
        let refused = Err(StreamAppendError::HigherVote(Vote {
            leader_id: LeaderId {
                term: 5,
                voted_for: 3,
            },
            committed: true,
        }));
        followers.note(2, late, &refused);
        followers.note(3, followers.ask(3), &matched);
        assert!(!is_confirmed(&followers, round, &voters));
        followers.note(2, late, &matched);
        followers.note(2, early, &matched);
        assert!(is_confirmed(&followers, round, &voters));
        assert!(!is_confirmed(&followers, followers.begin_round(), &voters));
    }

    #[test]
    fn each_set_of_voters_must_confirm() {
        let followers = Followers::new();
        let round = followers.begin_round();
        let joint = [BTreeSet::from([OWN]), BTreeSet::from([OWN, 2])];
        assert!(is_confirmed(&followers, round, &joint[..1]));
        assert!(!is_confirmed(&followers, round, &joint));
        let lacking = Err(StreamAppendError::Conflict(log_id(4, 9)));
        followers.note(2, followers.ask(4), &lacking);
        assert!(is_confirmed(&followers, round, &joint));
    }
}
