//! A managed member checks that its own `--archive` leads to the cluster's timeline.
//!
//! The leader uploads, but any member may be the one that restores, and each has its own flags,
//! mounts and credentials.

use std::{sync::Arc, time::Duration};

use quoin_archive::{Timeline, storage::Storage};
use quoin_base::{blocking, error_chain::error_chain};
use quoin_offline::archive::{ArchiveError, FoundingError, History};
use quoin_store::mvcc::change_set::Position;
use tokio::time::Instant;

use super::{archivist::Archivist, shared::Archive};

/// Intervals of the archive between two reads of the head.
const PAUSE_INTERVALS: u32 = 5;
/// Misses in a row that count. A single one may be a throttled request, or a late head.
const MISSES_MAX: u32 = 2;
/// The pause is this much longer while each attempt lists the archive.
const BACKOFF: u32 = 4;

/// The last call of [`try_restore`].
enum Attempt {
    None,
    Failed,
    /// A restore would not have found this cluster's newest objects, so nothing was opened.
    Inconclusive,
    /// When it passed, and the archive's end if there was no segment to open.
    Passed(Instant, Option<Position>),
}

impl Attempt {
    fn is_outdated(&self, check_interval: Duration, end: Position) -> bool {
        let Self::Passed(at, bare_end) = self else {
            return true;
        };
        at.elapsed() >= check_interval || bare_end.is_some_and(|it| it != end)
    }
}

/// Runs until dropped; returns at once if this member never restores, or the checks are off.
pub(super) async fn run(member: &Archivist, archive: &Archive) {
    let (mut misses_count, mut attempt) = (0_u32, Attempt::None);
    let mut tried_timeline = String::new();
    while let Some(check_interval) = archive
        .config
        .check_interval
        .filter(|_| archive.is_managed())
    {
        // Read before the pause, so that a cache of a network file system has caught up.
        let mark = member.mark();
        if mark.timeline != tried_timeline {
            tried_timeline.clone_from(&mark.timeline);
            (misses_count, attempt) = (0, Attempt::None);
        }
        let is_slowed = matches!(attempt, Attempt::Failed) && misses_count >= MISSES_MAX;
        let is_current = || member.mark().timeline == mark.timeline;
        for _ in 0..if is_slowed { BACKOFF } else { 1 } {
            // A new timeline must soon clear the alert.
            if is_current() {
                tokio::time::sleep(archive.config.interval * PAUSE_INTERVALS).await;
            }
        }
        let Some(end) = mark.archived.filter(|_| is_current()) else {
            continue;
        };
        let timeline = Timeline::new(Arc::clone(&archive.target.storage), &mark.timeline);
        let mut miss = match blocking::run_at_low_priority("archive", move || timeline.head()).await
        {
            Some(Ok(Some(head))) if head.end >= Some(end) => None,
            Some(Err(error)) => Some(error_chain(&error)),
            _ => Some("the cluster's last uploads are not there".to_owned()),
        };
        // A restore is not meant to choose the timeline of a cluster that is not the owner.
        let is_owner = archive.figures.lock().is_owner;
        let is_moot = matches!(attempt, Attempt::Inconclusive) && !is_owner;
        if miss.is_none() && !is_moot && attempt.is_outdated(check_interval, end) {
            let storage = Arc::clone(&archive.target.storage);
            let tried = blocking::run_at_low_priority("archive", move || {
                try_restore(storage, &mark.timeline, end)
            })
            .await;
            (attempt, miss) = match tried.unwrap_or(Ok(Attempt::None)) {
                Ok(Attempt::Inconclusive) if is_owner => (
                    Attempt::Failed,
                    Some("it would not find this cluster's newest objects".to_owned()),
                ),
                Ok(tried) => (tried, None),
                Err(error) => (Attempt::Failed, Some(error_chain(&error))),
            };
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

/// Takes the first steps of a restore, which need other permissions than the head. Blocks.
fn try_restore(
    storage: Arc<dyn Storage>,
    own: &str,
    end: Position,
) -> Result<Attempt, FoundingError> {
    let newest = match History::find(storage) {
        Ok(Some(history)) if history.newest.timeline.id() == own => history.newest,
        // A copy that only this member cannot read may look like a rival to it.
        Err(error @ FoundingError::Archive(ArchiveError::Ambiguous(_))) => return Err(error),
        Err(error) if error.is_unreadable() => return Err(error),
        // The leader's check judges the content.
        _ => return Ok(Attempt::Inconclusive),
    };
    let (timeline, base) = (&newest.timeline, newest.bases.last());
    let segment = newest.segments.last();
    let segment = segment.filter(|it| Some(it.to) > base.map(|base| base.to));
    if base.is_none()
        || segment
            .or(base)
            .is_some_and(|it| it.to.revision < end.revision)
    {
        // This member's listing is short.
        return Ok(Attempt::Inconclusive);
    }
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
    Ok(Attempt::Passed(
        Instant::now(),
        segment.is_none().then_some(end),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_opened_no_segment_is_repeated_once_there_is_one() {
        let (day, at) = (Duration::from_secs(86_400), |index| Position {
            revision: 5,
            index,
        });
        let [bare, whole] = [Some(at(7)), None].map(|it| Attempt::Passed(Instant::now(), it));
        assert!(!bare.is_outdated(day, at(7)) && bare.is_outdated(day, at(8)));
        assert!(!whole.is_outdated(day, at(8)) && Attempt::Failed.is_outdated(day, at(7)));
        let empty = try_restore(
            Arc::new(quoin_archive::storage::Memory::default()),
            "own",
            at(7),
        );
        assert!(empty.unwrap().is_outdated(day, at(7)));
        tokio::time::advance(day).await;
        assert!(whole.is_outdated(day, at(7)));
    }
}
