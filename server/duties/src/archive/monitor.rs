//! Every member follows the replicated mark: it stamps new changes, trims its journal, and
//! publishes the lag. So any member can take over, and the alert does not depend on the leader.

use std::time::Duration;

use quoin_archive::Stamp;
use quoin_base::wall_time::ERROR_MAX;
use quoin_state::cluster::ArchiveMark;
use quoin_state::moving::Unrecorded;
use quoin_store::mvcc::{Journal, change_set::Position};
use tokio::time::Instant;

use super::backlog::{self, Backlog};
use super::notes::{BaseSize, Checked, Standing};
use super::{archivist::Archivist, shared::Archive};

/// A lag of this much more than the interval is logged.
const LAG_MARGIN: Duration = Duration::from_secs(60);

/// An idle cluster has no lag, and its checks wait for the storage. So a leader that has not found
/// its objects for this many intervals, and at least that long, reports that a restore would fail.
const UNCONFIRMED_MAX: (u32, Duration) = (10, Duration::from_secs(10));

/// Runs until dropped.
pub(super) async fn run(member: &Archivist, archive: &Archive) {
    let mut before = member.mark();
    let (mut gap_began, mut least_in_use_bytes) = (None, u64::MAX);
    let mut was_quarantined = false;
    loop {
        // The stamps of a state that a repair has replaced may date positions that are yet to come.
        let is_quarantined = member.quarantine.is_active();
        if std::mem::replace(&mut was_quarantined, is_quarantined) && !is_quarantined {
            *archive.backlog.lock() = Backlog::default();
        }
        let (mark, now) = (member.mark(), Instant::now());
        if mark.is_in_gap && !before.is_in_gap || mark.gaps_count > before.gaps_count {
            let archived_revision = mark.archived.unwrap_or_default().revision;
            tracing::warn!(
                archived_revision,
                is_closed = !mark.is_in_gap,
                "the archive has a gap, which a new base closes; see `quoinctl archive list`"
            );
        }
        if mark.distrusted != before.distrusted && !mark.distrusted.is_empty() {
            tracing::warn!(
                archived_revision = before.archived.unwrap_or_default().revision,
                "a member that has uploaded is in quarantine, so the archive begins a new \
                 timeline; the revisions between the two cannot be restored"
            );
        }
        gap_began = mark.is_in_gap.then(|| gap_began.unwrap_or(now));
        let oldest = stamp(member, archive, &mark)
            .into_iter()
            .chain(gap_began)
            .min();
        publish(
            archive,
            &mark,
            oldest.map_or(Duration::ZERO, |it| it.elapsed()),
        );
        publish_notes(member, archive, &mark);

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
        tokio::time::sleep(archive.tick()).await;
    }
}

/// Adds the cluster's time marks to the backlog, for changes that this member saw late or never.
pub(super) fn add_time_marks(member: &Archivist, archive: &Archive, archived: Position) {
    let marks = time_marks(member, archive, archived);
    archive.backlog.lock().adopt(marks, archive.now());
}

/// The cluster's time marks after `start`, by position, without those of an unset clock.
pub(super) fn time_marks(member: &Archivist, archive: &Archive, start: Position) -> Vec<Stamp> {
    let (marks, now) = (member.cluster.timeline().into_marks(), archive.now());
    let mut stamps = Vec::from_iter(marks.iter().map(|mark| Stamp {
        position: mark.position(),
        time: mark.time,
    }));
    stamps.retain(|it| it.time.abs_diff(now) <= ERROR_MAX.unsigned_abs());
    let mut stamps = backlog::stamps_of(stamps);
    stamps.retain(|it| it.position > start);
    stamps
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

fn publish_notes(member: &Archivist, archive: &Archive, mark: &ArchiveMark) {
    let (standing, checked): (Standing, Checked) =
        (member.note(&mark.timeline), member.note(&mark.timeline));
    let BaseSize(base_size) = member.note(&mark.timeline);
    // Any member may be the one that restores, and each has its own key file.
    let lacks_key = checked
        .key
        .as_ref()
        .is_some_and(|id| !archive.key().is_some_and(|it| it.has(id)));
    let is_file_rejected = archive.target.keys.lock().is_file_rejected;
    let limit = (archive.config.interval * UNCONFIRMED_MAX.0).max(UNCONFIRMED_MAX.1);
    let is_unconfirmed = (archive.unconfirmed_since.lock()).is_some_and(|at| at.elapsed() > limit);
    // No member restores such a timeline unattended, and it is the owner until the next has a base.
    // A follower may have seen a tie end on a timeline that the leader has no cause to leave.
    let is_tied = member.alarms.is_tied();
    let is_distrusted = archive.has_seen_tie(&mark.timeline, is_tied)
        && (is_tied || member.term().is_some())
        || mark.archived.is_none() && (archive.has_seen_any_tie() || !mark.distrusted.is_empty());
    let mut figures = archive.figures.lock();
    (figures.is_owner, figures.checked_at) = (standing.is_owner(), checked.succeeded_at);
    (figures.base_bytes, figures.interval) = (base_size << 20, archive.config.interval);
    figures.check_interval = archive.config.check_interval.unwrap_or_default();
    if lacks_key && !figures.lacks_key {
        tracing::warn!(
            key = checked.key,
            "this member lacks the leader's key, and could not restore the archive; give all \
             members the same --encryption-key-file"
        );
    }
    figures.lacks_key = lacks_key;
    figures.is_check_failing = (checked.is_failing || figures.is_out_of_reach)
        && archive.config.check_interval.is_some()
        || matches!(standing, Standing::Shared | Standing::Guest)
        || is_unconfirmed
        || archive.cannot_confirm_owner()
        || member.moving.standby_record().unrecorded() == Some(Unrecorded::Overdue)
        || is_distrusted
        || lacks_key
        || is_file_rejected
        || figures.has_other_flags
        || archive.cannot_restore;
}

/// Updates the backlog, and returns the time of its oldest change.
fn stamp(member: &Archivist, archive: &Archive, mark: &ArchiveMark) -> Option<Instant> {
    let journal = member.store.journal()?;
    if let Some(archived) = mark.archived {
        journal.trim(archived);
    }
    // Read before the clock, so that a stamp never includes a change from after its time.
    let position = member.store.newest_change();
    let (own, time) = (member.clock.split(), member.clock.compared_now());
    if let Some(archived) = mark.archived.filter(|_| time.is_some())
        && position > archived
        && !journal.covers(archived)
    {
        add_time_marks(member, archive, archived);
    }
    let mut backlog = archive.backlog.lock();
    if let Some(time) = time {
        if member.term().is_none() {
            backlog.follow(time, || {
                member.cluster.last_mark().map_or(i64::MAX, |it| it.time)
            });
        }
        backlog.observe(position, time, own);
    } else {
        backlog.postpone(position, own);
    }
    backlog.trim(mark.archived.unwrap_or_default());
    backlog.oldest()
}
