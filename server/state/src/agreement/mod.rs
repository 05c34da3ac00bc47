//! Whether this member holds the same state as the others.
//!
//! Apply notes the digest after every entry and hears what members say theirs is;
//! both in log order. What follows from it is worked out beside apply, by the
//! duty that calls [`Agreement::review`], and never changes replicated state
//! except through the log.
//!
//! Every applied batch is folded into a 128-bit digest (`backend/format/digest`), which is stored
//! with the applied index. It depends only on the entries, not on checkpoints, restarts or
//! snapshots.
//!
//! - The leader's `duties/agreement` proposes its digest at intervals, and its archive before each
//!   upload. On applying that entry, each member compares its own digest at the same index (`ring`
//!   keeps recent ones) and proposes an objection if it differs. `ballots` finds the majority's
//!   digest. Replicated state changes only through commands.
//! - A state that came in a snapshot makes no majority until it is confirmed (`copy_mark`).
//! - Hashes of the stored records (`hashes`, `duties/hashing`) are compared in the same way, over a
//!   view that every member pins at the same entry.
//! - A diverged member enters quarantine (`quarantine`). It writes a marker file, refuses clients,
//!   sends no snapshots, and campaigns only if no other member can win
//!   (`raft/leadership/election`). Its alarm is marked as concerning that member alone, so the
//!   others keep serving.
//! - `service/handlers/repair` pauses apply and replaces the member's state with the leader's
//!   (`raft/core/repair`). The log and the vote stay.

mod ballots;
mod copy_mark;
mod dispute_file;
mod hashes;
mod quarantine;
mod ring;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quoin_proto::quoinpb::{StateDigest, StateHash, command::Request};
use quoin_store::backend::Digest;
use quoin_store::mvcc::ReadTransaction;
use tokio::sync::{Notify, watch};

use self::{
    ballots::{Ballots, PATIENCE, Reviewer},
    dispute_file::DisputeFile,
    hashes::Hashes,
    ring::RING_ENTRIES_MAX,
};

pub use ballots::{Finding, Vote};
pub use copy_mark::CopyMark;
pub use dispute_file::{UnsavedDispute, has_dispute_in};
pub(crate) use hashes::PinnedView;
pub use hashes::value_of;
pub use quarantine::QuarantineError;
pub use quarantine::{Divergence, Quarantine};
pub use ring::{Parting, Ring};

/// Entries between two comparisons at most, if they come faster than time passes.
/// Few enough to find a difference soon under load, and far fewer than the ring
/// remembers; enough to cost nothing.
const ENTRIES_BETWEEN_MAX: u64 = 1024;
const _: () = assert!(ENTRIES_BETWEEN_MAX * 2 < RING_ENTRIES_MAX as u64);
/// Pause between two questions to a leader that is still hashing.
const ASK_PAUSE: Duration = Duration::from_millis(50);
/// One member reads all that it has stored from memory, another from a slow disk: its hash
/// may come ten minutes later, and only then is it waited for as in other disputes.
const HASH_PATIENCE: Duration = PATIENCE.saturating_add(Duration::from_secs(600));

/// A hash is of everything stored, and so has no beginning.
const HASH_BASE: u64 = 0;

/// Recent digests and what members say about them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Agreement {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// Held for a look-up or a change; a copy of the ring at most.
    state: Mutex<State>,
    /// Told when a review, or a comparison before its time, is due.
    attention: Notify,
    /// Index and value of the last hash; index 0 for none.
    last_hashed: watch::Sender<(u64, u128)>,
    copy: CopyMark,
    dispute_file: DisputeFile,
}

#[derive(Debug, Default)]
struct State {
    ring: Ring,
    ballots: Ballots,
    hashes: Hashes,
    hash_ballots: Ballots,
    /// Log index of the last digest that came through the log.
    compared: u64,
    /// Newest index at which a digest of another member was equal to ours.
    equal: Option<u64>,
    /// Somebody's digest has another base.
    is_base_unlike: bool,
    /// Digests that differed from ours.
    differences_count: u64,
}

/// What is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The digest of what was applied.
    Digest,
    /// The hash of what is stored.
    Hash,
}

/// What this member has stored beside what the leader has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashPair {
    /// The entry after which both hashed.
    pub index: u64,
    /// The hash of this member.
    pub own: u128,
    /// The leader's hash is the same.
    pub is_equal: bool,
}

/// What is to be told of the state to operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Newest index at which another member's digest was equal.
    pub equal_index: u64,
    /// Digests of other members that differed.
    pub differences_count: u64,
}

impl Agreement {
    /// Begins with the digest of the state that was recovered after `index`.
    pub fn new(index: u64, digest: Digest) -> Self {
        let agreement = Self {
            inner: Arc::new(Inner {
                state: Mutex::default(),
                attention: Notify::new(),
                last_hashed: watch::Sender::new((0, 0)),
                copy: CopyMark::default(),
                dispute_file: DisputeFile::default(),
            }),
        };
        agreement.note(index, digest);
        agreement
    }

    /// Takes up what an earlier process has left in a member's directory, and keeps it there from
    /// now on. Comes before the log is applied. Blocks.
    pub fn keep_in(&self, directory: &Path) {
        self.inner.copy.keep_in(directory);
        if let Some(dispute) = self.inner.dispute_file.keep_in(directory) {
            let ballots = &mut self.inner.state.lock().ballots;
            ballots.resume(dispute, Instant::now());
        }
    }

    /// What the member's directory lacks: the open dispute, or its end. A quarantine ends any.
    /// Blocks while an earlier change is written.
    pub fn unsaved_dispute(&self, is_quarantined: bool) -> Option<UnsavedDispute> {
        let dispute = self.inner.state.lock().ballots.own_dispute();
        (self.inner.dispute_file).unsaved(dispute.filter(|_| !is_quarantined))
    }

    /// The state has this digest after the entry at `index`.
    pub(crate) fn note(&self, index: u64, digest: Digest) {
        let mut state = self.inner.state.lock();
        state.ring.push(index, digest);
        let is_due = index.saturating_sub(state.compared) == ENTRIES_BETWEEN_MAX;
        drop(state);
        if is_due {
            self.inner.attention.notify_one();
        }
    }

    /// Another state took the place of ours: it goes up to `index`.
    pub(crate) fn restart(&self, index: u64, digest: Digest) {
        let mut state = self.inner.state.lock();
        state.ring = Ring::default();
        state.ballots = Ballots::default();
        state.hashes.forget();
        state.hash_ballots = Ballots::default();
        state.ring.push(index, digest);
        self.inner.attention.notify_one();
    }

    /// Whether this member's state is an unconfirmed copy.
    pub fn copy(&self) -> &CopyMark {
        &self.inner.copy
    }

    fn is_copy(&self) -> bool {
        self.inner.copy.since().is_some()
    }

    /// The entry at `log_index` says what a member has.
    pub(crate) fn hear(&self, own_id: u64, log_index: u64, vote: Vote) {
        let mut state = self.inner.state.lock();
        state.compared = log_index;
        let newest = state.ring.newest();
        let is_base_unlike = newest.is_none_or(|(_, digest)| digest.base != Some(vote.base));
        let own = state.ring.get(vote.base, vote.index);
        if vote.member_id != own_id && !is_base_unlike {
            match own {
                Some(own) if own == vote.value => state.equal = Some(vote.index),
                Some(_) => state.differences_count += 1,
                None => {}
            }
        }
        state.is_base_unlike |= is_base_unlike;
        let is_due = state.ballots.hear(vote, own, Instant::now());
        drop(state);
        if is_due || is_base_unlike {
            self.inner.attention.notify_one();
        }
    }

    /// The entry at `index` has all members hash what they store: `view`.
    pub(crate) fn pin(&self, index: u64, view: ReadTransaction) {
        self.inner.state.lock().hashes.pin(index, view);
        self.inner.attention.notify_one();
    }

    /// A view that is to be hashed.
    pub fn take_pinned(&self) -> Option<PinnedView> {
        self.inner.state.lock().hashes.take()
    }

    /// The view of `index` has this hash; false if the state was replaced since.
    pub fn hashed(&self, index: u64, generation: u64, value: u128) -> bool {
        let mut state = self.inner.state.lock();
        if !state.hashes.note(index, generation, value) {
            return false;
        }
        state.hash_ballots.know_own(index, value, Instant::now());
        drop(state);
        self.inner.last_hashed.send_replace((index, value));
        self.inner.attention.notify_one();
        true
    }

    /// The last hash and its entry; index 0 for none.
    fn last_hashed(&self) -> (u64, u128) {
        *self.inner.last_hashed.borrow()
    }

    /// Waits for a hash behind `index`. Cancel safe.
    async fn hashed_after(&self, index: u64) -> (u64, u128) {
        let mut hashed = self.inner.last_hashed.subscribe();
        // The sender lives in `self`, so the channel cannot close meanwhile.
        let next = hashed.wait_for(|(last, _)| *last > index).await;
        next.map_or((0, 0), |next| *next)
    }

    /// Waits for the hash that `begin` has all members make; answers its entry too.
    ///
    /// # Errors
    /// Those of `begin`.
    pub async fn hash_now<T, E>(
        &self,
        begin: impl Future<Output = Result<T, E>>,
    ) -> Result<(u64, u128), E> {
        let (before, _) = self.last_hashed();
        begin.await?;
        Ok(self.hashed_after(before).await)
    }

    /// Asks for the leader's hash until there is one for the entry of our last one.
    ///
    /// # Errors
    /// Those of `ask`.
    pub async fn compare_with_leader<F, E>(&self, ask: impl Fn(u64) -> F) -> Result<HashPair, E>
    where
        F: Future<Output = Result<Option<u128>, E>>,
    {
        loop {
            // Anew each time: the leader may have passed over an entry for a newer one.
            let (index, own) = self.last_hashed();
            if let Some(leaders) = ask(index).await? {
                let is_equal = own == leaders;
                return Ok(HashPair {
                    index,
                    own,
                    is_equal,
                });
            }
            tokio::time::sleep(ASK_PAUSE).await;
        }
    }

    /// The hash of the view of `index`, once it is known.
    pub fn hash_of(&self, index: u64) -> Option<u128> {
        self.inner.state.lock().hashes.get(index)
    }

    /// An entry says what a member has stored.
    pub(crate) fn hear_hash(&self, vote: Vote) {
        let mut state = self.inner.state.lock();
        let own = state.hashes.get(vote.index);
        let is_different = own.is_some_and(|own| own != vote.value);
        state.differences_count += u64::from(is_different);
        let is_due = state.hash_ballots.hear(vote, own, Instant::now());
        drop(state);
        if is_due {
            self.inner.attention.notify_one();
        }
    }

    /// Resolves when something is to be looked at before its time. Cancel safe.
    pub async fn attention(&self) {
        self.inner.attention.notified().await;
    }

    /// What is to be done, each thing once; see [`Finding`].
    pub fn review(&self, member_id: u64, voters: &BTreeSet<u64>) -> Vec<(Subject, Finding)> {
        let mut state = self.inner.state.lock();
        let now = Instant::now();
        let mut reviewer = Reviewer {
            member_id,
            is_copy: self.is_copy(),
            answers_copies: false,
        };
        let hashes = (state.hash_ballots).review(reviewer, voters, now, HASH_PATIENCE);
        // Equal digests would confirm a copy of stored data that is in dispute.
        reviewer.answers_copies = !state.hash_ballots.has_open_dispute();
        let digests = state.ballots.review(reviewer, voters, now, PATIENCE);
        let digests = digests.into_iter().map(|found| (Subject::Digest, found));
        let hashes = hashes.into_iter().map(|found| (Subject::Hash, found));
        digests.chain(hashes).collect()
    }

    /// Digests differ, and neither a majority nor a tie's alarm has followed yet.
    pub fn is_disputed(&self) -> bool {
        self.inner.state.lock().ballots.has_open_dispute()
    }

    /// The same for hashes, where a voter that is down leaves it open for minutes.
    pub fn is_hash_disputed(&self) -> bool {
        self.inner.state.lock().hash_ballots.has_open_dispute()
    }

    /// CORRUPT is raised for this id, or a tie is disarmed. That settles what it was owed.
    pub fn note_alarm(&self, member_id: u64) {
        let mut state = self.inner.state.lock();
        state.ballots.note_alarm(member_id);
        state.hash_ballots.note_alarm(member_id);
        self.inner.attention.notify_one();
    }

    /// A CORRUPT alarm that [`Self::review`] has called for and nobody has raised: another member's
    /// id or 0 for a tie, and the index. The leader of that moment may be lost or wrong.
    pub fn owed_alarm(&self, own_id: u64) -> Option<(u64, u64)> {
        let state = self.inner.state.lock();
        let mut all = (state.ballots.owed_alarms()).chain(state.hash_ballots.owed_alarms());
        all.find(|(member_id, _)| *member_id != own_id)
    }

    /// What this member would say now.
    pub fn own(&self, member_id: u64) -> Option<Vote> {
        let (index, digest) = self.inner.state.lock().ring.newest()?;
        Some(Vote {
            member_id,
            index,
            base: digest.base?,
            value: digest.value,
            is_copy: self.is_copy(),
        })
    }

    /// How this member says that it has stored `value` after the entry at `index`.
    pub fn own_hash(&self, member_id: u64, index: u64, value: u128) -> Vote {
        Vote {
            member_id,
            index,
            base: HASH_BASE,
            value,
            is_copy: self.is_copy(),
        }
    }

    /// Something was applied since digests were last compared.
    pub fn has_news(&self) -> bool {
        let state = self.inner.state.lock();
        let newest = state.ring.newest();
        newest.is_some_and(|(index, _)| index > state.compared)
    }

    /// More was applied since than should go by without a comparison.
    pub fn is_overdue(&self) -> bool {
        let state = self.inner.state.lock();
        let newest = state.ring.newest();
        newest.is_some_and(|(index, _)| index >= state.compared + ENTRIES_BETWEEN_MAX)
    }

    /// Members have digests that cannot be compared, since this was last asked.
    pub fn take_base_unlike(&self) -> bool {
        std::mem::take(&mut self.inner.state.lock().is_base_unlike)
    }

    /// A copy of the recent digests.
    pub fn ring(&self) -> Ring {
        self.inner.state.lock().ring.clone()
    }

    /// For metrics.
    pub fn tally(&self) -> Tally {
        let state = self.inner.state.lock();
        Tally {
            equal_index: state.equal.unwrap_or(0),
            differences_count: state.differences_count,
        }
    }
}

impl Vote {
    /// As it travels through the log.
    fn to_command(self) -> StateDigest {
        StateDigest {
            member_id: self.member_id,
            index: self.index,
            base: self.base,
            digest: self.value.to_le_bytes().to_vec().into(),
        }
    }

    /// The command that says it.
    pub(crate) fn to_request(self, subject: Subject) -> Request {
        match subject {
            Subject::Digest => Request::StateDigest(self.to_command()),
            Subject::Hash => Request::StateHash(StateHash {
                member_id: self.member_id,
                index: self.index,
                hash: self.value.to_le_bytes().to_vec().into(),
            }),
        }
    }

    /// From the log; `None` if the hash is none.
    pub(crate) fn from_hash(command: &StateHash, is_copy: bool) -> Option<Self> {
        let value = <[u8; 16]>::try_from(&command.hash[..]).ok()?;
        Some(Self {
            member_id: command.member_id,
            index: command.index,
            base: HASH_BASE,
            value: u128::from_le_bytes(value),
            is_copy,
        })
    }

    /// From the log; `None` if the digest is none.
    pub(crate) fn from_command(command: &StateDigest, is_copy: bool) -> Option<Self> {
        let value = <[u8; 16]>::try_from(&command.digest[..]).ok()?;
        Some(Self {
            member_id: command.member_id,
            index: command.index,
            base: command.base,
            value: u128::from_le_bytes(value),
            is_copy,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(value: u128) -> Digest {
        let base = Some(0);
        Digest { base, value }
    }

    fn vote(member_id: u64, index: u64, value: u128) -> Vote {
        let base = 0;
        Vote {
            member_id,
            index,
            base,
            value,
            is_copy: false,
        }
    }

    #[test]
    fn commands_read_back_as_written_and_short_digests_are_none() {
        let vote = vote(u64::MAX, 7, u128::MAX - 5);
        let mut command = vote.to_command();
        assert_eq!(Vote::from_command(&command, false), Some(vote));
        command.digest.truncate(15);
        assert_eq!(Vote::from_command(&command, false), None);
        let vote = Vote { base: 0, ..vote };
        let Request::StateHash(mut command) = vote.to_request(Subject::Hash) else {
            panic!("another command");
        };
        assert_eq!(Vote::from_hash(&command, false), Some(vote));
        command.hash.truncate(15);
        assert_eq!(Vote::from_hash(&command, false), None);
    }

    #[test]
    fn a_digest_is_news_once() {
        let agreement = Agreement::new(4, digest(40));
        assert!(agreement.has_news());
        let own = agreement.own(1).unwrap();
        assert_eq!(own, vote(1, 4, 40));
        agreement.hear(1, 5, own);
        agreement.note(5, digest(50));
        assert!(!agreement.has_news(), "the comparison itself is no news");
        agreement.note(6, digest(60));
        assert!(agreement.has_news() && !agreement.is_overdue());
        for index in 7..=5 + ENTRIES_BETWEEN_MAX {
            agreement.note(index, digest(70));
        }
        assert!(agreement.is_overdue());
    }

    #[test]
    fn equal_and_different_digests_are_counted_and_what_is_unlike_is_neither() {
        let agreement = Agreement::new(4, digest(40));
        agreement.hear(1, 5, vote(2, 4, 40));
        agreement.note(5, digest(50));
        agreement.hear(1, 6, vote(2, 5, 51));
        // Not known any more, or not yet.
        agreement.hear(1, 7, vote(2, 3, 1));
        let tally = Tally {
            equal_index: 4,
            differences_count: 1,
        };
        assert_eq!(agreement.tally(), tally);
        assert!(!agreement.take_base_unlike());
        let unlike = Vote {
            base: 3,
            ..vote(2, 5, 51)
        };
        agreement.hear(1, 8, unlike);
        assert!(agreement.take_base_unlike());
        assert!(!agreement.take_base_unlike());
        assert_eq!(agreement.tally(), tally);
    }
}
