//! Finds what was copied back into a timeline's past after its cluster had stopped.
//!
//! That cluster would have reported it. An operator who names no timeline does not accept the loss,
//! so the restored cluster must report it instead.

use quoin_archive::{Error, Outlived, Owner, SeenRecords, Waivers};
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
    let formers = &watched[..place.unwrap_or(0)];
    let outlived = restored.timeline.outlived()?;
    // A list that cannot be read, as in cold storage, is not inherited.
    let waivers = Waivers::of(&restored.timeline).unwrap_or_default();
    let mut late = Vec::new();
    for catalog in catalogs {
        let (id, timeline) = (catalog.id(), &catalog.timeline);
        let parent = restored.parent.as_ref().filter(|it| it.timeline == id);
        let known = (outlived.get(id).copied()).max(parent.map(|it| it.position()));
        let mut add = |after| {
            late.push(Late {
                timeline: catalog,
                after,
            });
        };
        if formers.contains(&id) {
            let is_waived = (waivers.as_ref()).is_some_and(|it| it.has_writes_of(timeline));
            if !is_waived && known.is_some_and(|it| it < catalog.end()) {
                add(known);
            }
            if (waivers.as_ref()).is_some_and(|it| it.lacks_record_of(timeline).unwrap_or(false)) {
                add(None);
            }
        } else if catalog.role > Role::Owner
            && known.is_none()
            && !line.contains(&id)
            && timeline.has_ended_before(&restored.timeline)?
        {
            add(Some(Position::default()));
        }
    }
    Ok(late)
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
