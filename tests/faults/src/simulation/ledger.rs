//! The history that clients see, which a source and its follower share.
//!
//! For a pair of clusters it checks, when an entry is first applied:
//!
//! - Only a cluster that takes writes makes a new revision, and at most one takes them.
//! - A copied revision equals the original, and a seed ends with exactly the source's keys.
//! - A cluster opens with all of the other's revisions, leases and users. It halts only for a
//!   promotion, or because etcd has lost data.
//! - A promoted cluster has a prefix of the history, and goes on with a history of its own.
//! - After a cut, etcd is unfenced only at the operator's word, and gets the writes back only if
//!   equal.

use std::sync::Arc;

use quoin_proto::quoinapipb::MovePhase;
use quoin_server::mvcc::Store;

use super::changes::Changes;
use super::record::Record;
use super::side::{Side, mark_of};

/// The index of the cluster that takes the writes at first.
pub(super) const SOURCE: usize = 0;
/// The index of the cluster that starts empty.
pub(super) const FOLLOWER: usize = 1;
/// The ids of the follower's members are above this.
pub(super) const IDS_PER_CLUSTER: u64 = 0x100;
/// The revisions that a promotion skips.
pub(super) const BUMP: u32 = 1_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    pub(super) changes: Changes,
    /// The highest revision that was applied.
    pub(super) newest: i64,
    /// The highest revision that a client was told.
    pub(super) answered: i64,
    /// The highest revision at which a client has asked for a compaction.
    pub(super) compaction_asked: i64,
    /// The highest revision at which one was confirmed.
    pub(super) compacted: i64,
    /// The same, of those that a member of the follower confirmed.
    pub(super) compacted_by_follower: i64,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    record: Record,
    shared: History,
    /// The promoted cluster, with its history.
    promoted: Option<(usize, History)>,
    pub(super) is_pair: bool,
    /// The source passes for an etcd.
    pub(super) is_of_etcd: bool,
    /// etcd has returned on old volumes (`pair/old_volumes`).
    pub(super) has_etcd_gone_back: bool,
    /// The cluster that was forced from an old volume (`pair/survivor`).
    pub(super) survivor: Option<usize>,
    pub(super) sides: [Side; 2],
    /// etcd's revisions since the latest cut. They can be its own, made while the fence was lifted.
    mirrored: Changes,
    /// Since the latest cut, the operator has allowed that the fence is lifted.
    pub(super) may_unfence: bool,
    /// Every cut asks for reverse replication.
    pub(super) replicates_back: bool,
    /// Each `move back` that has not been answered holds a clone.
    pub(super) backs: Arc<()>,
    /// The last revision that a follower has had in the phase `Following`.
    pub(super) followed: i64,
    /// The cluster that a promotion takes out of `Seeding`. `pair/promotion` checks its keys.
    pub(super) rewound: Option<usize>,
    /// Cuts and returns so far.
    pub(super) switches_count: u64,
    /// When either cluster last changed its phase or settled it, in milliseconds.
    pub(super) changed_at: u64,
}

impl History {
    /// Adds the revisions of `store` that are new.
    fn extend(&mut self, store: &Store, now: u64) -> Result<(), String> {
        let before = self.newest;
        self.newest = before.max(store.revision());
        self.changes.read(store, before, self.newest, now)
    }
}

impl Ledger {
    pub(super) fn new(record: Record) -> Self {
        let shared = History {
            newest: 1,
            answered: 1,
            ..History::default()
        };
        Self {
            record,
            shared,
            ..Self::default()
        }
    }

    pub(super) fn history(&mut self, side: usize) -> &mut History {
        match &mut self.promoted {
            Some((promoted, history)) if *promoted == side => history,
            _ => &mut self.shared,
        }
    }

    /// Takes the next entry of a cluster, which was at the revision `before`.
    pub(super) fn applied(
        &mut self,
        side: usize,
        before: i64,
        store: &Store,
    ) -> Result<(), String> {
        let (now, revision) = (self.record.now(), store.revision());
        if !self.is_pair {
            return self.shared.extend(store, now);
        }
        let took_writes = self.takes_writes(side);
        let old = std::mem::replace(&mut self.sides[side], Side::read(store));
        let mark = &self.sides[side].mark;
        if self.rewound.is_none() && mark.problem.starts_with("a promotion has begun") {
            self.record.count("move-promotion-in-seed");
            (self.rewound, self.promoted) = (Some(side), Some((side, self.shared.clone())));
        }
        if self.rewound == Some(side) {
            return Ok(());
        }
        if mark.phase() == MovePhase::Following {
            self.followed = revision;
        }
        self.check_transition(side, &old, store)?;
        self.check_one_writer()?;
        if side == SOURCE && self.is_etcd_retired() {
            return self.mirrored.read(store, before, revision, now);
        }
        let may_write = took_writes || self.takes_writes(side);
        let is_seeding = self.sides[side].mark.phase() == MovePhase::Seeding;
        let history = self.history(side);
        if revision > history.newest && !may_write {
            return Err(format!(
                "a cluster that takes no writes made revision {revision}"
            ));
        }
        if !is_seeding {
            let after = before.max(store.compact_revision());
            history
                .changes
                .compare_past(store, after, revision.min(history.newest))?;
        }
        history.extend(store, now)
    }

    /// Compares the keys of a store, and its uncompacted past, with the history.
    pub(super) fn compare(&mut self, side: usize, store: &Store) -> Result<(), String> {
        let is_seeding = self.is_pair && mark_of(&store.read()).phase() == MovePhase::Seeding;
        if is_seeding || self.rewound == Some(side) || side == SOURCE && self.has_strays() {
            return Ok(());
        }
        let (history, revision) = (self.history(side), store.revision());
        let (changes, from) = (&history.changes, history.compaction_asked.max(1));
        let compared = changes.compare(store, revision);
        match compared.and_then(|()| changes.compare_past(store, from, revision)) {
            // The disk has died under these reads. The store is compared again at its restart.
            Err(error) if error.contains("scheduled failure of operation") => Ok(()),
            compared => compared,
        }
    }

    /// By the cluster's phase; an etcd's fence is not considered.
    pub(super) fn takes_writes(&self, side: usize) -> bool {
        let phase = self.sides[side].mark.phase();
        phase == MovePhase::Open || phase == MovePhase::None && side == SOURCE
    }

    /// Whether the source is an etcd, and the follower has taken its writes over.
    pub(super) fn is_etcd_retired(&self) -> bool {
        let mark = &self.sides[FOLLOWER].mark;
        mark.is_of_etcd() && !mark.follows()
    }

    /// Whether the retired etcd has a revision that is not in the history.
    pub(super) fn has_strays(&self) -> bool {
        let range = self.sides[FOLLOWER].mark.cut_revision + 1..=self.sides[SOURCE].revision;
        let mut mirrored = self.mirrored.within(&range).peekable();
        mirrored.peek().is_some() && !mirrored.eq(self.shared.changes.within(&range))
    }

    fn check_one_writer(&self) -> Result<(), String> {
        let is_guarded =
            self.is_etcd_retired() && (self.sides[SOURCE].has_alarm || self.may_unfence);
        let are_open = self.takes_writes(SOURCE) && self.takes_writes(FOLLOWER);
        match are_open && !is_guarded && self.promoted.is_none() {
            true => Err("both clusters take writes".into()),
            false => Ok(()),
        }
    }

    fn check_transition(&mut self, side: usize, old: &Side, store: &Store) -> Result<(), String> {
        use MovePhase::{Cutting, Deposed, Following, Open, Returning, Seeding};
        let mark = self.sides[side].mark.clone();
        if mark.is_halted && !self.has_etcd_gone_back {
            return Err(format!("the follower has halted: {}", mark.problem));
        }
        if mark.stray_revision > 0 && old.mark.stray_revision == 0 {
            self.record.count("move-stray");
        }
        if (mark.epoch, mark.unsettled) != (old.mark.epoch, old.mark.unsettled) {
            self.changed_at = self.record.now();
            self.record.tell(|| format!("cluster {side}: {mark:?}"));
        }
        let (kind, checked) = match (old.mark.phase(), mark.phase()) {
            _ if mark.epoch == old.mark.epoch => return Ok(()),
            (MovePhase::None, Seeding) => ("move-seed", Ok(())),
            (_, Seeding) => ("move-reseed", Ok(())),
            (Seeding, _) => return self.shared.changes.compare_index(store),
            (Cutting, Following) | (Returning, Open) => ("move-fallback", Ok(())),
            (Following | Cutting, Open) if mark.is_promoted => {
                ("move-promotion", self.fork(side, store))
            }
            (_, Open) if mark.is_of_etcd() => ("move-cut-from-etcd", self.check_opening(side, old)),
            (Following | Cutting, Open) => ("move-switch", self.check_opening(side, old)),
            (Returning, Following) => ("move-back", self.check_return()),
            (_, Deposed) if self.promoted.is_none() => {
                return Err("deposed without a promotion".into());
            }
            _ => return Ok(()),
        };
        self.record.count(kind);
        checked
    }

    fn check_opening(&mut self, side: usize, old: &Side) -> Result<(), String> {
        let (own, other) = (&self.sides[side], &self.sides[1 - side]);
        self.switches_count += 1;
        let is_asked = self.replicates_back || Arc::strong_count(&self.backs) > 1;
        self.may_unfence = own.mark.has_way_back() && is_asked;
        if own.mark.is_of_etcd() && !other.has_alarm {
            return Err("the cluster opens, and etcd has no fence".into());
        }
        // The entry can bring the last rows, or the first writes of clients.
        if own.mark.cut_revision != other.revision || ![&own.rows, &old.rows].contains(&&other.rows)
        {
            return Err(format!(
                "the cluster opens without its source's state: {own:?}, {other:?}"
            ));
        }
        Ok(())
    }

    fn check_return(&mut self) -> Result<(), String> {
        self.switches_count += 1;
        let [etcd, own] = &self.sides;
        let lacks_row = own.rows.keys().any(|key| !etcd.rows.contains_key(key));
        if self.has_strays() || etcd.revision != own.revision || lacks_row {
            return Err(format!(
                "the cluster returns to an etcd that differs: {own:?}, {etcd:?}"
            ));
        }
        self.mirrored = Changes::default();
        Ok(())
    }

    /// Gives a promoted cluster its own history.
    fn fork(&mut self, side: usize, store: &Store) -> Result<(), String> {
        let kept = self.sides[side].mark.cut_revision;
        let bumped = kept + i64::from(BUMP);
        let mut history = History {
            changes: self.shared.changes.prefix(kept),
            newest: bumped,
            answered: bumped,
            compaction_asked: bumped,
            compacted: bumped,
            compacted_by_follower: 0,
        };
        history.extend(store, self.record.now())?;
        history.changes.compare_index(store)?;
        self.promoted = Some((side, history));
        Ok(())
    }
}
