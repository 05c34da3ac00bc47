//! The ancestry of a state, which answers whether a copy of the data belongs to the same history.
//!
//! A disk snapshot, a clone or `--force-new-cluster` keeps the cluster id, and reuses terms and
//! revisions. But every such fork begins with an election. So the entries of each term form an
//! [`Epoch`] with a random id, and the state lists its last epochs. A copy remembers a [`Point`],
//! and [`Lineage::ancestry`] places that point. Bytes: docs/formats/backend.md.
//!
//! Epochs begin when a cluster is finalized (docs/decisions/0011-epochs.md). These callers ask, and
//! act on a fork:
//!
//! - `duties/archive/fork` begins a timeline, and `offline/archive/catalog` leaves the objects out.
//! - `raft/history`, through `bootstrap/witness`, stops a forked member as a peer connects.
//! - `service/handlers/ancestry` tells a client that the cluster does not continue its copy.
//! - `offline/archive/inheritance` tells a restored cluster's or a standby's past from a clone's.
//! - `offline/redundancy` keeps the data that a removed member has set aside.
//! - `offline/fork` keeps a recovery from mixing directories.

use bytes::{Buf, Bytes};
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::{WriteTransaction, change_set::Position};
use crate::backend::{self, FOUNDING_ROW, LINEAGE_ROW, Table};

/// The epochs in a list. The row is rewritten at each election, and takes about 4 KiB when full.
pub const EPOCHS_MAX: usize = 128;

/// The newest epochs stay even if they made no revision, because recent copies name them.
const RECENT_EPOCHS_COUNT: usize = 64;

/// Names one term of one history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, prost::Message)]
pub struct EpochId {
    /// The Raft term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Differs between two histories that have each elected a leader for this term.
    #[prost(fixed64, tag = "2")]
    pub nonce: u64,
}

/// The committed entries of one leader.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
pub struct Epoch {
    /// Unique among all histories.
    #[prost(message, required, tag = "1")]
    pub id: EpochId,
    /// The revision and log index of its last entry; `None` until a later term is applied.
    #[prost(message, optional, tag = "2")]
    pub end: Option<Position>,
}

/// A state as a copy remembers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The epoch that had reached `position`. An earlier one may have made that position.
    pub epoch: EpochId,
    /// The copy has no later change. With index 0, only the revision is compared.
    pub position: Position,
}

/// The relation of a [`Point`] to a state. Only `Ancestor` proves that the state has its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ancestry {
    /// The state has every change up to the point.
    Ancestor,
    /// The point is beyond the state, and does not contradict it. If the state is current, as
    /// after a read barrier, the point is of another history.
    Ahead,
    /// The point has entries that the state's history will never have.
    Forked {
        /// The two histories share no later revision; `None` if the list does not go back so far.
        revision: Option<i64>,
    },
    /// The list is empty, or may have dropped the point's epoch.
    Unknown,
}

/// The last epochs of a history. It is empty until the cluster's upgrade is finalized.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
pub struct Lineage {
    /// Ascending by term. All but the last have ended.
    #[prost(message, repeated, tag = "1")]
    epochs: Vec<Epoch>,
    /// The highest term whose epoch was dropped from the list; 0 if none was.
    #[prost(uint64, tag = "2")]
    dropped_term: u64,
}

/// The revision and the log index of the last entry in `view`.
pub fn reached(view: &backend::ReadTransaction) -> Position {
    Position {
        revision: view.revision(),
        index: view.applied().map_or(0, |at| at.index),
    }
}

/// A nonce that differs between two bootstraps with the same flags. The second one has no epochs
/// while a founder is missing. `None` if an earlier release applied the first entries.
pub fn founding(view: &backend::ReadTransaction) -> Option<u64> {
    let mut row = view.row(Table::Meta, FOUNDING_ROW)?;
    let (index, nonce) = (row.try_get_u64().ok()?, row.try_get_u64().ok()?);
    // A recovery copies the former cluster's row, but begins its digest at a later index.
    (index > view.digest().base?).then_some(nonce)
}

/// Records the [`founding`] in the entry `index`.
pub fn set_founding(tx: &mut WriteTransaction, index: u64, nonce: u64) {
    let row = [index, nonce].map(u64::to_be_bytes);
    tx.put_row(Table::Meta, FOUNDING_ROW, row.as_flattened());
}

impl Lineage {
    /// The list of the state in `view`, which stands at [`reached`].
    pub fn read(view: &backend::ReadTransaction) -> Self {
        Self::of_row(view.row(Table::Meta, LINEAGE_ROW))
    }

    /// A row that does not decode gives the empty list, which proves no ancestry.
    pub(super) fn of_row(row: Option<Bytes>) -> Self {
        Self::decode(row.unwrap_or_default()).unwrap_or_default()
    }

    /// Ends the last epoch at `reached`, unless it has ended already.
    pub fn end(&mut self, reached: Position) {
        if let Some(last) = self.epochs.last_mut() {
            last.end.get_or_insert(reached);
        }
    }

    /// Begins an epoch. A full list drops its oldest epoch without a revision, or else its oldest.
    pub fn begin(&mut self, id: EpochId) {
        debug_assert!(self.last().is_none_or(|last| last.end.is_some()));
        debug_assert!(self.last().is_none_or(|last| last.id.term < id.term));
        if self.epochs.len() >= EPOCHS_MAX {
            let revision = |at: usize| self.epochs[at].end.map(|end| end.revision);
            let mut older = 1..EPOCHS_MAX - RECENT_EPOCHS_COUNT;
            let idle = older.find(|at| revision(*at) == revision(at - 1));
            let dropped = self.epochs.remove(idle.unwrap_or(0));
            self.dropped_term = self.dropped_term.max(dropped.id.term);
        }
        self.epochs.push(Epoch { id, end: None });
    }

    /// Whether every state of this history has epochs once it has applied an entry of `term`.
    pub fn began_before(&self, term: u64) -> bool {
        self.epochs
            .first()
            .is_some_and(|first| first.id.term < term)
    }

    /// Oldest first.
    pub fn epochs(&self) -> &[Epoch] {
        &self.epochs
    }

    /// The newest epoch.
    pub fn last(&self) -> Option<Epoch> {
        self.epochs.last().copied()
    }

    /// The point of a state that has this list and stands at `reached`.
    pub fn point(&self, reached: Position) -> Option<Point> {
        self.last().map(|last| Point {
            epoch: last.id,
            position: last.end.unwrap_or(reached),
        })
    }

    /// Places `point` relative to a state that has this list and stands at `reached`.
    pub fn ancestry(&self, reached: Position, point: Point) -> Ancestry {
        let Some(last) = self.last() else {
            return Ancestry::Unknown;
        };
        let Point { epoch, position } = point;
        let is_within =
            |end: Position| position.revision <= end.revision && position.index <= end.index;
        let forked_after = |shared: Option<&Epoch>| Ancestry::Forked {
            revision: shared.and_then(|it| it.end).map(|end| end.revision),
        };
        match self.epochs.iter().find(|it| it.id == epoch) {
            Some(own) if is_within(own.end.unwrap_or(reached)) => Ancestry::Ancestor,
            Some(own) if own.end.is_none() => Ancestry::Ahead,
            Some(own) => forked_after(Some(own)),
            None if epoch.term > last.id.term => Ancestry::Ahead,
            None if epoch.term <= self.dropped_term => Ancestry::Unknown,
            None => forked_after(self.epochs.iter().rfind(|it| it.id.term < epoch.term)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(revision: i64, index: u64) -> Position {
        Position { revision, index }
    }

    fn point(term: u64, nonce: u64, position: Position) -> Point {
        let epoch = EpochId { term, nonce };
        Point { epoch, position }
    }

    /// Each pair is a term, and the position at which it began. All nonces are 7.
    fn lineage(terms: impl IntoIterator<Item = (u64, Position)>) -> Lineage {
        let mut lineage = Lineage::default();
        for (term, start) in terms {
            lineage.end(start);
            lineage.begin(EpochId { term, nonce: 7 });
        }
        lineage
    }

    #[test]
    fn a_point_is_an_ancestor_only_within_its_own_epoch() {
        let own = lineage([(2, at(1, 1)), (4, at(10, 20))]);
        let forked = Ancestry::Forked { revision: Some(10) };
        for (point, expected) in [
            (point(2, 7, at(10, 20)), Ancestry::Ancestor),
            (point(4, 7, at(15, 0)), Ancestry::Ancestor),
            // A write, and then a change of a user, that the next leader lacked.
            (point(2, 7, at(11, 0)), forked),
            (point(2, 7, at(10, 21)), forked),
            // Elections that only the other history has held.
            (point(3, 7, at(10, 21)), forked),
            (point(4, 8, at(12, 22)), forked),
            (point(2, 8, at(1, 2)), Ancestry::Forked { revision: None }),
            (point(4, 7, at(16, 0)), Ancestry::Ahead),
            (point(5, 7, at(12, 0)), Ancestry::Ahead),
        ] {
            assert_eq!(own.ancestry(at(15, 30), point), expected, "{point:?}");
            let unknown = Lineage::default().ancestry(at(15, 30), point);
            assert_eq!(unknown, Ancestry::Unknown);
        }
    }

    #[test]
    fn elections_without_writes_do_not_displace_the_epochs_with_writes() {
        let own = lineage((1..1000).map(|term| (term, at(term.min(4) as i64, term))));
        assert_eq!(own.epochs.len(), EPOCHS_MAX);
        let of = |term| own.ancestry(at(4, 1000), point(term, 7, at(2, 0)));
        assert_eq!([1, 3, 990].map(of), [Ancestry::Ancestor; 3]);
        assert_eq!(of(500), Ancestry::Unknown);
    }
}
