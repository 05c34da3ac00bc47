//! Compares a timeline with what a standby or a restored cluster remembers of its source.
//!
//! Such a cluster has its source's revisions, but epochs of its own. A timeline's id proves no
//! descent, because a clone keeps it in another archive. But a clone begins with an election, so
//! two histories are the same up to the end of the last epoch that both have.

use quoin_proto::quoinapipb::HistoryPoint;
use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{Ancestry, EpochId, Point};

use super::{catalog::Catalog, descent::ancestors};

/// What a cluster knows of one source.
#[derive(Clone, Debug)]
pub struct Inheritance {
    /// The id of the source's timeline.
    pub timeline: String,
    /// The last known revision of each of some epochs, newest first. Term 0 is unknown.
    pub points: Vec<HistoryPoint>,
}

/// A state that was read from an archive.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    /// Its timeline.
    pub catalog: &'a Catalog,
    /// Its revision there.
    pub revision: i64,
    /// It was found by a time, so it is wrong if the source had made a later one by then.
    pub is_by_time: bool,
}

impl Inheritance {
    /// Whether a standby with this source has had `wanted`, which is of one of `all`.
    pub fn has_copied(&self, wanted: Wanted<'_>, all: &[Catalog]) -> bool {
        let Some(tip) = all.iter().find(|it| it.id() == self.timeline) else {
            return false;
        };
        let mut last = self.reached();
        if self.is_comparable(tip) && !self.shares(tip, wanted) {
            return false;
        }
        for timeline in ancestors(tip, all) {
            if timeline.id() == wanted.catalog.id() {
                return wanted.revision <= last;
            }
            let parent = (timeline.parent.as_ref()).filter(|_| !timeline.is_parent_presumed());
            last = last.min(parent.map_or(0, |it| it.revision));
        }
        false
    }

    /// Whether `wanted` bears this source's id, and the epochs do not show that the source had it.
    pub fn doubts(&self, wanted: Wanted<'_>) -> bool {
        let catalog = wanted.catalog;
        catalog.id() == self.timeline
            && self.is_comparable(catalog)
            && !self.shares(catalog, wanted)
    }

    /// Whether `wanted` is in doubt, and its timeline has left the history that the source had.
    pub fn refutes(&self, wanted: Wanted<'_>) -> bool {
        let is_forked = |it| matches!(place(wanted.catalog, it), Ancestry::Forked { .. });
        self.doubts(wanted) && self.points.iter().any(is_forked)
    }

    /// The source's last revision that the cluster has, if that is known.
    pub fn last_revision(&self) -> Option<i64> {
        Some(self.reached()).filter(|it| *it > 0)
    }

    fn reached(&self) -> i64 {
        self.points.first().map_or(0, |it| it.revision)
    }

    /// A cluster has no epochs before it is finalized, and a timeline lists only its last ones.
    fn is_comparable(&self, catalog: &Catalog) -> bool {
        (self.points.iter()).any(|it| place(catalog, it) != Ancestry::Unknown)
    }

    /// Whether the writer of `catalog` had not left the known part of the source's history by
    /// `wanted`. Beyond that part, the source may have run beside the cluster.
    fn shares(&self, catalog: &Catalog, wanted: Wanted<'_>) -> bool {
        let theirs = catalog.lineage.epochs();
        let common = self.points.iter().find_map(|point| {
            let epoch = theirs.iter().find(|it| it.id == epoch_of(point))?;
            Some((point.revision, epoch.end.map(|end| end.revision)))
        });
        let Some((own_end, their_end)) = common else {
            return false;
        };
        let shared = own_end.min(their_end.unwrap_or(i64::MAX));
        // An idle clone stays at the last shared revision, while its original goes on.
        let may_be_behind = wanted.is_by_time && their_end.is_some() && shared < self.reached();
        wanted.revision < shared || wanted.revision == shared && !may_be_behind
    }
}

fn epoch_of(point: &HistoryPoint) -> EpochId {
    let (term, nonce) = (point.term, point.nonce);
    EpochId { term, nonce }
}

fn place(catalog: &Catalog, point: &HistoryPoint) -> Ancestry {
    let (epoch, position) = (epoch_of(point), Position::of_revision(point.revision));
    (catalog.lineage).ancestry(catalog.end(), Point { epoch, position })
}
