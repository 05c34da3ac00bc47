//! The leader records in the archive that a standby follows this cluster.
//!
//! The record makes an unattended restore wait. Empty members cannot ask that standby, which has
//! later writes than the archive, and which an operator may have promoted.

use std::time::Duration;

use quoin_archive::{Error, Timeline};
use quoin_state::moving::StandbyRecord;
use tokio::time::{Instant, sleep};

use super::{notes::Standing, ownership, worker::Worker};

/// Twelve of a standby's announcements. After that the archive is the newer copy, and a dismantled
/// standby must not hold up restores for ever.
const SILENCE_MAX: Duration = Duration::from_secs(3600);
/// An unreachable archive delays its first look for any time, so the wait must not cost each write.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// What one leader has heard of its standbys. A later leader counts the silence anew.
#[derive(Clone, Copy, Debug)]
struct Hearing {
    heard_at: Instant,
    is_write_due: bool,
    is_inherited: Option<bool>,
}

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, timeline: &Timeline) {
    let (member, mut hearing) = (&worker.member, Hearing::new(Instant::now()));
    // The first look at the owner records the timeline's source.
    while member.note::<Standing>(timeline.id()) == Standing::Unknown {
        sleep(LOOK_PAUSE).await;
    }
    loop {
        worker.settled_chain().await;
        let (mark, timeline, now) = (member.moving.mark(), timeline.clone(), Instant::now());
        let (cuts_count, has_had_standby) = (mark.cuts_count, mark.has_had_standby());
        let update = move |worker: Worker| {
            // A promoted standby's source is its own primary.
            if has_had_standby || !mark.was_standby() && hearing.is_inherited(&timeline)? {
                hearing.update(&timeline, worker.member.moving.standby_record(), now)?;
            }
            Ok(hearing)
        };
        match worker.run(update).await {
            Ok(updated) => hearing = updated,
            Err(error) => log_failure(worker, &error),
        }
        tokio::select! {
            biased;
            () = member.moving.standby_heard() => {}
            () = member.moving.wait_for(|mark| mark.cuts_count != cuts_count) => {}
            () = sleep(ownership::period(worker)) => continue,
        }
        hearing.hear(Instant::now());
    }
}

/// Checked in each round, because a storage can return to a time that differs in nothing else.
/// Blocks.
pub(super) fn is_in_place(worker: &Worker, timeline: &Timeline) -> Result<bool, Error> {
    let moving = &worker.member.moving;
    match moving.standby_record().is_confirmed() {
        true => timeline.has_standby(),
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
        "cannot record the standby in the archive; it is retried"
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

impl Hearing {
    fn new(now: Instant) -> Self {
        Self {
            heard_at: now,
            is_write_due: false,
            is_inherited: None,
        }
    }

    fn hear(&mut self, now: Instant) {
        (self.heard_at, self.is_write_due) = (now, true);
    }

    /// Whether the cluster was restored from one with a standby. That standby cannot follow this
    /// cluster, but an operator can still promote it. Blocks.
    fn is_inherited(&mut self, timeline: &Timeline) -> Result<bool, Error> {
        if self.is_inherited.is_none() {
            self.is_inherited = Some(timeline.has_had_standby()? || timeline.is_of_primary()?);
        }
        Ok(self.is_inherited == Some(true))
    }

    /// For a cluster that has had a standby. Blocks.
    fn update(
        &mut self,
        timeline: &Timeline,
        record: &StandbyRecord,
        now: Instant,
    ) -> Result<(), Error> {
        if self.is_write_due {
            record.demand();
        }
        mend(timeline, record)?;
        if now.duration_since(self.heard_at) > SILENCE_MAX && record.expire() {
            timeline.delete_standby()?;
            tracing::warn!("no standby has called for an hour, so a restore will no longer wait");
        }
        self.is_write_due = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quoin_archive::storage::Memory;

    use super::*;

    #[test]
    fn the_record_lasts_until_one_leader_has_heard_no_standby_for_an_hour() {
        let timeline = Timeline::new(Arc::new(Memory::default()), "20261231T202707.838Z-69f2adac");
        let began = Instant::now();
        let (mut hearing, record) = (Hearing::new(began), StandbyRecord::default());
        let _recorder = record.recorder(true);
        for (minute, event, is_recorded) in [
            (0, "", true),
            (50, "announcement", true),
            (100, "election", true),
            (160, "", true),
            (161, "", false),
            (162, "election", false),
            (163, "announcement", true),
            (164, "deletion", true),
            (224, "", false),
        ] {
            let now = began + Duration::from_secs(60 * minute);
            match event {
                "announcement" => hearing.hear(now),
                "election" => hearing = Hearing::new(now),
                "deletion" => timeline.delete_standby().unwrap(),
                _ => {}
            }
            hearing.update(&timeline, &record, now).unwrap();
            assert_eq!(record.unrecorded(), None, "{minute}");
            assert_eq!(timeline.has_standby().unwrap(), is_recorded, "{minute}");
            assert!(timeline.has_had_standby().unwrap());
        }
    }
}
