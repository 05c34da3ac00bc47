//! Decides which timeline a target means.
//!
//! The newest is not always right: members that lost their disks and started empty also begin a
//! timeline. So the newest is taken only if it continues every other candidate.

use quoin_store::mvcc::change_set::Position;

use super::{catalog::Catalog, error::ArchiveError};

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

/// The timeline `id`, or else the one that `target` means. `catalogs` are oldest first.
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
    // If no timeline has the target, all stay, so that the read reports the available range.
    if catalogs.iter().any(|catalog| may_have(catalog, target)) {
        catalogs.retain(|catalog| may_have(catalog, target));
    }
    let newest = catalogs.pop().ok_or(ArchiveError::Empty)?;
    if catalogs.iter().all(|older| continues(&newest, older)) {
        return Ok(newest);
    }
    let ids = catalogs
        .iter()
        .chain([&newest])
        .map(|it| it.timeline.id().to_owned());
    Err(ArchiveError::Ambiguous(ids.collect()))
}

fn may_have(catalog: &Catalog, target: Target) -> bool {
    match target {
        Target::Latest => true,
        Target::Revision(revision) | Target::Position(Position { revision, .. }) => {
            (first_revision(catalog)..=catalog.end().revision).contains(&revision)
        }
        Target::Time(time) => catalog.timeline.began() <= time,
    }
}

/// Whether `newer` began after `older` had ended, both in time and in revisions.
fn continues(newer: &Catalog, older: &Catalog) -> bool {
    let began = newer.timeline.began();
    first_revision(newer) >= older.end().revision && older.objects().all(|it| it.time <= began)
}

fn first_revision(catalog: &Catalog) -> i64 {
    catalog.head.map_or(0, |head| head.first_revision)
}
