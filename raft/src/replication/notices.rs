//! Notices: how a follower learns of a commit, without an answer and often before the leader.
//!
//! Where the leader and one follower are a quorum, the leader announces how far its own log is
//! synced. An entry of its term that the follower has synced too is then committed. Elsewhere a
//! notice carries the commit index, in place of an empty append and its answer.
//! docs/decisions/0007-one-round-trip.md has the argument.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::RaftMetrics;
use parking_lot::Mutex;
use quoin_failpoint::planted;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::protocol::entry_codec::{CodecError, Reader};
use crate::protocol::quorum::is_quorum;
use crate::protocol::types::{LogId, StoredMembership, TypeConfig, log_id};

/// Indexes of two entries of the sender's term, counted from 1; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Notice {
    /// Durable on the leader, which forms a quorum with the receiver.
    synced: u64,
    committed: u64,
}

impl Notice {
    pub(crate) fn encode(self) -> Bytes {
        let fields = [self.synced, self.committed].map(u64::to_le_bytes);
        Bytes::copy_from_slice(fields.as_flattened())
    }

    pub(crate) fn decode(payload: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(payload);
        let (synced, committed) = (reader.number("index")?, reader.number("index")?);
        reader.finish()?;
        Ok(Self { synced, committed })
    }

    /// The last entry that a follower knows to be committed, if it has `acknowledged` an entry to
    /// the leader of `term` on the stream of this notice.
    pub(crate) fn commit(self, term: u64, acknowledged: Option<LogId>) -> Option<LogId> {
        let on_both = match planted!("raft-commit-before-own-sync") {
            true => self.synced,
            false => self.synced.min(index_in(term, acknowledged)),
        };
        Some(log_id(term, on_both.max(self.committed).checked_sub(1)?))
    }
}

/// The index from 1 of an entry of `term`, else 0. Replicas of an entry of an earlier term do not
/// commit it (Raft, figure 8).
fn index_in(term: u64, entry: Option<LogId>) -> u64 {
    let entry = entry.filter(|id| id.leader_id.term == term);
    entry.map_or(0, |id| id.index + 1)
}

/// What the leader may tell its followers, and what it has told.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    synced: watch::Sender<Option<Synced>>,
    exposed: Mutex<Option<LogId>>,
}

/// The last synced entry of the leader, and the committed membership that it lies under.
type Synced = (LogId, Arc<StoredMembership>);

impl Announcements {
    /// Offers the leader's progress to the streams, unless the membership is changing. `metrics`
    /// is one consistent view, so no membership entry lies unseen before the synced one.
    pub(crate) fn offer(&self, metrics: &RaftMetrics<TypeConfig>) {
        let membership = &metrics.membership_config;
        let is_stable = membership.log_id() == metrics.committed_membership_config.log_id()
            && membership.get_joint_config().len() == 1;
        let progress = metrics.replication.as_ref();
        if let Some(Some(mut synced)) = progress.and_then(|all| all.get(&metrics.id).copied())
            && is_stable
        {
            if planted!("raft-announce-before-sync") {
                synced.index = metrics.last_log_index.unwrap_or(0);
            }
            let synced = (synced, Arc::clone(membership));
            self.synced.send_replace(Some(synced));
        }
    }

    /// Called before a message leaves that lets a follower apply up to `entry`.
    pub(crate) fn expose(&self, entry: Option<LogId>) {
        let mut exposed = self.exposed.lock();
        *exposed = (*exposed).max(entry);
    }

    /// The last entry that a follower may have applied. A read index must cover it.
    pub(crate) fn exposed(&self) -> Option<LogId> {
        *self.exposed.lock()
    }
}

/// Decides on the notices of one append stream. Indexes are those of [`index_in`].
pub(super) struct Notifier {
    /// This member, and the follower.
    ends: (u64, u64),
    synced: watch::Receiver<Option<Synced>>,
    /// The leader's, from the first append on. A stream has one term.
    term: u64,
    /// The end of the last append.
    sent: u64,
    /// The end of the last append that the follower has synced; at most `sent`.
    acknowledged: u64,
    /// The leader's commit index. Other followers can take it beyond `sent`.
    committed: u64,
    /// The most that this stream has told. A read index covers it.
    told: Notice,
    /// When the follower is told of a commit that it would learn from its own sync.
    due: Option<Instant>,
}

impl Notifier {
    pub(super) fn new(ends: (u64, u64), announcements: &Announcements) -> Self {
        Self {
            ends,
            synced: announcements.synced.subscribe(),
            term: 0,
            sent: 0,
            acknowledged: 0,
            committed: 0,
            told: Notice::default(),
            due: None,
        }
    }

    /// An append up to `last` has left with this commit index.
    pub(super) fn note_sent(&mut self, term: u64, last: Option<LogId>, commit: Option<LogId>) {
        debug_assert!([0, term].contains(&self.term), "a stream has one term");
        (self.term, self.sent) = (term, index_in(term, last));
        self.told.committed = self.told.committed.max(index_in(term, commit));
    }

    pub(super) fn note_acknowledged(&mut self, last: Option<LogId>) {
        self.acknowledged = index_in(self.term, last);
    }

    /// Takes over the commit index of an empty append; false if a notice cannot carry it.
    pub(super) fn take_commit(&mut self, commit: Option<LogId>) -> bool {
        self.committed = index_in(self.term, commit);
        self.committed > 0
    }

    /// The notice to send now, if it tells the follower anything new.
    pub(super) fn next(&mut self, announcements: &Announcements) -> Option<Notice> {
        let (told, synced) = (self.told, self.announced());
        let known = told.committed.max(told.synced.min(self.acknowledged));
        self.due = (self.committed > known)
            .then(|| self.due.unwrap_or_else(|| Instant::now() + SYNC_GRACE));
        let has_news = synced.min(self.sent).max(self.committed) > told.synced.max(told.committed);
        if !has_news && self.due.is_none_or(|due| Instant::now() < due) {
            return None;
        }
        self.due = None;
        self.told = Notice {
            synced: synced.max(told.synced),
            committed: self.committed.max(told.committed),
        };
        let last = self.told.synced.max(self.told.committed);
        announcements.expose(Some(log_id(self.term, last - 1)));
        self.check_invariants(announcements);
        Some(self.told)
    }

    /// Holds whenever a notice leaves.
    fn check_invariants(&self, announcements: &Announcements) {
        let entry = |index: u64| index.checked_sub(1).map(|it| log_id(self.term, it));
        debug_assert!(
            self.acknowledged <= self.sent,
            "{} is unsent",
            self.acknowledged
        );
        debug_assert!(
            entry(self.told.synced) <= self.synced.borrow().as_ref().map(|(last, _)| *last),
            "a follower would commit an entry that only it has synced"
        );
        debug_assert!(
            entry(self.told.synced.max(self.told.committed)) <= announcements.exposed(),
            "a read at the leader could miss an entry that the follower applies"
        );
    }

    /// Resolves when [`Self::next`] may have a notice.
    pub(super) async fn changed(&mut self) {
        // The stream holds the sender.
        let changed = self.synced.changed();
        match self.due {
            Some(due) => drop(tokio::time::timeout_at(due, changed).await),
            None => drop(changed.await),
        }
    }

    fn announced(&mut self) -> u64 {
        let (own, peer) = self.ends;
        let synced = self.synced.borrow_and_update();
        let synced = synced.as_ref().filter(|(_, stored)| {
            is_quorum(stored.membership(), |id| id == own || id == peer)
                || planted!("raft-announce-without-quorum")
        });
        index_in(self.term, synced.map(|(last, _)| *last))
    }
}

/// How long a commit waits for the follower's acknowledgement, which makes its notice needless.
const SYNC_GRACE: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Membership;

    const TERM: u64 = 4;

    fn entry(index: u64) -> Option<LogId> {
        Some(log_id(TERM, index - 1))
    }

    /// Member 1 leads, has sent entry 10 to member 2, and has synced it.
    fn stream(sets: &[&[u64]], is_committed: bool) -> (Notifier, Announcements) {
        let sets = sets.iter().map(|set| set.iter().copied().collect());
        let membership = Membership::new_with_defaults(sets.collect(), [2]);
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        metrics.membership_config = Arc::new(StoredMembership::new(entry(5), membership));
        if is_committed {
            metrics.committed_membership_config = Arc::clone(&metrics.membership_config);
        }
        metrics.replication = Some([(1, entry(10))].into());
        let announcements = Announcements::default();
        announcements.offer(&metrics);
        let mut notifier = Notifier::new((1, 2), &announcements);
        notifier.note_sent(TERM, entry(10), entry(4));
        (notifier, announcements)
    }

    #[test]
    fn a_sync_is_announced_only_to_a_voter_that_completes_a_stable_quorum() {
        let exposed = |sets: &[&[u64]], is_committed| {
            let (mut notifier, announcements) = stream(sets, is_committed);
            let notice = notifier.next(&announcements);
            assert_eq!(notice.is_some(), announcements.exposed().is_some());
            announcements.exposed()
        };
        assert_eq!(exposed(&[&[1, 2, 3]], true), entry(10));
        assert_eq!(exposed(&[&[1, 2, 3]], false), None);
        assert_eq!(exposed(&[&[1, 3, 4]], true), None);
        assert_eq!(exposed(&[&[1, 2, 3, 4]], true), None);
        assert_eq!(exposed(&[&[1, 2, 3], &[1, 2]], true), None);
    }

    #[test]
    fn a_follower_commits_what_both_have_synced_in_this_term() {
        let (synced, committed) = (10, 0);
        let notice = Notice::decode(Notice { synced, committed }.encode()).unwrap();
        assert_eq!(notice.commit(TERM, entry(8)), entry(8));
        assert_eq!(notice.commit(TERM, entry(12)), entry(10));
        assert_eq!(notice.commit(TERM, Some(log_id(TERM - 1, 2))), None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_follower_with_a_slow_disk_is_told_of_the_commit_too() {
        for is_slow in [false, true] {
            let (mut notifier, announcements) = stream(&[&[1, 2, 3]], true);
            assert!(notifier.next(&announcements).is_some());
            assert!(notifier.take_commit(entry(10)));
            assert_eq!(notifier.next(&announcements), None);
            notifier.note_acknowledged(entry(if is_slow { 9 } else { 10 }));
            notifier.changed().await;
            let committed = notifier.next(&announcements).map(|told| told.committed);
            assert_eq!(committed, is_slow.then_some(10));
        }
    }
}
