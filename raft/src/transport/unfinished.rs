//! Bounds the connections that have been accepted but have not finished their handshake.
//!
//! A plain limit would let silent connections hold every place until their deadline. Here a new
//! connection evicts another instead. A client port waits until the oldest has had a fair time to
//! finish. A peer port never waits, and evicts from the host that has the most.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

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
    /// In order of arrival.
    slots: BTreeMap<u64, Handshake>,
}

#[derive(Debug)]
struct Handshake {
    began: Instant,
    /// Empty on a client port.
    host: String,
    /// Dropping it evicts the connection.
    _evict: oneshot::Sender<()>,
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

    /// A place for a connection from `host`, and the host whose connection was evicted for it.
    pub(super) fn admit_at_once(&self, host: &str) -> (Slot, Option<String>) {
        let mut state = self.state.lock();
        let is_full = state.slots.len() >= self.capacity;
        let evicted = is_full.then(|| state.evict_from_busiest_host()).flatten();
        (self.insert(&mut state, host), evicted)
    }

    /// Evicts the oldest handshake unless it is too young, to free what it holds.
    pub fn evict_oldest(&self) {
        self.state.lock().evict_oldest();
    }

    fn try_admit(&self) -> Option<Slot> {
        let mut state = self.state.lock();
        let has_room = state.slots.len() < self.capacity || state.evict_oldest();
        has_room.then(|| self.insert(&mut state, ""))
    }

    fn insert(&self, state: &mut State, host: &str) -> Slot {
        let (id, (sender, evicted)) = (state.next_id, oneshot::channel());
        state.next_id += 1;
        let handshake = Handshake {
            began: Instant::now(),
            host: host.to_owned(),
            _evict: sender,
        };
        state.slots.insert(id, handshake);
        let set = self.clone();
        Slot { id, evicted, set }
    }
}

impl State {
    fn evict_from_busiest_host(&mut self) -> Option<String> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for handshake in self.slots.values() {
            *counts.entry(&handshake.host).or_default() += 1;
        }
        let most = counts.values().max();
        let mut oldest_first = self.slots.iter();
        let (&id, _) = oldest_first.find(|(_, it)| counts.get(it.host.as_str()) == most)?;
        self.slots.remove(&id).map(|evicted| evicted.host)
    }

    fn evict_oldest(&mut self) -> bool {
        let is_busy = self.last_success.is_some_and(|at| at.elapsed() < BUSY_SPAN);
        let grace = if is_busy { BUSY_GRACE } else { GRACE };
        let oldest = self.slots.first_entry();
        let oldest = oldest.filter(|oldest| oldest.get().began.elapsed() >= grace);
        oldest.map(|oldest| oldest.remove()).is_some()
    }
}

impl Slot {
    /// Runs `handshake` to its end; `None` if the slot is evicted first.
    pub async fn run<T, E>(
        mut self,
        handshake: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, E>> {
        let result = tokio::select! {
            biased;
            result = handshake => result,
            _ = &mut self.evicted => return None,
        };
        Some(result.inspect(|_| self.set.state.lock().last_success = Some(Instant::now())))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.set.state.lock().slots.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::{BUSY_SPAN, GRACE, Instant, PendingHandshakes};

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_evicts_the_oldest_after_its_grace() {
        let (set, start) = (PendingHandshakes::new(2), Instant::now());
        let (oldest, younger) = (set.admit().await, set.admit().await);
        let _newcomer = set.admit().await;
        assert_eq!(start.elapsed(), GRACE);
        let evicted = oldest.run(pending::<Result<(), ()>>()).await;
        assert_eq!(evicted, None);
        assert!(set.state.lock().slots.contains_key(&younger.id));
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_is_spared_while_others_succeed() {
        let set = PendingHandshakes::new(2);
        let (_oldest, quick) = (set.admit().await, set.admit().await);
        tokio::time::sleep(GRACE).await;
        assert_eq!(quick.run(ready(Ok::<_, ()>(()))).await, Some(Ok(())));
        set.evict_oldest();
        assert_eq!(set.state.lock().slots.len(), 1);
        tokio::time::sleep(BUSY_SPAN).await;
        set.evict_oldest();
        assert_eq!(set.state.lock().slots.len(), 0);
    }
}
