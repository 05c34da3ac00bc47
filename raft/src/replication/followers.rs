//! What a leader must know of its followers that openraft does not.
//!
//! The leader records each follower's latest answer, also to empty heartbeats. openraft counts only
//! answers that wait for the follower's disk.
//!
//! The leader records broken append streams, because a link can carry heartbeats and lose entries.
//!
//! Who is too slow: openraft keeps the entries that are on their way to a follower, however
//! long it takes them, and the log would grow without bound for a disk that hangs.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::raft::AppendError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::notices::Announcements;
use crate::protocol::rpc::AppendResult;

/// When the leader of a term asked something of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    term: u64,
    sent: Instant,
}

impl Question {
    /// A question that is about to be sent.
    pub(crate) fn new(term: u64) -> Self {
        let sent = Instant::now();
        Self { term, sent }
    }
}

/// The peers that follow this member while it leads.
#[derive(Debug)]
pub(crate) struct Followers {
    election_timeout: Duration,
    peers: Mutex<HashMap<u64, Follower>>,
    /// Entries below this one are to leave the log, whoever needs them.
    kept_from: watch::Sender<u64>,
    /// The last term in which this member told another one to take over.
    resigned_term: AtomicU64,
    pub(crate) announcements: Announcements,
}

#[derive(Debug, Default)]
struct Follower {
    /// The newest question that it has answered as a follower.
    answered: Option<Question>,
    /// The first and the last of a run of broken append streams, throughout which it has answered
    /// heartbeats and has acknowledged no entry.
    failures: Option<(Instant, Instant)>,
}

impl Followers {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            peers: Mutex::default(),
            kept_from: watch::channel(0).0,
            resigned_term: AtomicU64::new(0),
            announcements: Announcements::default(),
        }
    }

    /// Notes what `peer` answered, and returns whether it follows. One that lacks entries does.
    pub(crate) fn note(&self, peer: u64, question: Question, answer: &AppendResult) -> bool {
        let follows = !matches!(answer, Err(AppendError::HigherVote(_)));
        if follows {
            let mut peers = self.peers.lock();
            let answered = &mut peers.entry(peer).or_default().answered;
            *answered = (*answered).max(Some(question));
        }
        follows
    }

    /// When the leader of `term` sent the newest request that `peer` has answered.
    pub(crate) fn answered(&self, peer: u64, term: u64) -> Option<Instant> {
        let question = self.peers.lock().get(&peer)?.answered?;
        (question.term == term).then_some(question.sent)
    }

    /// Whether `peer` has answered no request that the leader of `term` sent within `limit`.
    pub(crate) fn is_overdue(&self, peer: u64, term: u64, limit: Duration) -> bool {
        self.answered(peer, term)
            .is_none_or(|at| at.elapsed() > limit)
    }

    /// `peer` has acknowledged entries.
    pub(crate) fn note_progress(&self, peer: u64) {
        self.peers.lock().entry(peer).or_default().failures = None;
    }

    /// An append stream to `peer` has broken.
    pub(crate) fn note_failure(&self, peer: u64) {
        let (mut peers, now) = (self.peers.lock(), Instant::now());
        let follower = peers.entry(peer).or_default();
        let is_heard = |question: Question| question.sent.elapsed() < self.election_timeout;
        let first = self.run(follower).map_or(now, |(first, _)| first);
        let is_heard = follower.answered.is_some_and(is_heard);
        follower.failures = is_heard.then_some((first, now));
    }

    /// Whether append streams to `peer` have been breaking for longer than it takes a peer that
    /// is gone to count as silent.
    pub(crate) fn is_failing(&self, peer: u64) -> bool {
        let run = self.peers.lock().get(&peer).and_then(|peer| self.run(peer));
        run.is_some_and(|(first, last)| last - first > self.election_timeout * 3 / 2)
    }

    fn run(&self, follower: &Follower) -> Option<(Instant, Instant)> {
        let gap_max = self.election_timeout * FAILURE_GAP_TIMEOUTS;
        let failures = follower.failures;
        failures.filter(|(_, last)| last.elapsed() < gap_max)
    }

    /// The leader of `term` falls silent, so that the others elect one even if its target fails.
    pub(crate) fn resign(&self, term: u64) {
        self.resigned_term.fetch_max(term, Ordering::Relaxed);
    }

    pub(crate) fn has_resigned(&self, term: u64) -> bool {
        self.resigned_term.load(Ordering::Relaxed) >= term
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

/// Election timeouts between two failures of one run. Above the time after which a link gives up
/// on a silent connection or a dial, and below its patience with a slow disk.
const FAILURE_GAP_TIMEOUTS: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Breaks five streams, `gap` apart.
    async fn is_failing(followers: &Followers, gap: Duration, answers: bool) -> bool {
        for _ in 0..5 {
            tokio::time::sleep(gap).await;
            if answers {
                followers.note(2, Question::new(4), &Ok(None));
            }
            followers.note_failure(2);
        }
        followers.is_failing(2)
    }

    #[tokio::test(start_paused = true)]
    async fn a_blip_a_dead_peer_and_a_hung_disk_are_no_failing_link() {
        let followers = Followers::new(SECOND);
        assert!(!is_failing(&followers, SECOND / 10, true).await);
        assert!(!is_failing(&followers, SECOND, false).await);
        assert!(!is_failing(&followers, 10 * SECOND, true).await);
        assert!(is_failing(&followers, 2 * SECOND, true).await);
        followers.note_progress(2);
        assert!(!followers.is_failing(2));
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_counts_for_the_time_and_term_of_its_question() {
        let (followers, early) = (Followers::new(SECOND), Question::new(4));
        tokio::time::sleep(SECOND).await;
        followers.note(2, early, &Ok(None));
        assert_eq!(followers.answered(2, 4), Some(early.sent));
        assert_eq!(followers.answered(2, 5), None);
    }
}
