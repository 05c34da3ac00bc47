//! Knows what must hold, and looks at every step.
//!
//! - At most one member leads in a term.
//! - A member that leads has every entry that was applied anywhere in earlier terms.
//! - Two logs that hold an entry of one index and term hold the same there and before.
//! - What is applied at an index is the same on every member, for ever, without
//!   holes, and leads to the same state, of the same digest and revision.
//! - Revisions never go back, and each is told once.
//! - A member that comes back, or has received a snapshot, has in its store what the
//!   changes up to that entry have made of it, and every change that is not compacted.
//! - What was answered is not undone: whoever asks later sees no older revision.
//!   From one member that is so for serializable reads too, until it restarts (`asking`).
//! - A change of the membership that was confirmed stays.
//!
//! What the store's changes are is read once, from the member that applies an entry
//! first; all others are compared with it (`changes`), also those of a follower (`ledger`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use quoin_raft::LogId;
use quoin_server::backend::Digest;
use quoin_server::bootstrap::{Observer, Seen};
use quoin_server::mvcc::Store;

use super::archive::SimulatedArchive;
use super::changes::Changes;
use super::ledger::{FOLLOWER, History, IDS_PER_CLUSTER, Ledger, SOURCE};
use super::record::Record;

/// Watches a cluster. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Oracle {
    record: Record,
    known: Arc<Mutex<Known>>,
    /// Locked after `known`.
    ledger: Arc<Mutex<Ledger>>,
    /// The cluster's index in the ledger.
    pub(super) side: usize,
}

/// What an entry was, and the state after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Step {
    term: u64,
    /// Hash of what the entry holds.
    content: u64,
    digest: Digest,
    revision: i64,
}

#[derive(Debug, Default)]
struct Known {
    /// What was applied, from index 1 on.
    applied: Vec<Step>,
    leaders: BTreeMap<u64, u64>,
    /// When a leader was last seen for the first time, milliseconds.
    led_at: u64,
    /// Entries seen in logs by index and term: hash, and the term before.
    logged: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    /// Members that have joined, those that were asked to leave, and those that have.
    joined: BTreeSet<u64>,
    leaving: BTreeSet<u64>,
    left: BTreeSet<u64>,
}

/// What entries hold, as far as comparing goes.
pub(super) fn content(payload: &[u8]) -> u64 {
    (payload.len() as u64) << 32 | u64::from(crc32fast::hash(payload))
}

/// Looks at one member.
#[derive(Debug)]
pub(super) struct Eye {
    pub(super) member: u64,
    pub(super) oracle: Oracle,
    pub(super) archive: Option<Arc<SimulatedArchive>>,
}

impl Observer for Eye {
    fn resumed(&self, at: Option<LogId>, state: &Seen<'_>, is_snapshot: bool) {
        if self.oracle.is_watching() {
            self.oracle.resumed(self.member, at, state, is_snapshot);
        }
    }

    fn applied(&self, at: LogId, content: &[u8], state: &Seen<'_>) {
        if self.oracle.is_watching() {
            self.oracle.applied(self.member, at, content, state);
        }
        if let Some(archive) = &self.archive {
            archive.applied(at.index, content, state.store);
        }
    }
}

impl Oracle {
    pub(super) fn new(record: Record) -> Self {
        Self {
            ledger: Arc::new(Mutex::new(Ledger::new(record.clone()))),
            record,
            known: Arc::default(),
            side: SOURCE,
        }
    }

    /// The oracle of a second cluster, which shares this one's history.
    pub(super) fn for_follower(&self) -> Self {
        self.ledger().is_pair = true;
        Self {
            known: Arc::default(),
            side: FOLLOWER,
            ..self.clone()
        }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// False for a cluster that has returned on old volumes, whose log contradicts what is known.
    pub(super) fn is_watching(&self) -> bool {
        let ledger = self.ledger();
        ledger.survivor != Some(self.side) && (self.side != SOURCE || !ledger.has_etcd_gone_back)
    }

    fn history(&self) -> MappedMutexGuard<'_, History> {
        MutexGuard::map(self.ledger(), |ledger| ledger.history(self.side))
    }

    fn applied(&self, member: u64, at: LogId, bytes: &[u8], state: &Seen<'_>) {
        let step = Step {
            term: at.term,
            content: content(bytes),
            digest: state.digest,
            revision: state.store.revision(),
        };
        self.record
            .note("apply", &[member, at.index, at.term, step.content]);
        let mut known = self.known.lock();
        let place = place(at.index);
        if place == known.applied.len() {
            let before = known.applied.last().map_or(1, |last| last.revision);
            if step.revision < before {
                self.record.violated(|| {
                    format!(
                        "revision {} of entry {at:?} is before {before}",
                        step.revision
                    )
                });
            }
            let read = self.ledger().applied(self.side, before, state.store);
            if let Err(problem) = read {
                self.record
                    .violated(|| format!("changes of entry {at:?}: {problem}"));
            }
            known.applied.push(step);
        }
        let expected = known.applied.get(place).copied();
        drop(known);
        if expected != Some(step) {
            self.record.violated(|| {
                format!("member {member} applied {at:?} as {step:x?}, others as {expected:x?}")
            });
        }
    }

    fn resumed(&self, member: u64, at: Option<LogId>, state: &Seen<'_>, is_snapshot: bool) {
        let kind = if is_snapshot { "install" } else { "resume" };
        let (index, term) = at.map_or((0, 0), |at| (at.index, at.term));
        let revision = state.store.revision();
        self.record
            .note(kind, &[member, index, revision.unsigned_abs()]);
        let known = self.known.lock();
        let expected = match index {
            0 => Some((0, state.digest, 1)),
            _ => known
                .applied
                .get(place(index))
                .map(|step| (step.term, step.digest, step.revision)),
        };
        let found = Some((term, state.digest, revision));
        let content = self.ledger().compare(self.side, state.store);
        drop(known);
        if found != expected {
            self.record.violated(|| {
                format!(
                    "member {member} goes on ({kind}) at entry {index} in state {found:x?}, others \
                     were in {expected:x?}"
                )
            });
        } else if let Err(problem) = content {
            self.record.violated(|| {
                format!("member {member} goes on ({kind}) at entry {index}: {problem}")
            });
        }
    }

    /// Compares what a member has in its store with what the changes say.
    pub(super) fn compare(&self, member: u64, store: &Store) {
        let compared = self.ledger().compare(self.side, store);
        if let Err(problem) = compared {
            self.record
                .violated(|| format!("the store of member {member}: {problem}"));
        }
    }

    /// A member leads, with its log ending at `last`.
    pub(super) fn leads(&self, member: u64, term: u64, last: Option<LogId>) {
        let mut known = self.known.lock();
        let other = *known.leaders.entry(term).or_insert(member);
        known.led_at = self.record.now();
        let newest = known.applied.len() as u64;
        let newest_term = known.applied.last().map_or(0, |step| step.term);
        drop(known);
        if other != member {
            self.record.violated(|| {
                format!("election safety: members {other} and {member} lead in term {term}")
            });
        }
        let end = last.unwrap_or_default();
        if newest_term < term && end.index < newest {
            self.record.violated(|| {
                format!(
                    "leader completeness: member {member} leads in term {term} with a log \
                     up to {end:?}, entry {newest} of term {newest_term} was applied"
                )
            });
        }
    }

    /// When the last leader came, milliseconds.
    pub(super) fn led_at(&self) -> u64 {
        self.known.lock().led_at
    }

    /// Entries of one log, in order; `before` is the term of the entry before them.
    pub(super) fn logged(&self, member: u64, before: Option<u64>, entries: &[(LogId, u64)]) {
        let mut known = self.known.lock();
        let mut before = before;
        for (at, content) in entries {
            let seen = known.logged.entry((at.index, at.term));
            let (other, other_before) = *seen.or_insert((*content, before));
            let is_same = other == *content;
            let follows_same = before.is_none() || other_before.is_none() || before == other_before;
            if !is_same || !follows_same {
                self.record.violated(|| {
                    format!("log matching: the log of member {member} differs at {at:?}")
                });
            }
            before = Some(at.term);
        }
    }

    /// Forgets what can no longer differ.
    pub(super) fn forget_below(&self, index: u64) {
        let mut known = self.known.lock();
        known.logged = known.logged.split_off(&(index, 0));
    }

    /// An operation begins: its answer must not be older than this revision.
    pub(super) fn called(&self) -> i64 {
        self.history().answered
    }

    /// A client was told this revision, as the newest.
    pub(super) fn answered(&self, kind: &str, revision: i64, called: i64) {
        let mut history = self.history();
        history.answered = history.answered.max(revision);
        let newest = history.newest;
        drop(history);
        if revision < called || revision > newest {
            self.record.violated(|| {
                format!(
                    "{kind} was answered from revision {revision}; {called} was answered before \
                     it was asked, and {newest} is the newest that was applied"
                )
            });
        }
    }

    /// Somebody asks for a compaction at this revision.
    pub(super) fn asks_to_compact(&self, revision: i64) {
        let mut history = self.history();
        history.compaction_asked = history.compaction_asked.max(revision);
    }

    /// A member has confirmed a compaction at this revision.
    pub(super) fn compacted(&self, member: u64, revision: i64) {
        let mut history = self.history();
        history.compacted = history.compacted.max(revision);
        if member > IDS_PER_CLUSTER {
            history.compacted_by_follower = history.compacted_by_follower.max(revision);
        }
    }

    /// The revision below which a member must refuse reads. A follower learns of the compactions of
    /// etcd's own clients only by polling, and serves the older revisions until then.
    pub(super) fn compacted_for(&self, member: u64) -> i64 {
        let mut ledger = self.ledger();
        let polls = member > IDS_PER_CLUSTER && ledger.is_of_etcd && !ledger.is_etcd_retired();
        let history = ledger.history(self.side);
        if polls {
            history.compacted_by_follower
        } else {
            history.compacted
        }
    }

    /// Bounds of the compact revision: what was confirmed, and what was asked for.
    pub(super) fn compaction(&self) -> (i64, i64) {
        let history = self.history();
        (history.compacted, history.compaction_asked)
    }

    /// Somebody asks for the removal of a member.
    pub(super) fn asks_to_remove(&self, id: u64) {
        self.known.lock().leaving.insert(id);
    }

    /// A member is confirmed to be added, or removed.
    pub(super) fn changed_members(&self, id: u64, is_added: bool) {
        let mut known = self.known.lock();
        match is_added {
            true => known.joined.insert(id),
            false => known.left.insert(id),
        };
    }

    /// Compares the members at the end with what was confirmed.
    pub(super) fn compare_members(&self, members: &BTreeSet<u64>) {
        let known = self.known.lock();
        let stay: BTreeSet<u64> = known.joined.difference(&known.leaving).copied().collect();
        let left = known.left.clone();
        drop(known);
        if !stay.is_subset(members) || !left.is_disjoint(members) {
            self.record.violated(|| {
                format!("the members are {members:?}; {stay:?} belong to them, {left:?} have left")
            });
        }
    }

    /// The last entry that was applied anywhere, and the digest after it.
    pub(super) fn newest(&self) -> (u64, Digest) {
        let known = self.known.lock();
        let digest = known.applied.last().map(|step| step.digest);
        (known.applied.len() as u64, digest.unwrap_or_default())
    }

    /// All changes.
    pub(super) fn changes<T>(&self, look: impl FnOnce(&Changes) -> T) -> T {
        look(&self.history().changes)
    }
}

fn place(index: u64) -> usize {
    usize::try_from(index.saturating_sub(1)).unwrap_or(usize::MAX)
}
