//! Finds the base and the segments that lead to a target, or as near to it as possible.

use quoin_archive::{Object, chain};
use quoin_store::mvcc::change_set::Position;

use super::error::{ArchiveError, Fault};
use super::{catalog::Catalog, choice::Target, moment::position_at, reader::Reader};

/// The objects to read.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) base: Object,
    /// They may overlap, and the last may go beyond `end`.
    pub(super) segments: Vec<Object>,
    /// The target's position, or the last one before it that the objects reach.
    pub(super) end: Position,
    /// Set if `end` is not the target, or may not be.
    pub(super) shortfall: Option<Fault>,
}

impl Route {
    /// `usable` is `listed` without the objects that were found damaged. The error is
    /// `Unreachable` if no base precedes the target.
    pub(super) fn plan(
        listed: &Catalog,
        usable: &Catalog,
        reader: &Reader,
        target: Target,
    ) -> Result<Self, ArchiveError> {
        if let Some(fault) = listed.unreadable.clone() {
            // Without its lineage, the objects could be of two histories.
            return Err(ArchiveError::Unreachable {
                faults: vec![fault],
                reachable: None,
            });
        }
        let (goal, doubt) = match target {
            Target::Latest => (listed.end(), listed.missing_head()),
            Target::Revision(revision) => (first_position_of(usable, revision), None),
            Target::Position(position) => (position, None),
            Target::Time(time) => position_at(listed, usable, reader, time)?,
        };
        Self::to(listed, usable, goal, doubt).ok_or_else(|| {
            let oldest = usable.bases.first();
            let begins = oldest.map(|base| Fault::Begins {
                revision: base.to.revision,
                time: base.time,
            });
            let known = listed.missing_start().into_iter().chain(begins);
            let mut faults = Vec::from_iter(known);
            if faults.is_empty() && listed.bases.is_empty() {
                // An operator has deleted the folder, or its first base has not arrived.
                let base = Fault::MissingBase(listed.first_revision());
                faults.push(listed.missing_head().unwrap_or(base));
            }
            ArchiveError::Unreachable {
                faults,
                reachable: None,
            }
        })
    }

    /// `None` if no base precedes `goal`. `doubt` is a reason why `goal` may be the wrong one.
    pub(super) fn to(
        listed: &Catalog,
        usable: &Catalog,
        goal: Position,
        doubt: Option<Fault>,
    ) -> Option<Self> {
        let base = *usable.bases.iter().rfind(|base| base.to <= goal)?;
        // A long segment that was uploaded again may know the rows only at its end. So the route
        // ends with the shortest segment that has the goal, if it can.
        let shortest = usable
            .segments
            .iter()
            .find(|it| it.from < goal && goal <= it.to);
        let count = usable
            .segments
            .partition_point(|it| Some(it.to) <= shortest.map(|it| it.to));
        let mut segments = chain(&usable.segments[..count], base.to, goal);
        if segments.last().unwrap_or(&base).to < goal {
            segments = chain(&usable.segments, base.to, goal);
        }
        let end = goal.min(segments.last().unwrap_or(&base).to);
        let hole = || listed.fault_after(end).unwrap_or(Fault::Ends(end.revision));
        let shortfall = (end < goal).then(hole).or(doubt);
        Some(Self {
            base,
            segments,
            end,
            shortfall,
        })
    }
}

/// A span may begin some entries after the request that made its first revision.
fn first_position_of(catalog: &Catalog, revision: i64) -> Position {
    let position = Position::of_revision(revision);
    let span = catalog
        .spans()
        .into_iter()
        .find(|span| span.last.to >= position);
    let start = span.map(|span| span.first.to);
    start
        .filter(|start| start.revision == revision)
        .unwrap_or(position)
}
