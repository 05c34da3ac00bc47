//! The lessor: all leases of a member.
//!
//! `grant`, `revoke`, `checkpoint`, `attach`, `detach`, `track` and `recover`
//! are called at apply, on every member, in log order. The rest is the leader's:
//! between `promote` and `demote` leases have deadlines. A lease granted while
//! leading gets its deadline at the leader's next look, so that apply needs no
//! clock; the looks are half a second apart.
//!
//! One lock on all of it, held for one call; `expired`, `due_checkpoints`, `promote` and
//! `track` are the only ones that touch more than one lease, and `track` lets others have
//! the lock in between. Limits: leases and keys are bounded by what the log accepts; what a
//! look returns, by its argument.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quoin_failpoint::planted;
use tokio::sync::RwLock;

use crate::mvcc::Event;

use super::expiry_queue::ExpiryQueue;
use super::state::Lease;
use super::{
    Config, DueCheckpoint, GrantError, Granted, LeaseInfo, LeaseNotFound, LeaseRow, RecoverError,
    Remaining, RenewError, Renewal, Revoked, record,
};

/// All leases of a member. Clones share them.
#[derive(Clone, Debug)]
pub struct Lessor {
    inner: Arc<Mutex<Inner>>,
    config: Arc<Config>,
    checkpoint_turn: Arc<RwLock<()>>,
}

impl Lessor {
    /// A lessor without leases, not leading.
    pub fn new(config: Config) -> Self {
        Self {
            inner: Arc::default(),
            config: Arc::new(config),
            checkpoint_turn: Arc::default(),
        }
    }

    /// Replaces all leases by stored ones, without keys: call
    /// [`Lessor::attach`] for every live key that has a lease. A leader's
    /// deadlines start afresh.
    ///
    /// # Errors
    /// A row does not decode; then nothing changes.
    pub fn recover(
        &self,
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<(), RecoverError> {
        let mut leases = BTreeMap::new();
        for (key, value) in rows {
            let stored = record::decode(&key, &value)?;
            let ttl = stored.ttl.clamp(1, TTL_SECONDS_MAX);
            let remaining_ttl = stored.remaining_ttl.clamp(0, ttl);
            leases.insert(stored.id, Lease::new(ttl, remaining_ttl));
        }
        let mut inner = self.inner.lock();
        inner.forget_time();
        if inner.leads_in.is_some() {
            inner.without_deadline.extend(leases.keys());
        }
        inner.leases = leases;
        inner.orphans.clear();
        Ok(())
    }

    /// The TTL to propose for one that a client asks for: raised to the minimum,
    /// which follows from this member's election timeout. Members may have
    /// different ones, so it is applied here, before the log, and not at apply.
    pub fn proposed_ttl(&self, ttl: i64) -> i64 {
        ttl.max(self.config.ttl_seconds_min)
    }

    /// Creates a lease with the TTL that was proposed; what is below a second is
    /// raised to one. Keys that name it already are attached to it, since that is what
    /// a member finds that starts later.
    ///
    /// # Errors
    /// The id is in use or 0, or the TTL is too large.
    pub fn grant(&self, id: i64, ttl: i64) -> Result<Granted, GrantError> {
        if id == 0 {
            return Err(GrantError::NoId);
        }
        if ttl > TTL_SECONDS_MAX {
            return Err(GrantError::TtlTooLarge);
        }
        let mut inner = self.inner.lock();
        if inner.leases.contains_key(&id) {
            return Err(GrantError::Exists);
        }
        let ttl = ttl.max(1);
        let mut lease = Lease::new(ttl, 0);
        lease.keys = inner.orphans.remove(&id).unwrap_or_default();
        inner.leases.insert(id, lease);
        if inner.leads_in.is_some() {
            inner.without_deadline.push(id);
        }
        Ok(Granted {
            ttl,
            row: LeaseRow::of(id, ttl, 0),
        })
    }

    /// Removes a lease; its keys are to be deleted in the same step.
    ///
    /// # Errors
    /// There is no such lease.
    pub fn revoke(&self, id: i64) -> Result<Revoked, LeaseNotFound> {
        let lease = self.inner.lock().leases.remove(&id).ok_or(LeaseNotFound)?;
        Ok(Revoked {
            keys: lease.shared_keys(),
            row: LeaseRow::removal(id),
        })
    }

    /// Takes over a replicated remaining time; 0 clears it.
    ///
    /// # Errors
    /// There is no such lease.
    pub fn checkpoint(&self, id: i64, remaining_ttl: i64) -> Result<LeaseRow, LeaseNotFound> {
        let mut inner = self.inner.lock();
        let lease = inner.leases.get_mut(&id).ok_or(LeaseNotFound)?;
        let had_less = lease.remaining_ttl > 0;
        lease.remaining_ttl = remaining_ttl.clamp(0, lease.ttl);
        lease.is_checkpoint_open = false;
        let row = LeaseRow::of(id, lease.ttl, lease.remaining_ttl);
        if had_less && lease.remaining_ttl == 0 {
            // A renewal that an earlier leader confirmed: time began before it came here.
            lease.forget_time();
            if inner.leads_in.is_some() {
                inner.without_deadline.push(id);
            }
        }
        Ok(row)
    }

    /// Attaches a key to a lease.
    ///
    /// # Errors
    /// There is no such lease: it will have the key if it is granted.
    pub fn attach(&self, key: &[u8], id: i64) -> Result<(), LeaseNotFound> {
        let mut inner = self.inner.lock();
        inner.attach(key, id);
        match inner.leases.contains_key(&id) {
            true => Ok(()),
            false => Err(LeaseNotFound),
        }
    }

    /// Detaches a key from a lease, if it is attached.
    pub fn detach(&self, key: &[u8], id: i64) {
        self.inner.lock().detach(key, id);
    }

    /// Moves attachments as the changes of a commit say: a put moves its key to
    /// the lease it names (or to none), a delete detaches it. Of very many changes others may
    /// see a part: nothing but apply moves keys, and renewals do not wait for all of them.
    pub fn track(&self, events: &[Event]) {
        let moves = |event: &&Event| event.lease != 0 || event.previous_lease != 0;
        if !events.iter().any(|event| moves(&event)) {
            return;
        }
        let mut inner = self.inner.lock();
        for (count, event) in events.iter().filter(moves).enumerate() {
            if count % CHANGES_PER_TURN == CHANGES_PER_TURN - 1 {
                MutexGuard::bump(&mut inner);
            }
            if event.previous_lease != event.lease {
                inner.detach(&event.key, event.previous_lease);
            }
            if event.lease != 0 {
                inner.attach(&event.key, event.lease);
            }
        }
    }

    /// Whether the lease exists.
    pub fn contains(&self, id: i64) -> bool {
        self.inner.lock().leases.contains_key(&id)
    }

    /// The replicated part of a lease.
    pub fn info(&self, id: i64) -> Option<LeaseInfo> {
        let inner = self.inner.lock();
        let lease = inner.leases.get(&id)?;
        Some(LeaseInfo {
            ttl: lease.ttl,
            remaining_ttl: lease.remaining_ttl,
            keys: lease.shared_keys(),
        })
    }

    /// Keys attached to a lease in ascending order; none if it does not exist.
    pub fn keys(&self, id: i64) -> Vec<Bytes> {
        self.inner
            .lock()
            .leases
            .get(&id)
            .map(Lease::shared_keys)
            .unwrap_or_default()
    }

    /// The first key at or after `from` that is attached to a lease.
    pub fn first_key_from(&self, id: i64, from: &[u8]) -> Option<Bytes> {
        let inner = self.inner.lock();
        let bounds = (Bound::Included(from), Bound::Unbounded);
        let key = inner.leases.get(&id)?.keys.range::<[u8], _>(bounds).next();
        key.map(|key| Bytes::copy_from_slice(key))
    }

    /// How many keys are attached to a lease; none if it does not exist.
    pub fn keys_count(&self, id: i64) -> usize {
        let inner = self.inner.lock();
        inner.leases.get(&id).map_or(0, |lease| lease.keys.len())
    }

    /// Ids of all leases: by deadline on the leader, else by number.
    pub fn ids(&self) -> Vec<i64> {
        let inner = self.inner.lock();
        let mut ids: Vec<_> = inner
            .leases
            .iter()
            .map(|(id, lease)| (lease.deadline, *id))
            .collect();
        ids.sort_unstable_by_key(|(deadline, id)| (deadline.is_none(), *deadline, *id));
        ids.into_iter().map(|(_, id)| id).collect()
    }

    /// Leases there are.
    pub fn leases_count(&self) -> usize {
        self.inner.lock().leases.len()
    }

    /// Begins to keep time in `term`: every lease gets all it has left by replicated
    /// knowledge, and `extend` (an election timeout) on top. One that ran out in this
    /// very term stays so: its revocation may be in the log, and counts once there is a
    /// quorum again.
    pub fn promote(&self, term: u64, now: Instant, extend: Duration) {
        let mut inner = self.inner.lock();
        inner.forget_time();
        inner.leads_in = Some(term);
        let ids: Vec<i64> = inner.leases.keys().copied().collect();
        for id in ids {
            inner.start(id, now, extend, &self.config);
        }
    }

    /// Stops keeping time: leases no longer expire here.
    pub fn demote(&self) {
        let mut inner = self.inner.lock();
        inner.forget_time();
        inner.leads_in = None;
    }

    /// Whether this member keeps time in `term`.
    pub fn leads_in(&self, term: u64) -> bool {
        self.inner.lock().leads_in == Some(term)
    }

    /// Starts a lease's time afresh.
    ///
    /// # Errors
    /// The lease is unknown or ran out, or this member does not lead.
    pub fn renew(&self, id: i64, now: Instant) -> Result<Renewal, RenewError> {
        let mut inner = self.inner.lock();
        let term = inner.leads_in;
        let lease = inner.timed(id, now, &self.config)?;
        // Somebody may have looked later than `now` already.
        if lease.has_expired(now) || lease.ran_out_in == term {
            return Err(RenewError::Expired);
        }
        lease.deadline = Some(after(now, lease.ttl));
        Ok(Renewal {
            ttl: lease.ttl,
            clears_checkpoint: lease.remaining_ttl > 0 || lease.is_checkpoint_open,
        })
    }

    /// How much of a lease is left.
    ///
    /// # Errors
    /// The lease is unknown, or this member does not lead.
    pub fn remaining(&self, id: i64, now: Instant) -> Result<Remaining, RenewError> {
        let mut inner = self.inner.lock();
        let lease = inner.timed(id, now, &self.config)?;
        let left = lease
            .deadline
            .map(|deadline| deadline.saturating_duration_since(now));
        // The lessor starts a new lease at the first look, which may be this one. The grant came
        // earlier, so less than the whole TTL is left: 89 s of 90, as in etcd.
        let left = left.unwrap_or_default();
        let seconds = left.saturating_sub(Duration::from_nanos(1)).as_secs();
        Ok(Remaining {
            ttl: lease.ttl,
            seconds: i64::try_from(seconds).unwrap_or(i64::MAX),
        })
    }

    /// Up to `leases_max` leases that ran out and are to be revoked. One that
    /// is not revoked in time is named again.
    pub fn expired(&self, now: Instant, leases_max: usize) -> Vec<i64> {
        let mut inner = self.inner.lock();
        inner.start_new_ones(now, &self.config);
        let term = inner.leads_in;
        let mut expired = Vec::new();
        while expired.len() < leases_max
            && let Some((when, id)) = inner.expiry_queue.pop_due(now)
        {
            let Some(lease) = inner.leases.get_mut(&id) else {
                continue;
            };
            if lease.expiry_entry != Some(when) {
                continue;
            }
            let next_look = match lease.deadline {
                Some(deadline) if deadline > now => deadline,
                _ => {
                    lease.ran_out_in = term;
                    expired.push(id);
                    now + self.config.expired_retry_interval
                }
            };
            lease.expiry_entry = Some(next_look);
            inner.expiry_queue.push(next_look, id);
        }
        expired
    }

    /// Whether the lease was named as one to revoke and still is: one that was revoked and
    /// granted again since is another one.
    pub fn has_run_out(&self, id: i64) -> bool {
        let inner = self.inner.lock();
        let lease = inner.leases.get(&id);
        inner.leads_in.is_some() && lease.is_some_and(|lease| lease.ran_out_in == inner.leads_in)
    }

    /// The order of remaining times in the log. Whoever replicates
    /// [`Lessor::due_checkpoints`] writes, from before the call until they are applied;
    /// whoever clears one after a renewal reads. Otherwise a time from before the
    /// renewal could land behind what clears it.
    pub fn checkpoint_turn(&self) -> &RwLock<()> {
        &self.checkpoint_turn
    }

    /// Up to `leases_max` remaining times that are to be replicated; none unless
    /// checkpoints are configured.
    pub fn due_checkpoints(&self, now: Instant, leases_max: usize) -> Vec<DueCheckpoint> {
        let interval = self.config.checkpoint_interval;
        let mut inner = self.inner.lock();
        inner.start_new_ones(now, &self.config);
        let mut due = Vec::new();
        while due.len() < leases_max
            && let Some((when, id)) = inner.checkpoint_queue.pop_due(now)
        {
            let Some(lease) = inner.leases.get_mut(&id) else {
                continue;
            };
            if lease.checkpoint_entry != Some(when) {
                continue;
            }
            let full = Duration::from_secs(lease.ttl.unsigned_abs());
            let left = lease
                .deadline
                .map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
            let elapsed = full.saturating_sub(left);
            let next_look = if elapsed < interval {
                // Renewed since: its time to be replicated comes later.
                now + (interval - elapsed)
            } else {
                let remaining_ttl = seconds_up(left);
                if remaining_ttl > 0 && remaining_ttl != lease.remaining_ttl {
                    lease.is_checkpoint_open = true;
                    due.push(DueCheckpoint { id, remaining_ttl });
                }
                now + interval
            };
            lease.checkpoint_entry = Some(next_look);
            inner.checkpoint_queue.push(next_look, id);
        }
        due
    }
}

/// What the lock protects.
#[derive(Debug, Default)]
struct Inner {
    leases: BTreeMap<i64, Lease>,
    /// Keys that name leases which do not exist. There are some in data of etcd.
    orphans: BTreeMap<i64, BTreeSet<Box<[u8]>>>,
    /// The term in which this member keeps time, while it does.
    leads_in: Option<u64>,
    /// Granted while leading, and not looked at since.
    without_deadline: Vec<i64>,
    expiry_queue: ExpiryQueue,
    checkpoint_queue: ExpiryQueue,
}

impl Inner {
    fn attach(&mut self, key: &[u8], id: i64) {
        let keys = match self.leases.get_mut(&id) {
            Some(lease) => &mut lease.keys,
            None => self.orphans.entry(id).or_default(),
        };
        if !keys.contains(key) {
            keys.insert(key.into());
        }
    }

    fn detach(&mut self, key: &[u8], id: i64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
        } else if let Some(keys) = self.orphans.get_mut(&id) {
            keys.remove(key);
            if keys.is_empty() {
                self.orphans.remove(&id);
            }
        }
    }

    /// The lease, with its deadline, on the leader.
    fn timed(&mut self, id: i64, now: Instant, config: &Config) -> Result<&mut Lease, RenewError> {
        if self.leads_in.is_none() {
            return Err(RenewError::NotLeader);
        }
        self.start_new_ones(now, config);
        self.leases.get_mut(&id).ok_or(RenewError::NotFound)
    }

    /// Gives leases that were granted since the last look their deadlines.
    fn start_new_ones(&mut self, now: Instant, config: &Config) {
        for id in std::mem::take(&mut self.without_deadline) {
            self.start(id, now, Duration::ZERO, config);
        }
    }

    /// Gives a lease its deadline and puts it into the queues.
    fn start(&mut self, id: i64, now: Instant, extend: Duration, config: &Config) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if lease.deadline.is_some() {
            return;
        }
        let ttl = lease.replicated_ttl();
        let ttl = if planted!("lease-restarted-short") {
            1
        } else {
            ttl
        };
        let ran_out = lease.ran_out_in.is_some() && lease.ran_out_in == self.leads_in;
        let deadline = if ran_out {
            now
        } else {
            after(now + extend, ttl)
        };
        lease.deadline = Some(deadline);
        lease.expiry_entry = Some(deadline);
        self.expiry_queue.push(deadline, id);
        let interval = config.checkpoint_interval;
        if config.has_checkpoints && Duration::from_secs(lease.ttl.unsigned_abs()) > interval {
            lease.checkpoint_entry = Some(now + interval);
            self.checkpoint_queue.push(now + interval, id);
        }
        self.tidy();
    }

    /// Keeps the queues about as long as there are leases.
    fn tidy(&mut self) {
        let leases = &self.leases;
        self.expiry_queue.tidy(leases.len(), |when, id| {
            let lease = leases.get(&id);
            lease.is_some_and(|lease| lease.expiry_entry == Some(when))
        });
        self.checkpoint_queue.tidy(leases.len(), |when, id| {
            let lease = leases.get(&id);
            lease.is_some_and(|lease| lease.checkpoint_entry == Some(when))
        });
    }

    /// Forgets the leader's part.
    fn forget_time(&mut self) {
        self.without_deadline.clear();
        self.expiry_queue.clear();
        self.checkpoint_queue.clear();
        for lease in self.leases.values_mut() {
            lease.forget_time();
        }
    }
}

/// `now` plus a TTL. TTLs are at most [`TTL_SECONDS_MAX`], 285 years, which
/// every 64-bit clock can hold; should one not, a year stands for "very long".
fn after(now: Instant, ttl: i64) -> Instant {
    now.checked_add(Duration::from_secs(ttl.unsigned_abs()))
        .unwrap_or(now + A_YEAR)
}

fn seconds_up(duration: Duration) -> i64 {
    let whole = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    i64::try_from(whole).unwrap_or(i64::MAX)
}

/// Longest TTL that is granted, in seconds. Source: observed etcd behaviour.
pub const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// Changes of attachments before whoever waits for the lock has a turn: a fraction of a
/// millisecond.
const CHANGES_PER_TURN: usize = 256;

const A_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
