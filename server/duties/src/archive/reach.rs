//! A managed member checks that its own `--archive` leads to the cluster's timeline.
//!
//! The leader uploads, but any member may be the one that restores, and each has its own flags,
//! mounts and credentials.

use std::sync::Arc;

use quoin_archive::Timeline;
use quoin_base::{blocking, error_chain::error_chain};
use quoin_offline::archive::{FoundingError, History};
use tokio::time::Instant;

use super::{archivist::Archivist, shared::Archive};

/// Intervals of the archive between two reads of the head.
const PAUSE_INTERVALS: u32 = 5;
/// Misses in a row that count. A single one may be a throttled request, or a late head.
const MISSES_MAX: u32 = 2;

/// Runs until dropped; returns at once if this member never restores, or the checks are off.
pub(super) async fn run(member: &Archivist, archive: &Archive) {
    let (mut misses_count, mut listed_at) = (0_u32, None::<Instant>);
    while let Some(check_interval) = archive.config.check_interval.filter(|_| archive.is_managed) {
        // Read before the pause, so that a cache of a network file system has caught up.
        let mark = member.mark();
        tokio::time::sleep(archive.config.interval * PAUSE_INTERVALS).await;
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
        if miss.is_none() && listed_at.is_none_or(|at| at.elapsed() >= check_interval) {
            miss = failure_to_list(archive).await;
            listed_at = miss.is_none().then(Instant::now);
        }
        misses_count = miss.as_ref().map_or(0, |_| misses_count.saturating_add(1));
        if misses_count == MISSES_MAX {
            tracing::warn!(
                url = %archive.config.url,
                error = miss,
                "this member could not restore the archive; check its --archive, mount and \
                 credentials"
            );
        }
        archive.figures.lock().is_out_of_reach = misses_count >= MISSES_MAX;
    }
}

/// A restore begins with listings, which need other permissions than a read. The leader's check
/// judges what they show.
async fn failure_to_list(archive: &Archive) -> Option<String> {
    let storage = Arc::clone(&archive.target.storage);
    let found = blocking::run_at_low_priority("archive", move || History::find(storage).err());
    let error = found.await?.filter(FoundingError::is_unreadable)?;
    Some(error_chain(&error))
}
