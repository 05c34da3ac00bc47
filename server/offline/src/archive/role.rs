//! Ranks an archive's timelines by its owner's records.
//!
//! Clocks decide nothing here. They can only make a timeline a rival, so that an operator decides.

use quoin_archive::Owner;

use super::catalog::Catalog;
use super::descent::{ancestors, are_related, narrow_to_common_past, view_from};

/// The standing of a timeline in its archive. Of two that are no rivals, the greater is the later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The owner was alive after its last upload: a drill, a clone or a mistake.
    Copy,
    /// It has owned the archive or is an ancestor of the owner, at this place of the line.
    Former(usize),
    /// An unattended restore takes it, unless there is a successor or a rival.
    Owner,
    /// It continues an owner that has shown no life since, but has not taken the archive over.
    Successor,
    /// It may be as current as the owner.
    Rival,
}

/// Sets the role of each of `catalogs`.
pub(super) fn assign(catalogs: &mut [Catalog], recorded: Option<Owner>) {
    let mut owner = recorded.unwrap_or_else(|| presume_owner(catalogs));
    let find = |id: Option<&str>| catalogs.iter().find(|it| Some(it.timeline.id()) == id);
    let witness = find(owner.timeline());
    owner.refute_heir(
        witness
            .filter(|it| !it.is_distrusted)
            .and_then(|it| it.head.as_ref()),
    );
    // The heir's leader may have died between its first base and its claim.
    if find(owner.heir_timeline()).is_some() {
        owner.inherit();
    }
    add_ancestors(&mut owner.line, catalogs);
    let role_of = |catalog: &Catalog| {
        let id = Some(catalog.timeline.id());
        let place = owner.line.iter().position(|it| Some(it.as_str()) == id);
        let seen = witness.and_then(|it| it.has_outlived(catalog));
        match (place, seen) {
            _ if id == owner.contested_by.as_deref() => Role::Rival,
            _ if id == owner.timeline() => Role::Owner,
            (_, Some(false)) => Role::Rival,
            (Some(place), _) => Role::Former(place),
            _ if owner.disputed.contains(catalog.timeline.id()) => Role::Former(0),
            (None, Some(true)) => Role::Copy,
            (None, None) => Role::Successor,
        }
    };
    let roles = Vec::from_iter(catalogs.iter().map(role_of));
    for (catalog, role) in catalogs.iter_mut().zip(roles) {
        catalog.role = role;
        catalog.is_contested = role == Role::Owner && owner.contested_by.is_some();
    }
    let current = catalogs.iter().filter(|it| it.role >= Role::Owner);
    if line_of(current).last().map(|it| it.role) != Some(Role::Successor) {
        let successors = catalogs.iter_mut().filter(|it| it.role == Role::Successor);
        successors.for_each(|it| it.role = Role::Rival);
    }
    view_from(catalogs, owner.timeline());
    if let Some(rival) = &owner.contested_by {
        narrow_to_common_past(catalogs, rival);
    }
    // Readers warn of a successor or a rival, which may be the next production.
    let claimants = catalogs.iter_mut().filter(|it| it.role > Role::Owner);
    claimants.for_each(|it| it.is_disputed = false);
}

/// Puts each ancestor of the owner before its child, if it has not owned the archive itself.
fn add_ancestors(line: &mut Vec<String>, catalogs: &[Catalog]) {
    let Some(owner) = catalogs
        .iter()
        .find(|it| line.last().is_some_and(|id| id == it.id()))
    else {
        return;
    };
    let mut place = line.len();
    for ancestor in ancestors(owner, catalogs) {
        match line.iter().position(|id| id == ancestor.id()) {
            Some(found) => place = found,
            None => line.insert(place, ancestor.id().to_owned()),
        }
    }
}

/// The owner of an archive that records none: the timeline that continues all others.
pub(super) fn presume_owner(catalogs: &[Catalog]) -> Owner {
    let is_outlived = |it: &Catalog| catalogs.iter().any(|by| by.has_outlived(it) == Some(true));
    let line = line_of(catalogs.iter().filter(|it| !is_outlived(it)));
    let is_proven = line.last().is_some_and(|it| has_claim(it, catalogs));
    let line = line.iter().filter(|_| is_proven);
    let mut line = Vec::from_iter(line.map(|it| it.id().to_owned()));
    // An owner has outlived its ancestors too.
    add_ancestors(&mut line, catalogs);
    Owner {
        line,
        is_presumed: true,
        ..Owner::default()
    }
}

/// Whether the other records make `last` the owner. A drill continues production too, but only an
/// owner records the ends of the others, which it does before its claim.
fn has_claim(last: &Catalog, all: &[Catalog]) -> bool {
    let mut others = all.iter().filter(|it| it.id() != last.id());
    // No release that records parents or epochs leaves an archive without an owner.
    let has_had_owner =
        last.parent.is_some() || others.clone().any(|it| it.lineage.last().is_some());
    let is_earlier = |it: &Catalog| last.has_seen(it.id()) && !it.has_seen(last.id());
    // An unrelated owner may be an ancestor whose child has lost its record. The line would lack
    // it, and nobody would watch it for late objects.
    let is_placed = |it: &Catalog| !it.has_owned() || are_related(last, it, all);
    !has_had_owner || others.all(|it| is_earlier(it) && is_placed(it))
}

/// `catalogs` by their revisions, if the last one continues all others; otherwise none.
pub(super) fn line_of<'a>(catalogs: impl Iterator<Item = &'a Catalog>) -> Vec<&'a Catalog> {
    let mut line = Vec::from_iter(catalogs);
    line.sort_by_key(|it| (it.end().revision, it.first_revision()));
    match line.split_last() {
        Some((last, others)) if others.iter().all(|it| continues(last, it)) => line,
        _ => Vec::new(),
    }
}

/// Whether `newer` began after `older` had ended, both in revisions and in time.
fn continues(newer: &Catalog, older: &Catalog) -> bool {
    let (last, began) = (older.objects().max(), newer.timeline.began());
    newer.first_revision() >= older.end().revision && last.is_none_or(|it| it.time <= began)
}
