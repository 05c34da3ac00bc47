//! Decides between a promoted standby's timeline and those of its source, which overlap.
//!
//! The standby has the source's revisions exactly, but under the times of their arrival.

use quoin_base::wall_time::ERROR_MAX;
use quoin_store::mvcc::change_set::Position;

use super::{catalog::Catalog, choice::Target, descent::ancestors};

/// The ids of the timelines that must leave `target` to a standby, or to a standby's source.
pub(super) fn outdone(all: &[Catalog], target: Target) -> Vec<String> {
    let mut ids = Vec::new();
    for standby in all.iter().filter(|it| it.has_followed() && !it.is_disputed) {
        let mut sources = ancestors(standby, all).split_off(1);
        let is_standbys = match target {
            Target::Latest => continue,
            Target::Revision(revision) | Target::Position(Position { revision, .. })
                if revision > last_followed(standby) =>
            {
                continue;
            }
            // The indexes of the two clusters differ.
            Target::Position(position) if position.index > 0 => false,
            Target::Revision(revision) | Target::Position(Position { revision, .. }) => {
                let spans = standby.spans().into_iter();
                spans
                    .map(|it| it.first.to.revision..=it.last.to.revision)
                    .any(|revisions| revisions.contains(&revision))
            }
            Target::Time(time) => {
                // A source that was written after the promotion may still have served clients.
                sources.retain(|it| !goes_on_after(it, time));
                can_date(standby, all, time)
            }
        };
        match is_standbys {
            true => ids.extend(sources.iter().map(|it| it.id().to_owned())),
            false => ids.push(standby.id().to_owned()),
        }
    }
    ids
}

/// False if `catalog` is a standby's, and one of its sources knows the state at `time` better.
pub(super) fn can_date(catalog: &Catalog, all: &[Catalog], time: i64) -> bool {
    let sources = ancestors(catalog, all).split_off(1);
    let Some(source) = sources.first().filter(|_| catalog.has_followed()) else {
        return true;
    };
    let is_before_their_end = sources.iter().any(|it| goes_on_after(it, time));
    let known = catalog.dated().filter(|it| it.time <= time);
    match known.map(|it| it.to.revision).max() {
        Some(reached) if reached > last_followed(catalog) => true,
        Some(reached) => !is_before_their_end && reached >= source.end().revision,
        // The objects have expired, or are under another URL. The standby may have been promoted
        // by then, so the source's last state is no answer.
        None => !is_before_their_end && catalog.timeline.began() <= time,
    }
}

fn last_followed(standby: &Catalog) -> i64 {
    standby.parent.as_ref().map_or(0, |it| it.revision)
}

/// Whether `source` has a change at or after `time`, by a clock that was set.
fn goes_on_after(source: &Catalog, time: i64) -> bool {
    let later = time..=time.saturating_add(ERROR_MAX);
    source.dated().any(|it| later.contains(&it.time))
}
