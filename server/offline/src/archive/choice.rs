//! Decides which timeline a target means.
//!
//! The newest is not always right: a drill, a clone and members that started on empty disks also
//! begin a timeline. So the choice follows the line of owners (`role`).

use quoin_archive::Parent;
use quoin_store::mvcc::change_set::Position;

use super::role::{Role, line_of};
use super::standby::{Witness, has_relieved, witness};
use super::{catalog::Catalog, descent::ancestors, error::ArchiveError};

/// A point to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The end of the archive.
    Latest,
    /// The state right after the request that made this revision.
    Revision(i64),
    /// Exactly this position, so that several restores get the same leases and users too.
    Position(Position),
    /// The last state known at this time, in milliseconds since 1970.
    Time(i64),
}

/// The timeline `id`, or else the one that `target` means.
///
/// # Errors
/// There is none, or more than one.
pub fn choose(
    mut catalogs: Vec<Catalog>,
    id: Option<&str>,
    target: Target,
) -> Result<Catalog, ArchiveError> {
    if let Some(id) = id {
        let found = catalogs
            .into_iter()
            .find(|catalog| catalog.timeline.id() == id);
        return found.ok_or_else(|| ArchiveError::NoTimeline(id.to_owned()));
    }
    let has_owner = catalogs.iter().any(|it| it.role == Role::Owner);
    let copies = Vec::from_iter(catalogs.extract_if(.., |it| it.role == Role::Copy));
    let outdone = outdone_by_ancestors(&catalogs, target)?;
    // If no timeline has the target, all stay, so that the read reports the available range.
    if catalogs.iter().any(|catalog| may_have(catalog, target)) {
        catalogs.retain(|catalog| may_have(catalog, target));
    }
    if catalogs.iter().any(|it| has_passed_on(it, target))
        && catalogs.iter().any(|it| !it.is_disputed)
    {
        catalogs.retain(|it| !it.is_disputed);
    }
    let is_outdone = |it: &Catalog| outdone.iter().any(|id| id == it.id());
    if !catalogs.iter().all(is_outdone) {
        catalogs.retain(|it| !is_outdone(it));
    }
    let mut ids = Vec::from_iter(catalogs.iter().map(|it| it.timeline.id().to_owned()));
    // Up to its fork, a rival has nothing but its parent's history.
    let is_shared = |parent: &Parent| {
        ids.contains(&parent.timeline)
            && matches!(target, Target::Revision(revision) if revision <= parent.revision)
    };
    catalogs.retain(|it| it.role != Role::Rival || !it.parent.as_ref().is_some_and(is_shared));
    let is_line = !has_owner && !line_of(catalogs.iter()).is_empty();
    catalogs.sort_by_key(|it| (it.role, it.end().revision, it.first_revision()));
    let last = catalogs.pop().ok_or(ArchiveError::Empty)?;
    let is_parent = |older: &Catalog| {
        last.parent
            .as_ref()
            .is_some_and(|it| it.timeline == older.timeline.id())
    };
    let replaces = |older: &Catalog| match target {
        Target::Revision(revision)
            if Some(Position::of_revision(revision)) <= older.forked_after && is_parent(older) =>
        {
            true
        }
        _ if last.role == Role::Rival => is_line && target != Target::Latest,
        Target::Latest => true,
        // The operator has preferred `last` to the other branch.
        _ if older.forked_after.is_some() && may_have(&last, target) => true,
        Target::Time(time) => {
            older
                .objects_near(time)
                .max()
                .is_none_or(|it| it.time <= time)
                || !may_have(older, target)
        }
        Target::Revision(_) | Target::Position(_) => last.first_revision() >= older.end().revision,
    };
    let has_served = |it: &&Catalog| {
        has_stood_in(it, &last, target)
            || matches!(target, Target::Time(time) if has_relieved(it, &last, time))
    };
    let interim = Vec::from_iter(copies.iter().filter(has_served));
    ids.extend(interim.iter().map(|it| it.timeline.id().to_owned()));
    if last.is_disputed && target != Target::Latest {
        return Err(ArchiveError::Disputed(ids));
    }
    match interim.is_empty() && catalogs.iter().all(replaces) {
        true => Ok(last),
        false => Err(ArchiveError::Ambiguous(ids)),
    }
}

/// The ids of the timelines that leave `target` to an ancestor: those of standbys, and those whose
/// first base came after it.
fn outdone_by_ancestors(all: &[Catalog], target: Target) -> Result<Vec<String>, ArchiveError> {
    let mut outdone = Vec::new();
    for child in all.iter().filter(|it| !it.is_disputed) {
        let line = ancestors(child, all);
        let is_inherited = |revision| {
            child
                .parent
                .as_ref()
                .is_some_and(|it| revision <= it.revision)
        };
        let witness = match target {
            Target::Time(time) => witness(child, all, time),
            Target::Revision(revision) | Target::Position(Position { revision, .. })
                if (child.has_followed() || is_inherited(revision) && !child.reaches(revision))
                    && (line[1..].iter())
                        .any(|it| has_passed_on(it, target) && it.reaches(revision)) =>
            {
                Witness::Source
            }
            _ => Witness::Own,
        };
        match witness {
            Witness::Own => {}
            Witness::Source => outdone.push(child.id().to_owned()),
            Witness::Unknown => {
                let ids = line[1..].iter().map(|it| it.id().to_owned());
                return Err(ArchiveError::Undated(ids.collect()));
            }
        }
    }
    Ok(outdone)
}

/// Whether `ancestor` has `target`, in the part that its descendant has inherited.
fn has_passed_on(ancestor: &Catalog, target: Target) -> bool {
    let first = ancestor.bases.first();
    ancestor
        .inherited
        .zip(first)
        .is_some_and(|(end, first)| match target {
            Target::Latest => false,
            Target::Revision(revision) => (first.to.revision..=end.revision).contains(&revision),
            Target::Position(position) => (first.to..=end).contains(&position),
            Target::Time(time) => {
                first.time <= time && ancestor.dated().any(|it| it.time >= time && it.to <= end)
            }
        })
}

/// Whether `time` is in the history that the cluster of `own` has made itself, whatever other
/// clusters did meanwhile.
pub fn is_own_time(own: &Catalog, all: &[Catalog], time: i64) -> bool {
    own.objects().any(|it| it.time <= time)
        && witness(own, all, time) == Witness::Own
        && !all.iter().any(|it| has_relieved(it, own, time))
}

/// Whether `copy` may have been production at the time `target`: it began after the last sign of
/// life of the `former` owner, and no owner had followed yet.
fn has_stood_in(copy: &Catalog, former: &Catalog, target: Target) -> bool {
    let ended = former.objects().map(|it| it.time).max().unwrap_or(0);
    former.role < Role::Owner
        && !former.has_seen(copy.timeline.id())
        && matches!(target, Target::Time(time) if (ended..=time).contains(&copy.timeline.began()))
}

fn may_have(catalog: &Catalog, target: Target) -> bool {
    match target {
        Target::Latest => true,
        Target::Revision(revision) | Target::Position(Position { revision, .. }) => {
            (catalog.first_revision()..=catalog.end().revision).contains(&revision)
        }
        Target::Time(time) => {
            // An owner may have begun under a fast clock.
            catalog.timeline.began() <= time
                || catalog.role <= Role::Owner && catalog.objects().any(|it| it.time <= time)
        }
    }
}
