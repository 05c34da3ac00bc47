//! The leader records in the archive that a standby follows this cluster.
//!
//! The record makes an unattended restore wait. Empty members cannot ask that standby, which has
//! later writes than the archive, and which an operator may have promoted.

use std::{sync::Arc, time::Duration};

use quoin_archive::{Error, Timeline};
use quoin_state::moving::StandbyRecord;
use tokio::time::{sleep, timeout};

use super::{notes::Standing, ownership, worker::Worker};

/// Twelve of a standby's announcements. After that the archive is the newer copy, and a dismantled
/// standby must not hold up restores for ever. A later leader counts the silence anew.
const SILENCE_MAX: Duration = Duration::from_secs(3600);
/// An unreachable archive delays its first look for any time, so the wait must not cost each write.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, timeline: &Timeline) {
    let (member, record) = (&worker.member, worker.member.moving.standby_record());
    // The first look at the owner records the timeline's source.
    while member.note::<Standing>(timeline.id()) == Standing::Unknown {
        sleep(LOOK_PAUSE).await;
    }
    let (mut known_inherited, mut cuts_count) = (None, member.moving.mark().cuts_count);
    loop {
        worker.settled_chain().await;
        let (mark, timeline) = (member.moving.mark(), timeline.clone());
        // After a switchover the old primary is a standby, even if it never calls.
        if std::mem::replace(&mut cuts_count, mark.cuts_count) != mark.cuts_count
            && mark.has_had_standby()
        {
            record.demand();
        }
        let is_silent = record.listen(SILENCE_MAX);
        // A fenced or deposed cluster's standby is silent because it has taken over.
        let is_abandoned = is_silent && mark.takes_writes() && still_leads(worker).await;
        let update = move |worker: Worker| {
            // A promoted standby's source is its own primary.
            let is_inherited = match known_inherited {
                _ if mark.has_had_standby() || mark.was_standby() => None,
                None => Some(has_inherited(&timeline)?),
                known => known,
            };
            if mark.has_had_standby() || is_inherited == Some(true) {
                let lag = worker.archive.figures.lock().lag;
                let record = worker.member.moving.standby_record();
                update(&timeline, record, is_abandoned, lag)?;
            }
            Ok(is_inherited)
        };
        match worker.run(update).await {
            Ok(is_inherited) => known_inherited = is_inherited,
            Err(error) => log_failure(worker, &error),
        }
        tokio::select! {
            biased;
            () = member.moving.standby_heard() => {}
            () = member.moving.wait_for(|mark| mark.cuts_count != cuts_count) => {}
            () = sleep(ownership::period(worker)) => {}
        }
    }
}

/// A standby calls only the current leader, so a former one would take it for silent.
async fn still_leads(worker: &Worker) -> bool {
    let member = &worker.member;
    let is_current = matches!(
        timeout(StandbyRecord::TIMEOUT, member.gate.pass()).await,
        Ok(Ok(_))
    );
    is_current && member.leader.borrow().term == worker.term
}

/// Precedes a term's first survey, which can take long, so that a sound record is not reported
/// meanwhile. The survey meets a failure again.
pub(super) async fn confirm_early(worker: &Worker) {
    let id = worker.member.mark().timeline;
    if id.is_empty() || !worker.member.moving.mark().has_had_standby() {
        return;
    }
    let timeline = Timeline::new(Arc::clone(&worker.archive.target.storage), &id);
    let look = move |worker: Worker| {
        if timeline.has_had_standby()? {
            (worker.member.moving.standby_record()).observe(timeline.has_standby()?);
        }
        Ok(())
    };
    let _ = worker.run(look).await;
}

/// Checked in each round, because a storage can return to a time that differs in nothing else.
/// Blocks.
pub(super) fn is_in_place(worker: &Worker, timeline: &Timeline) -> Result<bool, Error> {
    let moving = &worker.member.moving;
    match moving.standby_record().is_confirmed() {
        true => Ok(timeline.has_standby()? && timeline.has_had_standby()?),
        false => Ok(!moving.mark().has_had_standby() || timeline.has_had_standby()?),
    }
}

/// Follows each survey, which may have found a new, emptied or older timeline. The record so
/// precedes the uploads that make it restorable. A failure must not stop those; it stays reported.
pub(super) async fn precede_uploads(worker: &Worker, timeline: &Timeline) {
    let moving = &worker.member.moving;
    if !moving.mark().has_had_standby() && !moving.standby_record().is_confirmed() {
        return;
    }
    let timeline = timeline.clone();
    let look = move |worker: Worker| Ok(mend(&timeline, worker.member.moving.standby_record())?);
    if let Err(error) = worker.run(look).await {
        log_failure(worker, &error);
    }
}

fn log_failure(worker: &Worker, error: &super::error::Error) {
    let error = worker.archive.count_failure(error);
    tracing::warn!(
        error,
        "cannot record the standby in the archive, or delete that record; it is retried"
    );
}

/// Writes the record if it is due, or if the timeline has never had it. Blocks.
fn mend(timeline: &Timeline, record: &StandbyRecord) -> Result<(), Error> {
    let (is_recorded, is_paired) = (timeline.has_standby()?, timeline.has_had_standby()?);
    record.observe(is_recorded && is_paired);
    if !is_paired {
        record.demand();
    }
    if record.is_due() {
        timeline.write_standby()?;
        record.observe(true);
        tracing::info!("this cluster has or had a standby, so a restore will wait for an operator");
    }
    Ok(())
}

/// Whether the cluster was restored from one with a standby. That standby cannot follow this
/// cluster, but an operator can still promote it. Blocks.
fn has_inherited(timeline: &Timeline) -> Result<bool, Error> {
    Ok(timeline.has_had_standby()? || timeline.is_of_primary()?)
}

/// For a cluster that has had a standby, and whose archive is behind by `lag`. Blocks.
fn update(
    timeline: &Timeline,
    record: &StandbyRecord,
    is_abandoned: bool,
    lag: Duration,
) -> Result<(), Error> {
    mend(timeline, record)?;
    // A silent standby may have writes that a lagging archive lacks.
    if is_abandoned && lag < SILENCE_MAX / 2 && record.expire(SILENCE_MAX) {
        if let Err(error) = timeline.delete_standby() {
            // A storage that refuses deletions is asked again only after another hour.
            record.demand();
            return mend(timeline, record).and(Err(error));
        }
        tracing::warn!("no standby has called for an hour, so a restore will no longer wait");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quoin_archive::storage::Memory;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_record_lasts_until_one_leader_of_a_primary_has_heard_no_standby_for_an_hour() {
        let timeline = Timeline::new(Arc::new(Memory::default()), "20261231T202707.838Z-69f2adac");
        let (began, record) = (tokio::time::Instant::now(), StandbyRecord::default());
        let mut recorder = record.recorder(true);
        for (minute, event, is_recorded) in [
            (0, "", true),
            (50, "announcement", true),
            (100, "election", true),
            (160, "", true),
            (161, "", false),
            (162, "election", false),
            (163, "announcement", true),
            (164, "deletion", true),
            (300, "announcement in an outage", true),
            (301, "", true),
            (400, "fence", true),
            (401, "backlog", true),
            (402, "", false),
            (403, "announcement", true),
            (470, "thaw", true),
            (530, "", true),
            (531, "", false),
        ] {
            let due = began + Duration::from_secs(60 * minute);
            while event != "thaw" && tokio::time::Instant::now() < due {
                record.listen(SILENCE_MAX);
                sleep(Duration::from_secs(60)).await;
            }
            tokio::time::sleep_until(due).await;
            match event {
                "announcement" => record.demand(),
                "announcement in an outage" => {
                    record.demand();
                    continue;
                }
                "election" => {
                    drop(recorder);
                    recorder = record.recorder(true);
                }
                "deletion" => timeline.delete_standby().unwrap(),
                _ => {}
            }
            let lag = Duration::from_secs(if event == "backlog" { 1800 } else { 1799 });
            let is_abandoned = record.listen(SILENCE_MAX) && event != "fence";
            update(&timeline, &record, is_abandoned, lag).unwrap();
            assert_eq!(record.unrecorded(), None, "{minute}");
            assert_eq!(timeline.has_standby().unwrap(), is_recorded, "{minute}");
            assert!(timeline.has_had_standby().unwrap());
        }
    }
}
