//! Decides whether a promoted standby's timeline can answer for the period in which it followed.
//!
//! It has its source's keys exactly. But it has them under the times of their arrival, and with the
//! users and leases that it had last polled.

use quoin_base::wall_time::ERROR_MAX;

use super::{catalog::Catalog, descent::ancestors};

/// The timeline that knows the state at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Witness {
    /// The given one, which may be no standby's at all.
    Own,
    /// One of its sources.
    Source,
    /// The standby's objects of that time have expired, or are under another URL. So it is unknown
    /// whether it was promoted by then.
    Unknown,
}

/// Compares `catalog` with its ancestors among `all`.
pub(super) fn witness(catalog: &Catalog, all: &[Catalog], time: i64) -> Witness {
    let sources = ancestors(catalog, all).split_off(1);
    let (Some(source), Some(parent)) = (sources.first(), &catalog.parent) else {
        return Witness::Own;
    };
    if !catalog.has_followed() {
        return Witness::Own;
    }
    // Stamps far ahead are those of a clock that was unset.
    let later = time..=time.saturating_add(ERROR_MAX);
    let goes_on = |it: &&Catalog| it.dated().any(|object| later.contains(&object.time));
    match reached(catalog, time) {
        Some(reached) if reached > parent.revision => Witness::Own,
        // The standby has writes that its source did not upload before it was lost.
        Some(reached) if reached > source.end().revision && !sources.iter().any(goes_on) => {
            Witness::Own
        }
        None if catalog.timeline.began() <= time => Witness::Unknown,
        Some(_) | None => Witness::Source,
    }
}

/// Whether `standby` had been switched to by `time`, and `source` may then have followed it in turn.
pub(super) fn has_relieved(standby: &Catalog, source: &Catalog, time: i64) -> bool {
    let parent = standby
        .parent
        .as_ref()
        .filter(|it| it.timeline == source.id());
    parent.is_some_and(|it| reached(standby, time) > Some(it.revision))
        && reached(source, time) < source.followed_until
        && standby.has_source()
}

/// The revision at `time`, as far as the names tell.
fn reached(catalog: &Catalog, time: i64) -> Option<i64> {
    let known = catalog.dated().filter(|it| it.time <= time);
    known.map(|it| it.to.revision).max()
}
