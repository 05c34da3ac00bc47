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

/// A handshake younger than this is not evicted, so that a burst of real clients gets through.
const GRACE: Duration = Duration::from_secs(1);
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

    /// A place for a connection that was just accepted. Waits at most a second.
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
        let oldest = self.slots.first_entry();
        let oldest = oldest.filter(|oldest| oldest.get().0.elapsed() >= GRACE);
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
            result = handshake => result,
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
