//! Accidents that last while others happen: wrong clocks, short listings, an unmounted archive.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::estate::Estate;
use crate::simulation::histories::VolumeId;
use crate::simulation::nemesis::{Fault, Victim};
use crate::simulation::{Situation, process};

/// Every clock is wrong by a multiple of this, which is longer than a run.
const JUMP_MS: i64 = 600_000;
const DAY_MS: i64 = 144 * JUMP_MS;
const JUMPS: [i64; 7] = [
    -365 * DAY_MS,
    -DAY_MS,
    -JUMP_MS,
    -JUMP_MS,
    JUMP_MS,
    DAY_MS,
    365 * DAY_MS,
];

/// Each has the time at which it ends, in milliseconds.
#[derive(Default)]
pub(super) struct Conditions {
    wrong_clocks: BTreeMap<VolumeId, u64>,
    /// The objects of an archive that is not mounted.
    hidden: Option<(u64, BTreeMap<String, Bytes>)>,
    pub(super) was_unmounted: bool,
    /// The run's only trouble is that a minority of the clocks has jumped.
    pub(super) is_clock_outvoted: bool,
}

/// The true time at which a member's clock showed `reading`.
pub(super) fn true_time(reading: i64) -> u64 {
    (reading - process::EPOCH_MS)
        .rem_euclid(JUMP_MS)
        .cast_unsigned()
}

/// Whether `reading` is from a clock that has jumped.
pub(super) fn has_jumped(reading: i64) -> bool {
    !(0..JUMP_MS).contains(&(reading - process::EPOCH_MS))
}

/// Whether a stamp contradicts the later ones of a clock that is behind. A clock that is wrong by a
/// year counts as unset.
pub(super) fn exposes_slow_clock(reading: i64) -> bool {
    (0..2 * DAY_MS).contains(&(reading - process::EPOCH_MS))
}

impl Estate {
    pub(super) fn begin_condition(&mut self, condition: Situation) {
        let (kind, begin): (_, fn(&mut Self)) = match condition {
            Situation::ClockJumps => ("accident-clock-jump", Self::jump_clocks),
            Situation::ShortListings => ("accident-short-listings", Self::shorten_listings),
            _ => ("accident-late-archive", Self::unmount_archive),
        };
        self.record.count(kind);
        begin(self);
    }

    /// Sets the wall clock of the leader, and of some other members.
    fn jump_clocks(&mut self) {
        let offset = self.random.pick(&JUMPS).unwrap_or(0);
        let until = self.record.now() + self.random.between(1000, 8000);
        // A clock that runs fast is a common reason for a jump.
        if self.random.chance(300) {
            self.world().strike(Fault::Clock {
                victim: Victim::Leader,
                per_mille: 1400,
            });
        }
        for volume in self.enabled(self.production) {
            if self.random.chance(400) || self.member(volume).is_leader() {
                self.record.tell(|| {
                    format!("the clock of {volume:?} is off by {offset} ms until {until}")
                });
                self.member(volume).wall_offset = offset;
                self.conditions.wrong_clocks.insert(volume, until);
            }
        }
        let members_count = self.enabled(self.production).len();
        if self.settings.is_calm && 2 * self.conditions.wrong_clocks.len() < members_count {
            self.record.count("accident-clock-outvoted");
            self.conditions.is_clock_outvoted = true;
        }
    }

    fn shorten_listings(&mut self) {
        let odds = self.random.pick(&[200, 600, 1000]).unwrap_or(0);
        self.bucket.listings.lock().short =
            (odds, self.record.now() + self.random.between(2000, 8000));
        // A new leader lists its timeline at once.
        if self.random.chance(700) {
            self.world().strike(Fault::Restart {
                victim: Victim::Leader,
                back_after: 100,
            });
        }
    }

    /// The archive may have been whole, and rightly green, only since the oracle's last look.
    fn look_before_mount_changes(&mut self) {
        if let Err(error) = self.check_latest() {
            self.record.violated(|| format!("archive: {error}"));
        }
    }

    /// Leaves the members an empty directory.
    fn unmount_archive(&mut self) {
        self.look_before_mount_changes();
        let (present, until) = (
            &self.bucket.failing.present,
            self.record.now() + self.random.between(500, 6000),
        );
        let hide = || (until, std::mem::take(&mut *present.objects.lock()));
        self.conditions.hidden.get_or_insert_with(hide);
        self.conditions.was_unmounted = true;
    }

    /// Ends the conditions that are due by `now`.
    pub(super) fn end_conditions(&mut self, now: u64) {
        let due = self
            .conditions
            .wrong_clocks
            .extract_if(.., |_, until| *until <= now);
        for (volume, _) in Vec::from_iter(due) {
            self.member(volume).wall_offset = 0;
        }
        if let Some((_, mut old)) = self.conditions.hidden.take_if(|(until, _)| *until <= now) {
            self.look_before_mount_changes();
            let (mut present, way) = (
                self.bucket.failing.present.objects.lock(),
                self.random.below(3),
            );
            self.record.note("archive-mounted", &[way]);
            match way {
                // The mount covers the objects that were written meanwhile.
                0 => present.clear(),
                // An operator copies the old objects back, without or with overwriting.
                1 => old.append(&mut present),
                _ => {}
            }
            present.append(&mut old);
        }
    }
}
