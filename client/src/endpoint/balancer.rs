//! One connection per endpoint, and which to use next.
//!
//! The balancer stays with one endpoint while it works, so that a client's own
//! calls see each other's effects in order even when reading stale data, and
//! moves on when it fails. Connections are opened on first use and reopened by
//! the transport; an endpoint never asked costs nothing.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use tonic::transport::Channel;

use super::health::Health;

/// One member's address and connection.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// As the user wrote it.
    pub(crate) name: String,
    /// Connection to it, opened on first use.
    pub(crate) channel: Channel,
}

/// All endpoints, and the one in use.
#[derive(Debug)]
pub(crate) struct Balancer {
    /// Held for the few instructions of a pick or a report, never over an
    /// await.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Position in `slots` of the endpoint in use.
    current: usize,
    /// Never empty.
    slots: Vec<Slot>,
    /// The index that the next new endpoint gets.
    next_index: usize,
}

#[derive(Clone, Debug)]
struct Slot {
    /// Identifies the endpoint in reports. Never reused, so a late report about a removed
    /// endpoint changes nothing.
    index: usize,
    endpoint: Arc<Endpoint>,
    health: Health,
}

impl Balancer {
    /// `first` is the index asked first; callers pass a random one, so that
    /// clients spread over the members.
    pub(crate) fn new(endpoints: Vec<Endpoint>, first: usize) -> Self {
        let mut state = State {
            current: 0,
            slots: Vec::new(),
            next_index: 0,
        };
        state.replace(endpoints, first);
        Self {
            state: Mutex::new(state),
        }
    }

    /// Replaces the endpoints. Those that stay keep their connection and health. If the one
    /// in use is gone, a random one takes its place.
    pub(crate) fn replace(&self, endpoints: Vec<Endpoint>) {
        let first = rand::random_range(0..endpoints.len().max(1));
        self.lock().replace(endpoints, first);
    }

    /// The endpoint to ask now, and the time to wait until if all of them are
    /// pausing after failures (then it is the one whose pause ends first).
    pub(crate) fn pick(&self, now: Instant) -> (usize, Arc<Endpoint>, Option<Instant>) {
        let mut state = self.lock();
        let count = state.slots.len();
        let usable = (0..count)
            .map(|step| (state.current + step) % count)
            .find(|&position| state.slots[position].health.is_usable(now));
        let (position, wait) = match usable {
            Some(position) => (position, None),
            None => {
                let position = (0..count)
                    .min_by_key(|&position| state.slots[position].health.paused_until())
                    .unwrap_or(state.current);
                (position, state.slots[position].health.paused_until())
            }
        };
        state.current = position;
        let slot = &state.slots[position];
        (slot.index, slot.endpoint.clone(), wait)
    }

    /// The endpoint answered.
    pub(crate) fn succeeded(&self, index: usize) {
        if let Some(health) = self.lock().health(index) {
            health.succeeded();
        }
    }

    /// The endpoint failed: others are asked first for a while.
    pub(crate) fn failed(&self, index: usize, now: Instant) {
        let mut state = self.lock();
        if let Some(health) = state.health(index) {
            health.failed(now);
        }
        state.leave(index);
    }

    /// The endpoint did not answer in time: the next one is asked first. There is
    /// no pause, because the wait was one.
    pub(crate) fn was_late(&self, index: usize) {
        self.lock().leave(index);
    }

    /// Whether calls currently go to this endpoint.
    pub(crate) fn is_in_use(&self, index: usize) -> bool {
        let state = self.lock();
        state.slots[state.current].index == index
    }

    pub(crate) fn endpoints_count(&self) -> usize {
        self.lock().slots.len()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let state = self.lock();
        let names = state.slots.iter().map(|slot| slot.endpoint.name.clone());
        names.collect()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        crate::task::lock(&self.state)
    }
}

impl State {
    fn replace(&mut self, endpoints: Vec<Endpoint>, first: usize) {
        assert!(!endpoints.is_empty(), "checked by channel::connect");
        let in_use = self.slots.get(self.current).map(|slot| slot.index);
        let old = std::mem::take(&mut self.slots);
        for endpoint in endpoints {
            let kept = old.iter().find(|slot| slot.endpoint.name == endpoint.name);
            self.slots.push(kept.cloned().unwrap_or_else(|| Slot {
                index: self.next_index,
                endpoint: Arc::new(endpoint),
                health: Health::default(),
            }));
            self.next_index += 1;
        }
        let in_use = (self.slots.iter()).position(|slot| Some(slot.index) == in_use);
        self.current = in_use.unwrap_or(first % self.slots.len());
    }

    fn health(&mut self, index: usize) -> Option<&mut Health> {
        let slot = self.slots.iter_mut().find(|slot| slot.index == index)?;
        Some(&mut slot.health)
    }

    /// Another endpoint is asked first from now on.
    fn leave(&mut self, index: usize) {
        if self.slots[self.current].index == index {
            self.current = (self.current + 1) % self.slots.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn endpoints(names: std::ops::Range<usize>) -> Vec<Endpoint> {
        let endpoint = |name: usize| Endpoint {
            name: name.to_string(),
            channel: Channel::from_static("http://127.0.0.1:1").connect_lazy(),
        };
        names.map(endpoint).collect()
    }

    fn balancer(count: usize) -> Balancer {
        Balancer::new(endpoints(0..count), 0)
    }

    #[tokio::test]
    async fn a_new_list_keeps_the_endpoint_in_use_and_ignores_reports_about_removed_ones() {
        let balancer = balancer(3);
        let now = Instant::now();
        balancer.failed(0, now);
        balancer.replace(endpoints(1..4));
        balancer.failed(0, now);
        let (index, endpoint, _) = balancer.pick(now);
        assert_eq!((index, endpoint.name.as_str()), (1, "1"));
        assert_eq!(balancer.names(), ["1", "2", "3"]);
    }

    #[tokio::test]
    async fn the_endpoint_in_use_is_kept_until_it_fails() {
        let balancer = balancer(3);
        let now = Instant::now();
        assert_eq!(balancer.pick(now).0, 0);
        assert_eq!(balancer.pick(now).0, 0);
        balancer.failed(0, now);
        assert_eq!(balancer.pick(now).0, 1);
        balancer.failed(1, now);
        balancer.succeeded(2);
        // The first is usable again later, but the one that works is kept.
        let later = now + Duration::from_secs(10);
        assert_eq!(balancer.pick(later).0, 2);
    }

    #[tokio::test]
    async fn when_all_fail_the_one_that_may_be_asked_first_is_picked_with_its_time() {
        let balancer = balancer(2);
        let now = Instant::now();
        balancer.failed(0, now);
        balancer.failed(1, now + Duration::from_millis(1));
        let (index, _, wait) = balancer.pick(now);
        assert_eq!(index, 0);
        assert!(wait.is_some_and(|until| until > now));
    }
}
