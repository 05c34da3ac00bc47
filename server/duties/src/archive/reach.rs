//! Each member checks that its own `--archive` leads to the cluster's timeline.
//!
//! Each has its own flags, mounts and credentials. So only the followers can tell that the leader
//! uploads to its own disk, and any managed member may be the one that restores.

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
/// A leader's hits in a row, by the last of which the followers have reported any misses.
const WITNESSED_HITS: u32 = MISSES_MAX + 2;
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

/// The recent looks for the cluster's uploads.
#[derive(Debug, Default)]
struct Looks {
    misses_count: u32,
    /// The hits that it still takes to end the alert while this member leads.
    owed_hits_count: u32,
}

impl Looks {
    /// Returns whether the archive is out of reach. `is_absent` means that the storage answered.
    fn note(&mut self, is_miss: bool, is_absent: bool, leads: bool) -> bool {
        self.misses_count = match is_miss {
            true => self.misses_count.saturating_add(1),
            false => 0,
        };
        // A leader finds its own uploads also under a bare mount point.
        self.owed_hits_count = match (is_miss, leads) {
            (true, false) if is_absent && self.misses_count >= MISSES_MAX => WITNESSED_HITS,
            (true, _) => self.owed_hits_count,
            (false, true) => self.owed_hits_count.saturating_sub(1),
            (false, false) => 0,
        };
        self.misses_count >= MISSES_MAX || self.owed_hits_count > 0
    }
}

/// Runs until dropped; returns at once if the checks are off.
pub(super) async fn run(member: &Archivist, archive: &Archive) {
    let (mut looks, mut attempt) = (Looks::default(), Attempt::None);
    let mut tried_timeline = String::new();
    while let Some(check_interval) = archive.config.check_interval {
        // Read before the pause, so that a cache of a network file system has caught up.
        let mark = member.mark();
        if mark.timeline != tried_timeline {
            tried_timeline.clone_from(&mark.timeline);
            (looks, attempt) = (Looks::default(), Attempt::None);
        }
        let is_slowed = matches!(attempt, Attempt::Failed) && looks.misses_count >= MISSES_MAX;
        let is_current = || member.mark().timeline == mark.timeline;
        let was_owner = archive.figures.lock().is_owner;
        for _ in 0..if is_slowed { BACKOFF } else { 1 } {
            // A new timeline or a take-over must soon clear the alert.
            if is_current() && archive.figures.lock().is_owner == was_owner {
                tokio::time::sleep(archive.config.interval * PAUSE_INTERVALS).await;
            }
        }
        let Some(end) = mark.archived.filter(|_| is_current()) else {
            continue;
        };
        let timeline = Timeline::new(Arc::clone(&archive.target.storage), &mark.timeline);
        let head = blocking::run_at_low_priority("archive", move || timeline.head()).await;
        let is_absent =
            matches!(&head, Some(Ok(it)) if it.as_ref().and_then(|it| it.end) < Some(end));
        let mut miss = match head {
            Some(Ok(Some(head))) if head.end >= Some(end) => None,
            Some(Err(error)) => Some(error_chain(&error)),
            _ => Some("the cluster's last uploads are not there".to_owned()),
        };
        // A restore is not meant to choose the timeline of a cluster that is not the owner.
        let is_owner = archive.figures.lock().is_owner;
        let is_moot = !archive.is_managed || matches!(attempt, Attempt::Inconclusive) && !is_owner;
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
        let leads = member.node.status().leader == Some(member.member_id);
        let is_out_of_reach = looks.note(miss.is_some(), is_absent, leads);
        if looks.misses_count == MISSES_MAX {
            tracing::warn!(
                url = %archive.config.url,
                error = miss,
                "this member could not restore the archive; check the --archive, mount and \
                 credentials here and at the leader, and that no other cluster uploads to it"
            );
        }
        archive.figures.lock().is_out_of_reach = is_out_of_reach;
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

    #[test]
    fn a_member_that_lacked_the_uploads_is_not_cleared_by_its_own_before_the_others_have_looked() {
        for (is_absent, leads, alerts_count) in
            [(true, true, 3), (true, false, 0), (false, true, 0)]
        {
            let mut looks = Looks::default();
            let alerts = [(); 2].map(|()| looks.note(true, is_absent, false));
            assert_eq!(alerts, [false, true]);
            let hits = (0..9).take_while(|_| looks.note(false, false, leads));
            assert_eq!(hits.count(), alerts_count, "{is_absent} {leads}");
        }
    }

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
