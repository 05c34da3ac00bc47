//! Whether the archive records that this cluster has a standby, as far as its leader has seen.
//!
//! Only that record keeps managed members from restoring the archive beside a standby that has
//! taken the writes over. The archive's task writes it, and a switchover must not overtake it.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Local to the leader, so a new one confirms the record anew.
#[derive(Debug, Default)]
pub struct StandbyRecord(Mutex<Term>);

#[derive(Debug, Default)]
struct Term {
    state: State,
    /// The last demand, the start of the term, or the end of the leader's last absence.
    needed_at: Option<Instant>,
    /// When the leader last showed that it runs, by calling [`StandbyRecord::listen`].
    listened_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// This member does not lead, or has no archive.
    #[default]
    Needless,
    /// The cluster has had a standby, and this leader has not looked yet.
    Unseen(Instant),
    /// The record is missing or was never needed, and no standby has called.
    Absent,
    Due(Instant),
    /// It was there at the last look. With a time, a standby has called since.
    Confirmed(Option<Instant>),
}

/// Why the archive may have no record of a standby that calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unrecorded {
    /// A sound storage may still be reading or writing it.
    Pending,
    /// It has taken longer than [`StandbyRecord::TIMEOUT`].
    Overdue,
}

/// Held by the archive's task for as long as the member leads.
#[derive(Debug)]
pub struct Recorder<'a>(&'a StandbyRecord);

impl StandbyRecord {
    /// Enough for a few requests to a distant bucket.
    pub const TIMEOUT: Duration = Duration::from_secs(5);

    /// A leader that has not called [`Self::listen`] for longer may have been frozen.
    const ABSENCE_MAX: Duration = Duration::from_secs(300);

    /// Begins a term in which this member keeps the record.
    pub fn recorder(&self, has_had_standby: bool) -> Recorder<'_> {
        let mut term = self.0.lock();
        term.needed_at = Some(Instant::now());
        term.state = match has_had_standby {
            true => State::Unseen(Instant::now()),
            false => State::Absent,
        };
        Recorder(self)
    }

    /// `None` if nothing is known to be missing.
    pub fn unrecorded(&self) -> Option<Unrecorded> {
        match self.0.lock().state {
            State::Unseen(since) | State::Due(since) => match since.elapsed() > Self::TIMEOUT {
                true => Some(Unrecorded::Overdue),
                false => Some(Unrecorded::Pending),
            },
            // A storage that is down has not lost the record, and must not prevent a switchover.
            State::Confirmed(Some(since)) if since.elapsed() <= Self::TIMEOUT => {
                Some(Unrecorded::Pending)
            }
            _ => None,
        }
    }

    /// Whether the record has to be written.
    pub fn is_due(&self) -> bool {
        matches!(self.0.lock().state, State::Due(_))
    }

    /// Whether the record was there at the last look.
    pub fn is_confirmed(&self) -> bool {
        matches!(self.0.lock().state, State::Confirmed(_))
    }

    /// Notes that the record is needed, and that the leader is about to look for it.
    pub fn demand(&self) {
        let mut term = self.0.lock();
        term.needed_at = Some(Instant::now());
        term.state = match term.state {
            State::Unseen(since) => State::Due(since),
            State::Absent => State::Due(Instant::now()),
            State::Confirmed(None) => State::Confirmed(Some(Instant::now())),
            state => state,
        };
    }

    /// Notes what the archive holds. A demand lasts until the record is there, and a record that
    /// has vanished is due again.
    pub fn observe(&self, is_recorded: bool) {
        let mut term = self.0.lock();
        term.state = match (term.state, is_recorded) {
            (State::Needless, _) => State::Needless,
            (_, true) => State::Confirmed(None),
            (State::Due(since) | State::Confirmed(Some(since)), false) => State::Due(since),
            (State::Confirmed(None), false) => State::Due(Instant::now()),
            (State::Unseen(_) | State::Absent, false) => State::Absent,
        };
    }

    /// Notes that the leader runs, and returns whether nobody has demanded the record for
    /// `silence`. A frozen leader hears no standby, so it counts anew after an absence.
    pub fn listen(&self, silence: Duration) -> bool {
        let (mut term, now) = (self.0.lock(), Instant::now());
        let before = term.listened_at.replace(now);
        if before.is_none_or(|at| now - at > Self::ABSENCE_MAX) {
            term.needed_at = Some(now);
        }
        term.is_silent(silence)
    }

    /// Whether the leader may delete the record, because no standby has broken the `silence` that
    /// [`Self::listen`] reported. It counts as deleted from then on.
    pub fn expire(&self, silence: Duration) -> bool {
        let mut term = self.0.lock();
        let is_expired = term.is_silent(silence);
        if is_expired {
            term.state = State::Absent;
        }
        is_expired
    }
}

impl Term {
    fn is_silent(&self, silence: Duration) -> bool {
        matches!(self.state, State::Confirmed(None))
            && self.needed_at.is_some_and(|at| at.elapsed() > silence)
    }
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        self.0.0.lock().state = State::Needless;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_demand_lasts_until_the_record_is_seen_or_the_term_ends() {
        let record = StandbyRecord::default();
        record.demand();
        assert_eq!(record.unrecorded(), None, "without an archive");
        let recorder = record.recorder(false);
        assert_eq!(record.unrecorded(), None, "without a standby");
        record.demand();
        assert_eq!(record.unrecorded(), Some(Unrecorded::Pending));
        tokio::time::advance(StandbyRecord::TIMEOUT * 2).await;
        record.observe(false);
        record.demand();
        assert_eq!(record.unrecorded(), Some(Unrecorded::Overdue));
        record.observe(true);
        assert_eq!(record.unrecorded(), None, "it is recorded");
        record.demand();
        assert_eq!(record.unrecorded(), Some(Unrecorded::Pending));
        tokio::time::advance(StandbyRecord::TIMEOUT * 2).await;
        record.demand();
        assert_eq!(record.unrecorded(), None, "the storage is only down");
        record.observe(false);
        assert_eq!(record.unrecorded(), Some(Unrecorded::Overdue));
        drop(recorder);
        record.observe(false);
        record.demand();
        assert_eq!(record.unrecorded(), None, "after the term");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_vouches_for_nothing_until_it_has_looked() {
        let record = StandbyRecord::default();
        let _recorder = record.recorder(true);
        assert_eq!(record.unrecorded(), Some(Unrecorded::Pending));
        tokio::time::advance(StandbyRecord::TIMEOUT * 2).await;
        assert_eq!(record.unrecorded(), Some(Unrecorded::Overdue));
        record.observe(false);
        assert_eq!(record.unrecorded(), None, "it has expired");
    }
}
