//! Reads back the objects that a restore of the latest state would read, and keeps none of them.

use std::collections::BTreeSet;

use quoin_archive::{Cause, ReadBack, Unusable};
use quoin_store::mvcc::change_set::Position;

use super::error::{ArchiveError, Fault};
use super::{catalog::Catalog, route::Route};

/// The result of [`probe`].
#[derive(Debug, Default)]
pub struct Probed {
    /// The objects that failed. Without a `failure`, others made up for them.
    pub unusable: Vec<Unusable>,
    /// The furthest position that whole objects lead to.
    pub reached: Option<Position>,
    /// The error with which the restore would end.
    pub failure: Option<ArchiveError>,
}

/// Follows the routes of a restore until one is whole. Blocks.
pub fn probe(catalog: &Catalog, read_back: ReadBack<'_>) -> Probed {
    let (mut usable, mut whole) = (catalog.clone(), BTreeSet::new());
    let mut probed = Probed::default();
    let shortfall = loop {
        let Some(route) = Route::to(catalog, &usable, catalog.end(), catalog.missing_head()) else {
            break catalog.missing_start();
        };
        let mut objects = [&route.base].into_iter().chain(&route.segments);
        let checked = objects.try_for_each(|object| match whole.insert(*object) {
            true => read_back.check(object),
            false => Ok(()),
        });
        let Err(unusable) = checked else {
            probed.reached = Some(route.end);
            match route.shortfall {
                None => return probed,
                shortfall => break shortfall,
            }
        };
        usable.remove(&unusable.name);
        // Older bases would be downloaded for nothing, because a new base is the cure anyway.
        let is_final = unusable.cause != Cause::Content;
        probed.unusable.push(unusable);
        if is_final {
            break None;
        }
    };
    let damaged = probed.unusable.iter().cloned().map(Fault::Damaged);
    let hole = shortfall.filter(|_| probed.unusable.is_empty());
    probed.failure = Some(ArchiveError::Unreachable {
        faults: damaged.chain(hole).collect(),
        reachable: probed.reached.map(|it| it.revision),
    });
    probed
}
