//! The lessor: all leases of a member.
//!
//! `grant`, `revoke`, `checkpoint`, `attach`, `detach`, `track` and `recover`
//! are called at apply, on every member, in log order. The rest is the leader's:
//! between `promote` and `demote` leases have deadlines. A lease granted while
//! leading gets its deadline at the leader's next look; the looks are half a second apart.
//!
//! One lock on all of it, which apply takes on the Raft thread. No call holds it for more than a
//! bounded number of leases or keys: `ids`, `keys` and `track` release it in between, and a look
//! does one step of the work. Limits: leases and keys are bounded by what the log accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quoin_store::mvcc::Event;
use tokio::sync::RwLock;

use super::clock::{LedClock, ServingClock};
use super::state::Lease;
use super::timers::{Leases, Promotion, Timers, after};
use super::{
    Config, DueCheckpoint, GrantError, Granted, LEASES_PER_TURN, LeaseInfo, LeaseNotFound,
    LeaseRow, RecoverError, Remaining, RenewError, Renewal, Revoked, record,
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
        let led = self.inner.lock().clock.read(Instant::now());
        let mut leases = BTreeMap::new();
        for (key, value) in rows {
            let stored = record::decode(&key, &value)?;
            let mut lease = Lease::new(stored.ttl.clamp(1, TTL_SECONDS_MAX));
            lease.set_checkpoint(stored.remaining_ttl, led);
            leases.insert(stored.id, lease);
        }
        let mut inner = self.inner.lock();
        let mut timers = Timers::default();
        let at = Instant::now();
        let promotion = inner.timers.promotion();
        timers.set_promotion(promotion.map(|old| Promotion { at, led, ..old }));
        let replaced = (
            std::mem::replace(&mut inner.leases, leases),
            std::mem::replace(&mut inner.timers, timers),
            std::mem::take(&mut inner.orphans),
        );
        // Freeing a million leases takes too long for the lock.
        drop(inner);
        drop(replaced);
        Ok(())
    }

    /// Makes one lease what [`Lessor::recover`] would make of `row`. No key is deleted.
    pub(crate) fn follow(&self, row: &LeaseRow) -> Result<(), RecoverError> {
        let (id, stored) = row.decode()?;
        let inner = &mut *self.inner.lock();
        let keys = match inner.leases.remove(&id) {
            Some(mut old) => {
                inner.timers.remove(id, &mut old);
                old.keys
            }
            None => inner.orphans.remove(&id).unwrap_or_default(),
        };
        if let Some(stored) = stored {
            let mut lease = Lease::new(stored.ttl.clamp(1, TTL_SECONDS_MAX));
            lease.set_checkpoint(stored.remaining_ttl, inner.clock.read(Instant::now()));
            lease.keys = keys;
            inner.timers.restart(id, &mut lease);
            inner.leases.insert(id, lease);
        } else if !keys.is_empty() {
            inner.orphans.insert(id, keys);
        }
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
        let mut lease = Lease::new(ttl);
        lease.keys = inner.orphans.remove(&id).unwrap_or_default();
        inner.timers.restart(id, &mut lease);
        inner.leases.insert(id, lease);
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
        let mut inner = self.inner.lock();
        let mut lease = inner.leases.remove(&id).ok_or(LeaseNotFound)?;
        inner.timers.remove(id, &mut lease);
        drop(inner);
        Ok(Revoked {
            keys: lease.keys.into_iter().map(Bytes::from).collect(),
            row: LeaseRow::removal(id),
        })
    }

    /// Takes over a replicated remaining time; 0 clears it.
    ///
    /// # Errors
    /// There is no such lease.
    pub fn checkpoint(&self, id: i64, remaining_ttl: i64) -> Result<LeaseRow, LeaseNotFound> {
        let inner = &mut *self.inner.lock();
        let lease = inner.leases.get_mut(&id).ok_or(LeaseNotFound)?;
        let had_less = lease.remaining_ttl > 0;
        lease.set_checkpoint(remaining_ttl, inner.clock.read(Instant::now()));
        // A late clearing must not hide a checkpoint that is still on its way.
        lease.is_checkpoint_open &= lease.remaining_ttl == 0;
        if had_less && lease.remaining_ttl == 0 {
            // A renewal that an earlier leader confirmed: time began before it came here.
            inner.timers.restart(id, lease);
        }
        Ok(LeaseRow::of(id, lease.ttl, lease.remaining_ttl))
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

    /// The granted TTL of a lease, in seconds.
    pub fn ttl(&self, id: i64) -> Option<i64> {
        self.inner.lock().leases.get(&id).map(|lease| lease.ttl)
    }

    /// The replicated part of a lease.
    pub fn info(&self, id: i64) -> Option<LeaseInfo> {
        let times = |lease: &Lease| (lease.ttl, lease.remaining_ttl);
        let (ttl, remaining_ttl) = self.inner.lock().leases.get(&id).map(times)?;
        Some(LeaseInfo {
            ttl,
            remaining_ttl,
            keys: self.keys(id),
        })
    }

    /// Keys attached to a lease in ascending order; none if it does not exist. Of many keys,
    /// one that is attached or detached meanwhile may be there or not.
    pub fn keys(&self, id: i64) -> Vec<Bytes> {
        let mut keys = Vec::with_capacity(self.keys_count(id));
        self.for_each_key(id, |key| keys.push(Bytes::copy_from_slice(key)));
        keys
    }

    /// Calls `visit`, under the lock, for what [`Lessor::keys`] returns.
    pub fn for_each_key(&self, id: i64, mut visit: impl FnMut(&[u8])) {
        let mut inner = self.inner.lock();
        let mut from: Box<[u8]> = Box::default();
        while let Some(lease) = inner.leases.get(&id) {
            let bounds = (Bound::Included(&*from), Bound::Unbounded);
            let mut rest = lease.keys.range::<[u8], _>(bounds);
            let mut bytes = 0;
            for key in rest.by_ref().take(CHANGES_PER_TURN) {
                visit(key);
                bytes += key.len();
                if bytes >= KEY_BYTES_PER_TURN {
                    break;
                }
            }
            let Some(next) = rest.next().cloned() else {
                return;
            };
            from = next;
            MutexGuard::bump(&mut inner);
        }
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

    /// Ids of all leases: by deadline on the leader, else by number. Of many leases, one that is
    /// granted or revoked meanwhile may be there or not.
    pub fn ids(&self) -> Vec<i64> {
        let mut ids = Vec::with_capacity(self.leases_count());
        let mut inner = self.inner.lock();
        let mut from = i64::MIN;
        loop {
            let mut rest = inner.leases.range(from..);
            let step = rest.by_ref().take(LEASES_PER_TURN);
            ids.extend(step.map(|(id, lease)| (inner.timers.deadline(lease), *id)));
            let Some((next, _)) = rest.next() else { break };
            from = *next;
            MutexGuard::bump(&mut inner);
        }
        drop(inner);
        ids.sort_unstable_by_key(|(deadline, id)| (deadline.is_none(), *deadline, *id));
        ids.iter().map(|(_, id)| *id).collect()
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
        let promotion = Promotion {
            term,
            at: inner.serving.read(now),
            extend,
            led: inner.clock.read(now),
            previous_run: inner.clock.last_run,
        };
        inner.timers.set_promotion(Some(promotion));
    }

    /// Stops keeping time: leases no longer expire here.
    pub fn demote(&self) {
        self.inner.lock().timers.set_promotion(None);
    }

    /// A member leads, this one or another: from `now` on checkpointed times run down.
    pub fn note_leader(&self, now: Instant) {
        self.inner.lock().clock.start(now);
    }

    /// The leader is gone or replaced: checkpointed times stand still.
    pub fn note_no_leader(&self, now: Instant) {
        self.inner.lock().clock.stop(now);
    }

    /// Renewals get through `now`. Leases age for `span` more, and then wait for the next call.
    pub fn note_serving(&self, now: Instant, span: Duration) {
        self.inner.lock().serving.wind(now, span);
    }

    /// Whether this member keeps time in `term`.
    pub fn leads_in(&self, term: u64) -> bool {
        self.inner.lock().timers.term() == Some(term)
    }

    /// Starts a lease's time afresh.
    ///
    /// # Errors
    /// The lease is unknown or ran out, or this member does not lead.
    pub fn renew(&self, id: i64, now: Instant) -> Result<Renewal, RenewError> {
        let mut inner = self.inner.lock();
        let (term, now) = (inner.timers.term(), inner.serving.read(now));
        let lease = inner.timed(id, now, &self.config)?;
        // Somebody may have looked later than `now` already.
        if lease.has_expired(now) || lease.ran_out_in == term {
            return Err(RenewError::Expired);
        }
        lease.deadline = Some(after(now, lease.whole_ttl()));
        lease.needs_checkpoint = false;
        Ok(Renewal {
            ttl: lease.ttl,
            clears_checkpoint: lease.remaining_ttl > 0 || lease.is_checkpoint_open,
        })
    }

    /// Awaits `clear`, which replicates that a renewal has ended the lease's checkpoint. The lease
    /// does not run out meanwhile, since its client waits. Returns whether the renewal still holds.
    ///
    /// # Errors
    /// Those of `clear`.
    pub async fn clear_checkpoint<E>(
        &self,
        id: i64,
        term: u64,
        clear: impl Future<Output = Result<(), E>>,
    ) -> Result<bool, E> {
        let _clearing = Clearing::begin(self, id);
        let _turn = self.checkpoint_turn.read().await;
        clear.await?;
        let mut inner = self.inner.lock();
        let leads = inner.timers.term() == Some(term);
        let Some(lease) = inner.leases.get_mut(&id).filter(|_| leads) else {
            return Ok(false);
        };
        // The turn has kept new checkpoints out, and earlier ones are before the clearing.
        lease.is_checkpoint_open = false;
        Ok(lease.ran_out_in != Some(term))
    }

    /// How much of a lease is left.
    ///
    /// # Errors
    /// The lease is unknown, or this member does not lead.
    pub fn remaining(&self, id: i64, now: Instant) -> Result<Remaining, RenewError> {
        let mut inner = self.inner.lock();
        let now = inner.serving.read(now);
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
    /// is not revoked in time is named again. One step: see [`Lessor::is_behind`].
    pub fn expired(&self, now: Instant, leases_max: usize) -> Vec<i64> {
        let inner = &mut *self.inner.lock();
        let is_renewing = |id| inner.clearings.contains_key(&id);
        (inner.timers).expired(
            &mut inner.leases,
            inner.serving.read(now),
            leases_max,
            is_renewing,
            &self.config,
        )
    }

    /// Whether [`Lessor::expired`] has more to do, and is to be called again at once.
    pub fn is_behind(&self, now: Instant) -> bool {
        let inner = self.inner.lock();
        inner.timers.is_behind(inner.serving.read(now))
    }

    /// The time until the next lease may have run out; `None` if no lease has a deadline here.
    pub fn until_next_look(&self, now: Instant) -> Option<Duration> {
        let inner = self.inner.lock();
        let next = inner.timers.next_look()?;
        Some(next.saturating_duration_since(inner.serving.read(now)))
    }

    /// Whether the lease was named as one to revoke and still is: one that was revoked and
    /// granted again since is another one.
    pub fn has_run_out(&self, id: i64) -> bool {
        let inner = self.inner.lock();
        let lease = inner.leases.get(&id);
        let term = inner.timers.term();
        term.is_some() && lease.is_some_and(|lease| lease.ran_out_in == term)
    }

    /// The order of remaining times in the log. Whoever replicates
    /// [`Lessor::due_checkpoints`] writes, from before the call until they are applied;
    /// whoever clears one after a renewal reads. Otherwise a time from before the
    /// renewal could land behind what clears it.
    pub fn checkpoint_turn(&self) -> &RwLock<()> {
        &self.checkpoint_turn
    }

    /// Up to `leases_max` remaining times that are to be replicated: periodically if checkpoints
    /// are configured, and when leaders change faster than a lease runs out. One step: see
    /// [`Lessor::has_due_checkpoints`].
    pub fn due_checkpoints(&self, now: Instant, leases_max: usize) -> Vec<DueCheckpoint> {
        let inner = &mut *self.inner.lock();
        let times = (inner.serving.read(now), inner.clock.read(now));
        let Inner { leases, timers, .. } = inner;
        timers.due_checkpoints(leases, times, leases_max, &self.config)
    }

    /// Whether [`Lessor::due_checkpoints`] has something to do.
    pub fn has_due_checkpoints(&self, now: Instant) -> bool {
        let inner = self.inner.lock();
        inner.timers.has_due_checkpoints(inner.serving.read(now))
    }
}

/// What the lock protects.
#[derive(Debug, Default)]
struct Inner {
    leases: Leases,
    /// Keys that name leases which do not exist. There are some in data of etcd.
    orphans: BTreeMap<i64, BTreeSet<Box<[u8]>>>,
    timers: Timers,
    clock: LedClock,
    serving: ServingClock,
    /// The number of renewals that wait in [`Lessor::clear_checkpoint`], by lease.
    clearings: BTreeMap<i64, usize>,
}

/// Counts a renewal in [`Inner::clearings`] until it is dropped.
struct Clearing<'a>(&'a Lessor, i64);

impl<'a> Clearing<'a> {
    fn begin(lessor: &'a Lessor, id: i64) -> Self {
        *lessor.inner.lock().clearings.entry(id).or_default() += 1;
        Self(lessor, id)
    }
}

impl Drop for Clearing<'_> {
    fn drop(&mut self) {
        let clearings = &mut self.0.inner.lock().clearings;
        if let Some(count @ 2..) = clearings.remove(&self.1) {
            clearings.insert(self.1, count - 1);
        }
    }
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
        self.timers.term().ok_or(RenewError::NotLeader)?;
        let lease = self.leases.get_mut(&id).ok_or(RenewError::NotFound)?;
        self.timers.start(id, lease, now, config);
        Ok(lease)
    }
}

/// Longest TTL that is granted, in seconds. Source: observed etcd behaviour.
pub const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// Changes of attachments before whoever waits for the lock has a turn: a fraction of a
/// millisecond.
const CHANGES_PER_TURN: usize = 256;

/// Bytes of keys that `for_each_key` visits before it releases the lock to other threads.
const KEY_BYTES_PER_TURN: usize = 256 << 10;
