//! Follows a timeline's recorded parents, which tells its cluster's past from that of a drill.
//!
//! Ownership says which timeline an unattended restore takes. It does not say whose data that
//! timeline continues: a drill may have owned the archive before production was restored. Nor
//! does the order of the owners, since an earlier one may be a test cluster or a rehearsal.

use quoin_archive::Parent;
use quoin_failpoint::planted;
use quoin_store::mvcc::change_set::Position;

use super::REVISION_BUMP;
use super::{catalog::Catalog, role::Role};

/// How a timeline's cluster came by the data of its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    /// It has left the parent, if it has the same id: the parent's later writes may be a clone's.
    Continued,
    /// From a backup, or from directories that may lack writes. Later writes are the parent's own.
    Restored,
    /// From directories that had every write, so the parent's later writes are a clone's.
    Complete,
    /// As a standby of the parent's cluster, or of another with that cluster's id.
    Presumed,
}

/// A timeline that begins beyond its parent's end. No object dates the writes in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sequel {
    /// Its id.
    pub timeline: String,
    /// The first revision that can be restored with those writes.
    pub revision: i64,
}

/// The revisions between a timeline and its child.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handover {
    /// The child has its parent's history at least up to here.
    recorded: i64,
    /// The child's first revision.
    first: i64,
}

impl Handover {
    fn to(child: &Catalog) -> Option<Self> {
        Some(Self {
            recorded: child.parent.as_ref()?.revision,
            first: child.first_revision(),
        })
    }

    /// The writes in between, which may have come before or after each bump. An unusual bump passes
    /// for writes, which only makes a reader doubt.
    fn unlisted_count(self) -> i64 {
        (self.first - self.recorded).max(0) % REVISION_BUMP
    }

    /// Whether a bump has passed over `revision`, wherever those writes came.
    pub(super) fn skips(self, revision: i64) -> bool {
        revision < self.first && (revision - self.recorded) % REVISION_BUMP > self.unlisted_count()
    }
}

/// The fields of a [`Catalog`] that depend on whose past is read.
struct View {
    is_disputed: bool,
    inherited: Option<Position>,
    kept: Option<i64>,
    forked_after: Option<Position>,
    restored_from: Option<i64>,
    sequel: Option<Sequel>,
    handover: Option<Handover>,
    follower: Option<(String, i64)>,
}

/// `tip`, and then each recorded parent that is among `all`.
pub(super) fn ancestors<'a>(tip: &'a Catalog, all: &'a [Catalog]) -> Vec<&'a Catalog> {
    let mut line = vec![tip];
    while let Some(parent) = line.last().and_then(|child| parent_of(child, all))
        && line.iter().all(|it| it.id() != parent.id())
    {
        line.push(parent);
    }
    line
}

/// Whether the recorded parents of two timelines meet, even at one that is no longer among `all`.
pub fn are_related(one: &Catalog, other: &Catalog, all: &[Catalog]) -> bool {
    let origin = |tip| {
        let oldest = ancestors(tip, all).pop().unwrap_or(tip);
        (oldest.parent.as_ref()).map_or(oldest.id(), |it| it.timeline.as_str())
    };
    origin(one) == origin(other)
}

/// Marks what a reader of the past of the timeline `tip` takes only by name: the timelines from
/// which `tip` is not known to descend, and the branches that its ancestors have left.
pub fn view_from(catalogs: &mut [Catalog], tip: Option<&str>) {
    let tip = catalogs.iter().find(|it| Some(it.id()) == tip);
    let mut line = tip.map_or_else(Vec::new, |tip| ancestors(tip, catalogs));
    if let Some(last) = line.iter().position(|it| it.is_parent_presumed()) {
        line.truncate(last + 1);
    }
    let viewed = Vec::from_iter(catalogs.iter().map(|it| {
        let mut children = line.iter().filter(|it| !it.is_parent_presumed());
        let child =
            children.find(|child| parent_of(child, catalogs).map(Catalog::id) == Some(it.id()));
        let inherited = child
            .and_then(|it| it.parent.as_ref())
            .map(Parent::position);
        // A cluster can be restored from a standby's timeline to before that one's own fork.
        let later = line.iter().take_while(|later| later.id() != it.id());
        let forks = later.filter_map(|later| Some(later.parent.as_ref()?.revision));
        let is_past = line.iter().any(|ancestor| ancestor.id() == it.id())
            || line.is_empty()
            || planted!("archive-descent-ignored");
        View {
            is_disputed: !is_past,
            inherited,
            kept: inherited.and(forks.min()),
            forked_after: fork_in(it, catalogs).map(|fork| fork.max(inherited.unwrap_or_default())),
            restored_from: first_restore_of(it, catalogs),
            sequel: child.and_then(|child| sequel_of(it, child)),
            handover: child.and_then(|it| Handover::to(it)),
            follower: child
                .filter(|it| it.has_followed())
                .map(|it| (it.id().to_owned(), it.first_revision())),
        }
    }));
    for (catalog, view) in catalogs.iter_mut().zip(viewed) {
        catalog.is_disputed = view.is_disputed;
        catalog.inherited = view.inherited;
        catalog.kept = view.kept;
        catalog.forked_after = view.forked_after;
        catalog.restored_from = view.restored_from;
        catalog.sequel = view.sequel;
        catalog.handover = view.handover;
        catalog.follower = view.follower;
    }
}

/// While `rival` contests the owner, either may be production, so only their common past is safe.
/// The rival's own timeline comes with a warning.
pub(super) fn narrow_to_common_past(catalogs: &mut [Catalog], rival: &str) {
    let Some(rival) = catalogs.iter().find(|it| it.id() == rival) else {
        return;
    };
    let line = ancestors(rival, catalogs).into_iter();
    let line = Vec::from_iter(line.map(|it| it.id().to_owned()));
    for catalog in catalogs {
        catalog.is_disputed |= line.iter().all(|id| id != catalog.id());
    }
}

fn parent_of<'a>(child: &Catalog, all: &'a [Catalog]) -> Option<&'a Catalog> {
    let id = &child.parent.as_ref()?.timeline;
    all.iter().find(|it| it.id() == id)
}

fn sequel_of(parent: &Catalog, child: &Catalog) -> Option<Sequel> {
    let handover = Handover::to(child)?;
    let base = child
        .bases
        .first()
        .map_or(child.first_revision(), |it| it.to.revision);
    (handover.recorded + handover.unlisted_count() > parent.end().revision).then(|| Sequel {
        timeline: child.id().to_owned(),
        revision: base.max(handover.recorded),
    })
}

/// See [`Catalog::restored_from`].
fn first_restore_of(catalog: &Catalog, all: &[Catalog]) -> Option<i64> {
    let is_restored =
        |it: &&Catalog| it.role != Role::Copy && it.has_source() && !it.was_standby_of(catalog);
    let parents = all
        .iter()
        .filter(is_restored)
        .filter_map(|it| it.parent.as_ref());
    let own = parents.filter(|it| it.timeline == catalog.id());
    own.map(|it| it.revision).min()
}

/// The position after which the cluster of `catalog` has gone on in a later timeline.
fn fork_in(catalog: &Catalog, all: &[Catalog]) -> Option<Position> {
    let cluster_id = |it: &Catalog| it.head.as_ref().map(|head| head.cluster_id);
    let has_left = |it: &&Catalog| match it.link {
        Link::Continued => cluster_id(it) == cluster_id(catalog),
        Link::Restored | Link::Presumed => false,
        Link::Complete => true,
    };
    let later = all.iter().filter(|it| it.role > catalog.role);
    let forks = later.filter(has_left).filter_map(|it| it.parent.as_ref());
    let own = forks.filter(|it| it.timeline == catalog.id());
    own.map(Parent::position).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_numbers_that_no_order_of_writes_and_bumps_uses_are_skipped() {
        const B: i64 = REVISION_BUMP;
        let asked = [2, 3, 5, 6, B + 2, B + 3, B + 5, B + 6, 2 * B + 6];
        for (first, expected) in [
            (3, &[][..]),
            (1_000_003, &[]),
            (B + 3, &[5, 6, B + 2]),
            (B + 5, &[6, B + 2]),
            (2 * B + 5, &[6, B + 2, B + 6]),
        ] {
            let handover = Handover { recorded: 3, first };
            let skipped = Vec::from_iter(asked.into_iter().filter(|it| handover.skips(*it)));
            assert_eq!(skipped, expected, "{first}");
        }
    }
}
