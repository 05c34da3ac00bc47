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
    /// The standby has no object of that time: it has expired, is under another URL, or was never
    /// uploaded. So it is unknown whether the standby was promoted by then.
    Unknown,
}

/// Compares `catalog` with its ancestors among `all`.
pub(super) fn witness(catalog: &Catalog, all: &[Catalog], time: i64) -> Witness {
    let sources = ancestors(catalog, all).split_off(1);
    let (Some(source), Some(parent)) = (sources.first(), &catalog.parent) else {
        return Witness::Own;
    };
    let cut = parent.revision;
    // Stamps far ahead are those of a clock that was unset.
    let later = time..=time.saturating_add(ERROR_MAX);
    let next_of = |it: &Catalog| {
        let objects = it.dated().filter(|object| later.contains(&object.time));
        objects.map(|object| object.to.revision).min()
    };
    // A source that boots again after the promotion stamps its backlog, and expires leases.
    let sources_next = sources.iter().filter_map(|it| next_of(it)).min();
    let reached = reached(catalog, time);
    if !catalog.has_followed() {
        let began_promoted = catalog.was_standby_of(source);
        return match began_promoted && reached.is_none() && sources_next >= Some(cut) {
            true => Witness::Unknown,
            false => Witness::Own,
        };
    }
    let Some(reached) = reached else {
        return match catalog.timeline.began() <= time {
            true => Witness::Unknown,
            false => Witness::Source,
        };
    };
    let still_followed = next_of(catalog).is_some_and(|next| next <= cut);
    // After a planned switch no gap follows, and the segment's own stamps tell the two sides apart.
    let has_opened_next = || {
        let next = catalog.segments.iter().find(|it| it.time > time);
        next.is_some_and(|it| it.from.revision <= cut && cut < it.to.revision)
    };
    match sources_next {
        _ if reached > cut => Witness::Own,
        _ if (reached == cut || sources_next.is_none()) && has_opened_next() => Witness::Own,
        // The standby has writes that its source did not upload before it was lost.
        None if reached > source.end().revision => Witness::Own,
        Some(_) if !still_followed => Witness::Unknown,
        Some(_) if has_hole_at(source, time) => Witness::Own,
        Some(_) | None => Witness::Source,
    }
}

fn has_hole_at(catalog: &Catalog, time: i64) -> bool {
    let spans = catalog.spans();
    let last = spans.iter().rfind(|it| it.first.time <= time);
    last.is_some_and(|it| it.last.time < time && catalog.fault_after(it.last.to).is_some())
}

/// Whether `standby` took the writes at `time`, and `source` may then have followed it in turn.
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
