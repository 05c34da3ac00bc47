//! Bounds the connections that have been accepted but have not finished their handshake.
//!
//! A plain limit would let silent connections hold every place until their deadline. Here a new
//! connection evicts the oldest one instead, once that has had a fair time to finish.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

use crate::{Cause, HandshakeError};

/// A handshake younger than this is not evicted.
const GRACE: Duration = Duration::from_secs(1);
/// The same while other handshakes succeed. In a burst of real clients the oldest are about to
/// finish, and evicting them would waste all work.
const BUSY_GRACE: Duration = Duration::from_secs(5);
/// How long one success counts as handshakes succeeding.
const BUSY_SPAN: Duration = Duration::from_millis(100);
/// How often a full set is looked at again.
const RETRY: Duration = Duration::from_millis(5);

/// The unfinished handshakes of one listener. Clones share them.
#[derive(Clone, Debug)]
pub struct PendingHandshakes {
    capacity: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    last_success: Option<Instant>,
    /// In order of arrival. Dropping the sender evicts.
    slots: BTreeMap<u64, (Instant, oneshot::Sender<()>)>,
}

/// One connection's place among the [`PendingHandshakes`]; freed when dropped.
#[derive(Debug)]
pub struct Slot {
    id: u64,
    evicted: oneshot::Receiver<()>,
    set: PendingHandshakes,
}

impl PendingHandshakes {
    /// A set with room for `capacity` handshakes, at least one.
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity: capacity.max(1),
            state: Arc::default(),
        }
    }

    /// A place for a connection that was just accepted. Waits at most five seconds.
    pub async fn admit(&self) -> Slot {
        loop {
            if let Some(slot) = self.try_admit() {
                return slot;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Evicts the oldest handshake unless it is too young, to free what it holds.
    pub fn evict_oldest(&self) {
        self.lock().evict_oldest();
    }

    fn try_admit(&self) -> Option<Slot> {
        let mut state = self.lock();
        if state.slots.len() >= self.capacity && !state.evict_oldest() {
            return None;
        }
        let (id, (sender, evicted)) = (state.next_id, oneshot::channel());
        state.next_id += 1;
        state.slots.insert(id, (Instant::now(), sender));
        let set = self.clone();
        Some(Slot { id, evicted, set })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn evict_oldest(&mut self) -> bool {
        let is_busy = self.last_success.is_some_and(|at| at.elapsed() < BUSY_SPAN);
        let grace = if is_busy { BUSY_GRACE } else { GRACE };
        let oldest = self.slots.first_entry();
        let oldest = oldest.filter(|oldest| oldest.get().0.elapsed() >= grace);
        oldest.map(|oldest| oldest.remove()).is_some()
    }
}

impl Slot {
    /// Runs `handshake` until it ends or the slot is evicted.
    ///
    /// # Errors
    /// The handshake's own, or one with [`Cause::Timeout`] after an eviction.
    pub async fn run<T>(
        mut self,
        handshake: impl Future<Output = Result<T, HandshakeError>>,
    ) -> Result<T, HandshakeError> {
        tokio::select! {
            biased;
            result = handshake => {
                result.inspect(|_| self.set.lock().last_success = Some(Instant::now()))
            }
            _ = &mut self.evicted => Err(HandshakeError::new(
                Cause::Timeout,
                "the handshake was not finished, and a newer connection needed its place",
            )),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.set.lock().slots.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::{BUSY_SPAN, Cause, GRACE, Instant, PendingHandshakes};

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_evicts_the_oldest_after_its_grace() {
        let (set, start) = (PendingHandshakes::new(2), Instant::now());
        let (oldest, younger) = (set.admit().await, set.admit().await);
        let _newcomer = set.admit().await;
        assert_eq!(start.elapsed(), GRACE);
        let evicted = oldest.run(pending::<Result<(), _>>()).await;
        assert_eq!(evicted.err().map(|error| error.cause), Some(Cause::Timeout));
        assert!(set.lock().slots.contains_key(&younger.id));
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_is_spared_while_others_succeed() {
        let set = PendingHandshakes::new(2);
        let (_oldest, quick) = (set.admit().await, set.admit().await);
        tokio::time::sleep(GRACE).await;
        assert!(quick.run(ready(Ok(()))).await.is_ok());
        set.evict_oldest();
        assert_eq!(set.lock().slots.len(), 1);
        tokio::time::sleep(BUSY_SPAN).await;
        set.evict_oldest();
        assert_eq!(set.lock().slots.len(), 0);
    }
}
