//! Compares the hosts of peer URLs by the addresses that they resolve to.
//!
//! Hosts that are equal as text need no lookup. A caller whose comparison failed on a name that
//! does not resolve yet repeats it for up to 30 seconds, because a pod's DNS record often
//! appears after the pod has started. As in etcd 3.7, `localhost` equals only itself.
//! Lookups block; they happen before the member serves anything.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

/// Resolves hosts, each once per attempt.
#[expect(missing_debug_implementations, reason = "it holds a closure")]
pub struct Hosts {
    lookup: Lookup,
    /// Answers of the current attempt; empty for a name that did not resolve.
    answers: BTreeMap<String, Vec<IpAddr>>,
    /// Names that have been logged as unresolved.
    logged: BTreeSet<String>,
    deadline: Instant,
}

type Lookup = Box<dyn FnMut(&str) -> Vec<IpAddr> + Send>;

impl Hosts {
    /// Uses the system's resolver.
    pub fn system() -> Self {
        Self::new(Box::new(|host| {
            let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
            addresses.map(|address| address.ip()).collect()
        }))
    }

    /// Resolves no name and never retries: a fuzzer's hosts must not reach DNS.
    pub fn offline() -> Self {
        Self {
            deadline: Instant::now(),
            ..Self::new(Box::new(|_| Vec::new()))
        }
    }

    pub(crate) fn new(lookup: Lookup) -> Self {
        Self {
            lookup,
            answers: BTreeMap::new(),
            logged: BTreeSet::new(),
            deadline: Instant::now() + WAIT_MAX,
        }
    }

    /// After a failed attempt: the pause before the next one, if a name did not resolve and
    /// there is time left.
    pub fn retry_after(&mut self) -> Option<Duration> {
        let mut answers = std::mem::take(&mut self.answers);
        answers.retain(|_, addresses| addresses.is_empty());
        let is_worth_it = !answers.is_empty() && Instant::now() < self.deadline;
        for host in answers.into_keys() {
            if self.logged.insert(host.clone()) {
                tracing::warn!(
                    host,
                    "failed to resolve URL Host; retrying for up to 30 seconds"
                );
            }
        }
        is_worth_it.then_some(RETRY_PAUSE)
    }

    /// The first address of a name, if the current attempt has looked it up.
    pub(crate) fn looked_up(&self, host: &str) -> Option<IpAddr> {
        self.answers.get(host)?.first().copied()
    }

    /// Whether two names or addresses have an address in common.
    pub(crate) fn same(&mut self, one: &str, other: &str) -> bool {
        if one.eq_ignore_ascii_case(other) {
            return true;
        }
        if one == "localhost" || other == "localhost" {
            return false;
        }
        let (one, other) = (self.addresses(one), self.addresses(other));
        one.iter().any(|address| other.contains(address))
    }

    fn addresses(&mut self, host: &str) -> Vec<IpAddr> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return vec![address.to_canonical()];
        }
        let answer = self.answers.entry(host.to_owned());
        answer.or_insert_with(|| (self.lookup)(host)).clone()
    }
}

/// Source: etcd 3.7.
const WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

// Not `cfg(test)`: the tests of the server use it too.
impl Hosts {
    /// Names that end in `.test` are 127.0.0.1, `late.test` only from its second lookup on.
    pub fn of_tests() -> Self {
        let mut is_known = false;
        Self::new(Box::new(move |host| {
            let resolves = match host {
                "late.test" => std::mem::replace(&mut is_known, true),
                _ => host.ends_with(".test"),
            };
            Vec::from_iter(resolves.then_some(IpAddr::from([127, 0, 0, 1])))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_never_resolves_is_given_up_at_the_deadline() {
        let hosts = &mut Hosts::of_tests();
        assert!(!hosts.same("one.test", "unknown"));
        assert!(hosts.retry_after().is_some());
        hosts.deadline = Instant::now();
        assert!(!hosts.same("one.test", "unknown"));
        assert_eq!(hosts.retry_after(), None);
    }
}
