//! A managed member checks that its own `--archive` leads to the cluster's timeline.
//!
//! The leader uploads, but any member may be the one that restores, and each has its own flags,
//! mounts and credentials.

use std::sync::Arc;

use quoin_archive::{Timeline, storage::Storage};
use quoin_base::{blocking, error_chain::error_chain};
use quoin_offline::archive::{ArchiveError, FoundingError, History};
use tokio::time::Instant;

use super::{archivist::Archivist, shared::Archive};

/// Intervals of the archive between two reads of the head.
const PAUSE_INTERVALS: u32 = 5;
/// Misses in a row that count. A single one may be a throttled request, or a late head.
const MISSES_MAX: u32 = 2;
/// The pause is this much longer while each attempt lists the archive.
const BACKOFF: u32 = 4;

/// Runs until dropped; returns at once if this member never restores, or the checks are off.
pub(super) async fn run(member: &Archivist, archive: &Archive) {
    let (mut misses_count, mut listed_at) = (0_u32, None::<Instant>);
    // `untried_after` is the archive's end at an attempt that had no segment to open.
    let (mut has_listing_failed, mut untried_after) = (false, None);
    while let Some(check_interval) = archive.config.check_interval.filter(|_| archive.is_managed) {
        // Read before the pause, so that a cache of a network file system has caught up.
        let mark = member.mark();
        let is_slowed = has_listing_failed && misses_count >= MISSES_MAX;
        let backoff = if is_slowed { BACKOFF } else { 1 };
        tokio::time::sleep(archive.config.interval * PAUSE_INTERVALS * backoff).await;
        if mark.archived.is_none() {
            continue;
        }
        let timeline = Timeline::new(Arc::clone(&archive.target.storage), &mark.timeline);
        let mut miss = match blocking::run_at_low_priority("archive", move || timeline.head()).await
        {
            Some(Ok(Some(head))) if head.end >= mark.archived => None,
            Some(Err(error)) => Some(error_chain(&error)),
            _ => Some("the cluster's last uploads are not there".to_owned()),
        };
        let is_due = listed_at.is_none_or(|at| at.elapsed() >= check_interval)
            || untried_after.is_some_and(|end| Some(end) != mark.archived);
        if miss.is_none() && is_due {
            let storage = Arc::clone(&archive.target.storage);
            let tried =
                blocking::run_at_low_priority("archive", move || try_restore(storage)).await;
            untried_after = mark.archived.filter(|_| matches!(tried, Some(Ok(true))));
            miss = tried.and_then(Result::err).map(|it| error_chain(&it));
            has_listing_failed = miss.is_some();
            listed_at = miss.is_none().then(Instant::now);
        }
        misses_count = miss.as_ref().map_or(0, |_| misses_count.saturating_add(1));
        if misses_count == MISSES_MAX {
            tracing::warn!(
                url = %archive.config.url,
                error = miss,
                "this member could not restore the archive; check its --archive, mount and \
                 credentials, and that no other cluster uploads to it"
            );
        }
        archive.figures.lock().is_out_of_reach = misses_count >= MISSES_MAX;
    }
}

/// Takes the first steps of a restore, which need other permissions than the head. Returns whether
/// a segment is still to be tried, because none follows the base. Blocks.
fn try_restore(storage: Arc<dyn Storage>) -> Result<bool, FoundingError> {
    let newest = match History::find(storage) {
        Ok(Some(history)) => history.newest,
        // A copy that only this member cannot read may look like a rival to it.
        Err(error @ FoundingError::Archive(ArchiveError::Ambiguous(_))) => return Err(error),
        Err(error) if error.is_unreadable() => return Err(error),
        // The leader's check judges the content.
        _ => return Ok(false),
    };
    let (timeline, base) = (&newest.timeline, newest.bases.last());
    let segment = newest.segments.last();
    let segment = segment.filter(|it| Some(it.to) > base.map(|base| base.to));
    for name in base
        .into_iter()
        .chain(segment)
        .map(|it| timeline.name_of(it))
    {
        let read = timeline
            .storage()
            .open(&name, 0)
            .and_then(|mut it| it.read(&mut [0]));
        read.map_err(|error| std::io::Error::other(format!("{name}: {error}")))?;
    }
    Ok(segment.is_none())
}
