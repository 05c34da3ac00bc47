//! The leader's deadlines, and the queues that find the leases which are due.
//!
//! Promotion and demotion touch no lease. Each promotion begins an epoch, and a lease of an
//! earlier epoch gets its deadline when it is first used, or when a scan in bounded steps reaches
//! it. Either way the deadline counts from the promotion.
//!
//! A new leader does not know the renewals of its predecessor, so it gives a lease its whole TTL
//! again. Leaders that change more often than that would keep an abandoned lease for ever.
//! Therefore a leader whose predecessor had too little time to expire a lease checkpoints it at
//! once. The next renewal must clear the checkpoint through the log. While it stands, the lease has
//! not been renewed, and the next leader gives it only what is left of the checkpointed time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::time::{Duration, Instant};

use quoin_failpoint::planted;

use super::expiry_queue::ExpiryQueue;
use super::state::Lease;
use super::{Config, DueCheckpoint, LEASES_PER_TURN};

/// All leases by id.
pub(super) type Leases = BTreeMap<i64, Lease>;

/// What a leader knew when it began to keep time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Promotion {
    pub(super) term: u64,
    pub(super) at: Instant,
    /// Added to the deadline of every inherited lease, for its client to find this leader.
    pub(super) extend: Duration,
    /// What the `LedClock` showed.
    pub(super) led: Duration,
    /// How long the previous leader led, if this process has known one.
    pub(super) previous_run: Option<Duration>,
}

/// The leader's part of the lessor.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// `None` while this member keeps no time.
    promotion: Option<Promotion>,
    /// Counts promotions.
    epoch: u64,
    /// Where the scan for inherited leases goes on; `None` once it has ended.
    scan: Option<Bound<i64>>,
    /// Granted while leading, and not looked at since.
    without_deadline: VecDeque<i64>,
    expiry_queue: ExpiryQueue,
    checkpoint_queue: ExpiryQueue,
}

impl Timers {
    /// Begins an epoch; `None` ends the keeping of time.
    pub(super) fn set_promotion(&mut self, promotion: Option<Promotion>) {
        self.promotion = promotion;
        self.epoch += 1;
        self.scan = promotion.map(|_| Bound::Unbounded);
        self.without_deadline.clear();
    }

    pub(super) fn promotion(&self) -> Option<Promotion> {
        self.promotion
    }

    /// The term in which this member keeps time, while it does.
    pub(super) fn term(&self) -> Option<u64> {
        self.promotion.map(|promotion| promotion.term)
    }

    /// The deadline of a lease, if it has one of this epoch.
    pub(super) fn deadline(&self, lease: &Lease) -> Option<Instant> {
        lease.deadline.filter(|_| lease.epoch == self.epoch)
    }

    /// Gives a lease its whole TTL from the next look on.
    pub(super) fn restart(&mut self, id: i64, lease: &mut Lease) {
        self.remove(id, lease);
        if self.promotion.is_some() {
            (lease.epoch, lease.deadline) = (self.epoch, None);
            self.without_deadline.push_back(id);
        }
    }

    /// Takes a lease out of the queues.
    pub(super) fn remove(&mut self, id: i64, lease: &mut Lease) {
        self.expiry_queue.set(id, &mut lease.expiry_entry, None);
        let entry = &mut lease.checkpoint_entry;
        self.checkpoint_queue.set(id, entry, None);
    }

    /// Gives a lease its deadline and its places in the queues, unless it has them.
    pub(super) fn start(&mut self, id: i64, lease: &mut Lease, now: Instant, config: &Config) {
        let Some(promotion) = self.promotion.filter(|_| self.deadline(lease).is_none()) else {
            return;
        };
        let is_inherited = lease.epoch != self.epoch;
        let (from, left) = match is_inherited {
            true => (promotion.at, lease.left(promotion.led, promotion.extend)),
            false => (now, lease.left(promotion.led, Duration::ZERO)),
        };
        let deadline = if lease.ran_out_in == Some(promotion.term) {
            from
        } else if planted!("lease-restarted-short") {
            from + promotion.extend + Duration::from_secs(1)
        } else {
            after(from, left)
        };
        (lease.epoch, lease.deadline) = (self.epoch, Some(deadline));
        let entry = &mut lease.expiry_entry;
        self.expiry_queue.set(id, entry, Some(deadline));
        // Twice, because a leader needs some time before it expires anything.
        let is_short = |run| run < (lease.whole_ttl() + promotion.extend) * 2;
        lease.needs_checkpoint = is_inherited && promotion.previous_run.is_some_and(is_short);
        let look = match lease.needs_checkpoint {
            true => Some(from),
            false => next_checkpoint(lease, from, config),
        };
        let entry = &mut lease.checkpoint_entry;
        self.checkpoint_queue.set(id, entry, look);
    }

    /// Starts a bounded number of the leases that have no deadline yet.
    fn start_some(&mut self, leases: &mut Leases, now: Instant, config: &Config) {
        if let Some(from) = self.scan.take() {
            let step = leases.range_mut((from, Bound::Unbounded));
            for (count, (id, lease)) in (1..=LEASES_PER_TURN).zip(step) {
                self.start(*id, lease, now, config);
                self.scan = (count == LEASES_PER_TURN).then_some(Bound::Excluded(*id));
            }
        }
        for _ in 0..LEASES_PER_TURN {
            let Some(id) = self.without_deadline.pop_front() else {
                return;
            };
            if let Some(lease) = leases.get_mut(&id) {
                self.start(id, lease, now, config);
            }
        }
    }

    /// Whether another call of [`Self::expired`] has work to do.
    pub(super) fn is_behind(&self, now: Instant) -> bool {
        let has_due = self.expiry_queue.first_due(now).is_some();
        self.promotion.is_some()
            && (self.scan.is_some() || !self.without_deadline.is_empty() || has_due)
    }

    /// When the next lease may have run out.
    pub(super) fn next_look(&self) -> Option<Instant> {
        self.promotion.and(self.expiry_queue.first_time())
    }

    /// Whether another call of [`Self::due_checkpoints`] has work to do.
    pub(super) fn has_due_checkpoints(&self, now: Instant) -> bool {
        let has_due = self.checkpoint_queue.first_due(now).is_some();
        self.promotion.is_some() && (self.scan.is_some() || has_due)
    }

    /// See `Lessor::expired`.
    pub(super) fn expired(
        &mut self,
        leases: &mut Leases,
        now: Instant,
        leases_max: usize,
        is_renewing: impl Fn(i64) -> bool,
        config: &Config,
    ) -> Vec<i64> {
        self.start_some(leases, now, config);
        let mut expired = Vec::new();
        for _ in 0..LEASES_PER_TURN {
            let due = self.promotion.and(self.expiry_queue.first_due(now));
            let due = due.filter(|_| expired.len() < leases_max);
            let Some((id, lease)) = due.and_then(|id| Some((id, leases.get_mut(&id)?))) else {
                break;
            };
            // The entry may be of an earlier epoch.
            self.start(id, lease, now, config);
            let look = match lease.deadline {
                Some(deadline) if deadline > now => deadline,
                _ if is_renewing(id) => now + config.expired_retry_interval,
                _ => {
                    lease.ran_out_in = self.term();
                    expired.push(id);
                    now + config.expired_retry_interval
                }
            };
            let entry = &mut lease.expiry_entry;
            self.expiry_queue.set(id, entry, Some(look));
        }
        expired
    }

    /// See `Lessor::due_checkpoints`; `led` is what the `LedClock` shows `now`.
    pub(super) fn due_checkpoints(
        &mut self,
        leases: &mut Leases,
        (now, led): (Instant, Duration),
        leases_max: usize,
        config: &Config,
    ) -> Vec<DueCheckpoint> {
        self.start_some(leases, now, config);
        let mut checkpoints = Vec::new();
        for _ in 0..LEASES_PER_TURN {
            let due = self.promotion.and(self.checkpoint_queue.first_due(now));
            let due = due.filter(|_| checkpoints.len() < leases_max);
            let Some((id, lease)) = due.and_then(|id| Some((id, leases.get_mut(&id)?))) else {
                break;
            };
            if self.deadline(lease).is_none() {
                // The entry is of an earlier epoch.
                self.start(id, lease, now, config);
                continue;
            }
            let (left, look) = checkpoint_of(lease, now, led, config);
            let remaining_ttl = seconds_up(left);
            if remaining_ttl > 0 && remaining_ttl != lease.remaining_ttl {
                lease.is_checkpoint_open = true;
                checkpoints.push(DueCheckpoint { id, remaining_ttl });
            }
            let entry = &mut lease.checkpoint_entry;
            self.checkpoint_queue.set(id, entry, look);
        }
        checkpoints
    }
}

/// The remaining time to replicate for a lease, zero for none, and when to look at it again.
fn checkpoint_of(
    lease: &mut Lease,
    now: Instant,
    led: Duration,
    config: &Config,
) -> (Duration, Option<Instant>) {
    let next = next_checkpoint(lease, now, config);
    if std::mem::take(&mut lease.needs_checkpoint) {
        // A checkpoint of 0 would clear it. A shorter one lets members that restart keep count.
        let left = lease.left(led, Duration::ZERO);
        return (left.max(Duration::from_secs(1)), next);
    }
    let deadline = lease.deadline.unwrap_or(now);
    let left = deadline.saturating_duration_since(now);
    let elapsed = lease.whole_ttl().saturating_sub(left);
    match next {
        None => (Duration::ZERO, None),
        // Renewed since: its time to be replicated comes later.
        Some(next) if elapsed < config.checkpoint_interval => {
            (Duration::ZERO, Some(next - elapsed))
        }
        Some(_) => (left, next),
    }
}

/// When the periodic checkpoint after `now` is due, if the lease has any.
fn next_checkpoint(lease: &Lease, now: Instant, config: &Config) -> Option<Instant> {
    let interval = config.checkpoint_interval;
    (config.has_checkpoints && lease.whole_ttl() > interval).then(|| now + interval)
}

/// `now` plus a TTL. TTLs are at most 285 years, which every 64-bit clock can hold; should
/// one not, a year stands for "very long".
pub(super) fn after(now: Instant, ttl: Duration) -> Instant {
    now.checked_add(ttl).unwrap_or(now + A_YEAR)
}

fn seconds_up(duration: Duration) -> i64 {
    let whole = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    i64::try_from(whole).unwrap_or(i64::MAX)
}

const A_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
