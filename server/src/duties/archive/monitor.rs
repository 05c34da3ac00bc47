//! Every member follows the replicated mark: it stamps new changes, trims its journal, and
//! publishes the lag. So any member can take over, and the alert does not depend on the leader.

use std::time::Duration;

use quoin_archive::Stamp;
use quoin_state::cluster::ArchiveMark;
use quoin_store::mvcc::{Journal, change_set::Position};

use super::{member::Member, shared::Archive};

/// The precision of a restore to a time.
const TICK: Duration = Duration::from_secs(1);

/// A lag of this much more than the interval is logged.
const LAG_MARGIN: Duration = Duration::from_secs(60);

/// Runs until dropped.
pub(super) async fn run(member: &Member, archive: &Archive) {
    let mut before = member.mark();
    let (mut gap_began, mut least_in_use_bytes) = (None, u64::MAX);
    loop {
        let (mark, now) = (member.mark(), archive.now());
        if mark.is_in_gap && !before.is_in_gap || mark.gaps_count > before.gaps_count {
            let archived_revision = mark.archived.unwrap_or_default().revision;
            tracing::warn!(
                archived_revision,
                is_closed = !mark.is_in_gap,
                "the archive has a gap, which a new base closes; see `quoinctl archive list`"
            );
        }
        gap_began = mark.is_in_gap.then(|| gap_began.unwrap_or(now));
        let oldest = stamp(member, archive, &mark)
            .into_iter()
            .chain(gap_began)
            .min();
        let lag = oldest.and_then(|oldest| u64::try_from(now - oldest).ok());
        publish(archive, &mark, Duration::from_millis(lag.unwrap_or(0)));

        // Under heavy load the leader uploads early, while the records are still in memory.
        let in_use_bytes = member.backend.sizes().in_use_bytes;
        least_in_use_bytes = least_in_use_bytes.min(in_use_bytes);
        if in_use_bytes - least_in_use_bytes >= archive.target.segment_bytes as u64
            || mark.flushes_count != before.flushes_count
            || member.store.journal().is_some_and(Journal::is_half_full)
        {
            least_in_use_bytes = in_use_bytes;
            archive.wake.notify_one();
        }
        before = mark;
        tokio::time::sleep(TICK.min(archive.config.interval)).await;
    }
}

/// Adds the cluster's time marks to the backlog, for changes that this member saw late or never.
pub(super) fn add_time_marks(member: &Member, archive: &Archive, archived: Position) {
    let marks = member.cluster.timeline().into_marks().into_iter();
    let stamps = marks.map(|mark| Stamp {
        position: Position::of_revision(mark.revision),
        time: mark.time,
    });
    archive
        .backlog
        .lock()
        .extend(stamps.filter(|stamp| stamp.position > archived));
}

fn publish(archive: &Archive, mark: &ArchiveMark, lag: Duration) {
    let mut figures = archive.figures.lock();
    let lag_max = archive.config.interval + LAG_MARGIN;
    if lag > lag_max && figures.lag <= lag_max {
        tracing::warn!(
            ?lag,
            "the archive lags; check that the leader has --archive, and its log"
        );
    }
    (figures.revision, figures.lag) = (mark.archived.unwrap_or_default().revision, lag);
    (figures.gaps_count, figures.is_in_gap) = (mark.gaps_count, mark.is_in_gap);
}

/// Updates the backlog, and returns the time of its oldest change.
fn stamp(member: &Member, archive: &Archive, mark: &ArchiveMark) -> Option<i64> {
    let journal = member.store.journal()?;
    // Read before the clock, so that a stamp never includes a change from after its time.
    let position = member.newest_change();
    if let Some(archived) = mark.archived {
        journal.trim(archived);
        if position > archived && !journal.covers(archived) {
            add_time_marks(member, archive, archived);
        }
    }
    let mut backlog = archive.backlog.lock();
    backlog.extend([Stamp {
        position,
        time: archive.now(),
    }]);
    backlog.trim(mark.archived.unwrap_or_default());
    backlog.stamps().first().map(|oldest| oldest.time)
}
