//! Finds what was copied back into a timeline's past after its cluster had stopped.
//!
//! That cluster would have reported it. An operator who names no timeline does not accept the loss,
//! so the restored cluster must report it instead.

use quoin_archive::{Error, Outlived, Owner, Parent, SeenRecords, Waivers};
use quoin_offline::archive::{Catalog, Position, Role};

/// Objects of `timeline` that the restored timeline's cluster has never seen.
pub(super) struct Late<'a> {
    timeline: &'a Catalog,
    /// The writes after this position; `None` for a record of a standby.
    after: Option<Position>,
}

/// Blocks.
pub(super) fn find<'a>(
    restored: &Catalog,
    catalogs: &'a [Catalog],
    owner: &Owner,
) -> Result<Vec<Late<'a>>, Error> {
    let mut line = Vec::from_iter(owner.line.iter().map(String::as_str));
    if !line.contains(&restored.id()) {
        line.push(restored.id());
    }
    // The new owner looks no further back.
    let watched = &line[line.len().saturating_sub(Owner::FORMERS_MAX)..];
    let place = watched.iter().position(|id| *id == restored.id());
    let find = |id: &&str| catalogs.iter().find(|it| it.id() == *id);
    let past = Vec::from_iter(
        watched[..place.map_or(0, |it| it + 1)]
            .iter()
            .filter_map(find),
    );
    // An ancestor that never was the owner links the restored timeline to one that was.
    let parent = |it: &&Catalog| find(&it.parent.as_ref()?.timeline.as_str());
    let ancestors = std::iter::successors(Some(restored), parent).take(catalogs.len());
    let links =
        Vec::from_iter(ancestors.take_while(|it| !owner.line.iter().any(|id| id == it.id())));
    let mut late = Vec::new();
    for (place, &timeline) in past.iter().enumerate() {
        let later = &past[place + 1..];
        // A list that cannot be read, as in cold storage, is not inherited.
        let list = |it: &&Catalog| Waivers::of(&it.timeline).unwrap_or_default();
        let waivers = later.iter().rev().find_map(list);
        let is_waived = (waivers.as_ref()).is_some_and(|it| it.has_writes_of(&timeline.timeline));
        let after = known_end(timeline, &[later, &links].concat());
        if !is_waived && after.is_some_and(|it| it < timeline.end()) {
            late.push(Late { timeline, after });
        }
        if waivers.is_some_and(|it| it.lacks_record_of(&timeline.timeline).unwrap_or(false)) {
            let after = None;
            late.push(Late { timeline, after });
        }
    }
    let is_rival = |it: &&Catalog| it.role > Role::Owner && !line.contains(&it.id());
    // Only an owner reports an older timeline. A drill after its loss is none.
    let last_owner = (past.iter()).rfind(|it| owner.line.iter().any(|id| id == it.id()));
    let witness = &last_owner.unwrap_or(&restored).timeline;
    for timeline in catalogs.iter().filter(is_rival) {
        if known_end(timeline, &[&past[..], &links].concat()).is_none()
            && timeline.timeline.has_ended_before(witness)?
        {
            let after = Some(Position::default());
            late.push(Late { timeline, after });
        }
    }
    Ok(late)
}

/// How far any of the `later` timelines knew `other`. One that was never the owner, or was lost
/// before its first look, knows only its parent. Blocks.
fn known_end(other: &Catalog, later: &[&Catalog]) -> Option<Position> {
    let known_to = |it: &&Catalog| {
        // A former owner's records may be in cold storage.
        let outlived = it.timeline.outlived().unwrap_or_default();
        let parent = it.parent.as_ref().filter(|it| it.timeline == other.id());
        (outlived.get(other.id()).copied()).max(parent.map(Parent::position))
    };
    later.iter().filter_map(known_to).max()
}

impl Late<'_> {
    /// Takes the objects out of what the operator is recorded to have accepted.
    pub(super) fn leave_out(&self, ends: &mut Outlived, seen: &mut SeenRecords) {
        let id = self.timeline.id();
        match self.after {
            Some(known) => drop(ends.insert(id.to_owned(), known)),
            None => seen.names.retain(|name| !name.starts_with(id)),
        }
    }

    /// `is_accepted` if the operator has named the timeline `restored`.
    pub(super) fn warn(&self, restored: &Catalog, is_accepted: bool) {
        let objects = match self.after {
            Some(_) => format!("writes up to revision {}", self.timeline.end().revision),
            None => "a record of a standby".to_owned(),
        };
        let effect = match is_accepted {
            true => {
                "With --timeline you have accepted that. If it is wrong, restore all members again."
            }
            false => {
                "The new cluster reports that until you run `quoinctl archive take-over`. To choose \
                 now, restore all members again with --timeline."
            }
        };
        crate::complain(&format!(
            "Warning: timeline {} has {objects}, which the cluster of timeline {} has never seen. \
             {effect}",
            self.timeline.id(),
            restored.id()
        ));
    }
}
