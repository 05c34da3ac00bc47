//! Keeps a point's meaning while a revert refills a cluster that started empty.
//!
//! While the cluster is empty, a point means the owner's state. It must not mean the cluster's own
//! when the operator repeats the command.

use quoin_offline::archive::{Catalog, Role, Target, are_related};

use super::source::Source;
use crate::failure::{Failure, STATUS_ERROR};

/// Refuses `target` in the cluster's timeline `own`, if it could also be an unrelated claimant's.
pub(super) fn check(
    own: &Catalog,
    all: &[Catalog],
    target: Target,
    source: &Source,
) -> Result<(), Failure> {
    let claimants = unrelated_claimants(own, all);
    let is_shared = |other: &&Catalog| match target {
        Target::Latest | Target::Position(_) => true,
        Target::Revision(revision) => revision <= other.end().revision,
        // Revision 1 is that of an empty store.
        Target::Time(time) => own.dated().all(|it| it.to.revision <= 1 || it.time > time),
    };
    if !claimants.iter().any(is_shared) {
        return Ok(());
    }
    let theirs = match claimants[..] {
        [only] => format!(
            "--timeline={} for that one's state",
            holder(only, all, target).id()
        ),
        _ => format!(
            "a --timeline from `quoinctl archive list {}`",
            source.word()
        ),
    };
    let text = "this cluster does not descend from the one that claims the archive, and that point \
                could be of either";
    let mut failure = Failure::new(STATUS_ERROR, text);
    let own = own.id();
    failure.diagnosis = format!("Next: add {theirs}, or --timeline={own} for this cluster's");
    Err(failure)
}

fn unrelated_claimants<'a>(own: &Catalog, all: &'a [Catalog]) -> Vec<&'a Catalog> {
    let role = match own.role {
        Role::Former(_) => return Vec::new(),
        // The old archive may have been copied back after this cluster had claimed the empty place.
        _ if own.is_contested => Role::Rival,
        _ => Role::Owner,
    };
    let claimants = all.iter().filter(|it| it.role == role);
    Vec::from_iter(claimants.filter(|it| !are_related(it, own, all)))
}

/// `claimant`, or the former owner that has a revision from before its restore.
fn holder<'a>(claimant: &'a Catalog, all: &'a [Catalog], target: Target) -> &'a Catalog {
    let holders = all.iter().filter(|it| {
        matches!(target, Target::Revision(revision) if it.reaches(revision))
            && (it.id() == claimant.id() || matches!(it.role, Role::Former(_)))
            && are_related(it, claimant, all)
    });
    holders.max_by_key(|it| it.role).unwrap_or(claimant)
}
