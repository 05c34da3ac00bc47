//! Chooses the endpoint for each new connection of the gateway.
//!
//! Endpoints of the lowest SRV priority take turns, in proportion to their SRV weights. An
//! endpoint that refused a connection is tried last until the retry delay has passed.

use std::time::{Duration, Instant};

/// One endpoint behind the gateway.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// `host:port`.
    pub(super) address: String,
    pub(super) priority: u16,
    pub(super) weight: u16,
}

#[derive(Debug)]
struct Entry {
    target: Target,
    /// Smooth weighted round robin: grows by the weight, and the largest is chosen.
    credit: i64,
    failed_at: Option<Instant>,
}

/// The endpoints and their recent failures.
#[derive(Debug)]
pub(super) struct Balancer {
    entries: Vec<Entry>,
    retry_delay: Duration,
}

impl Balancer {
    pub(super) fn new(targets: Vec<Target>, retry_delay: Duration) -> Self {
        let entry = |target| Entry {
            target,
            credit: 0,
            failed_at: None,
        };
        Self {
            entries: targets.into_iter().map(entry).collect(),
            retry_delay,
        }
    }

    /// All addresses, in the order in which the next connection tries them.
    pub(super) fn order(&mut self, now: Instant) -> Vec<String> {
        let delay = self.retry_delay;
        let rank = |entry: &Entry| {
            let is_inactive = entry
                .failed_at
                .is_some_and(|at| now.duration_since(at) < delay);
            (is_inactive, entry.target.priority)
        };
        let best = self.entries.iter().map(rank).min();
        let mut total = 0;
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| Some(rank(entry)) == best)
        {
            let weight = i64::from(entry.target.weight.max(1));
            entry.credit += weight;
            total += weight;
        }
        let mut ordered: Vec<&mut Entry> = self.entries.iter_mut().collect();
        ordered.sort_by_key(|entry| (rank(entry), -entry.credit));
        if let Some(first) = ordered.first_mut() {
            first.credit -= total;
        }
        ordered
            .iter()
            .map(|entry| entry.target.address.clone())
            .collect()
    }

    /// Records the outcome of a dial; returns whether the endpoint's last dial had failed.
    pub(super) fn record(&mut self, address: &str, failed_at: Option<Instant>) -> bool {
        let mut entries = self.entries.iter_mut();
        let entry = entries.find(|entry| entry.target.address == address);
        entry.is_some_and(|entry| std::mem::replace(&mut entry.failed_at, failed_at).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_weight_and_failures_decide_the_order() {
        let targets = [("a", 0, 2), ("b", 0, 1), ("spare", 1, 0)];
        let targets = targets.map(|(address, priority, weight)| Target {
            address: address.to_owned(),
            priority,
            weight,
        });
        let (now, delay) = (Instant::now(), Duration::from_secs(60));
        let mut balancer = Balancer::new(targets.to_vec(), delay);
        let firsts: String = (0..6).map(|_| balancer.order(now).remove(0)).collect();
        assert_eq!(firsts, "abaaba");
        assert!(!balancer.record("a", Some(now)));
        assert_eq!(balancer.order(now), ["b", "spare", "a"]);
        assert_eq!(balancer.order(now + delay), ["a", "b", "spare"]);
    }
}
