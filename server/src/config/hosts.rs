//! Compares peer URLs by the addresses that their hosts resolve to.
//!
//! URLs that are equal as text need no lookup. A caller whose comparison failed on a name that
//! does not resolve yet repeats it for up to 30 seconds, because a pod's DNS record often
//! appears after the pod has started. As in etcd 3.7, `localhost` equals only itself.
//! Lookups block; they happen before the member serves anything.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::url::Url;

/// Resolves hosts, each once per attempt.
pub(crate) struct Hosts {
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
    pub(crate) fn system() -> Self {
        Self::new(Box::new(|host| {
            let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
            addresses.map(|address| address.ip()).collect()
        }))
    }

    pub(crate) fn new(lookup: Lookup) -> Self {
        Self {
            lookup,
            answers: BTreeMap::new(),
            logged: BTreeSet::new(),
            deadline: Instant::now() + WAIT_MAX,
        }
    }

    /// Whether every URL of each list has its equal in the other.
    pub(crate) fn same_lists(&mut self, one: &[Url], other: &[String]) -> bool {
        let other: Result<Vec<Url>, _> = other.iter().map(|url| Url::parse(url)).collect();
        other.is_ok_and(|other| {
            self.first_missing(one, &other).is_none() && self.first_missing(&other, one).is_none()
        })
    }

    /// The first of `urls` that has no equal in `among`.
    pub(crate) fn first_missing<'a>(&mut self, urls: &'a [Url], among: &[Url]) -> Option<&'a Url> {
        let mut others = urls.iter().filter(|url| !among.contains(url));
        others.find(|url| !among.iter().any(|other| self.same(url, other)))
    }

    /// The URL with an address in place of its host, for messages.
    pub(crate) fn resolved(&self, url: &Url) -> String {
        let first = self.answers.get(url.host()).and_then(|found| found.first());
        first.map_or(url.to_string(), |ip| {
            let address = std::net::SocketAddr::new(*ip, url.port()).to_string();
            url.as_str().replacen(url.address(), &address, 1)
        })
    }

    /// After a failed attempt: the pause before the next one, if a name did not resolve and
    /// there is time left.
    pub(crate) fn retry_after(&mut self) -> Option<Duration> {
        let mut answers = std::mem::take(&mut self.answers);
        answers.retain(|_, addresses| addresses.is_empty());
        let is_worth_it = !answers.is_empty() && Instant::now() < self.deadline;
        for host in answers.into_keys() {
            if self.logged.insert(host.clone()) {
                tracing::warn!(host, "failed to resolve URL Host; retrying for up to 30 seconds");
            }
        }
        is_worth_it.then_some(RETRY_PAUSE)
    }

    fn same(&mut self, one: &Url, other: &Url) -> bool {
        if one.scheme() != other.scheme() || one.port() != other.port() {
            return false;
        }
        if one.socket_path().is_some() {
            return one.address() == other.address();
        }
        let (one, other) = (one.host(), other.host());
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

#[cfg(test)]
impl Hosts {
    /// Names that end in `.test` are 127.0.0.1, `late.test` only from its second lookup on.
    pub(crate) fn of_tests() -> Self {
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

    fn same(hosts: &mut Hosts, one: &str, other: &str) -> bool {
        hosts.same_lists(&Url::parse_list(one).unwrap(), &[other.to_owned()])
    }

    #[test]
    fn spellings_of_one_address_are_equal() {
        let hosts = &mut Hosts::of_tests();
        for (one, other, expected) in [
            ("http://one.test:1", "http://alias.test:1", true),
            ("http://one.test:1", "http://127.0.0.1:1", true),
            ("http://[::1]:1", "http://[0:0:0:0:0:0:0:0001]:1", true),
            ("http://Unknown:1", "http://unknown:1", true),
            ("http://one.test:1", "http://one.test:2", false),
            ("http://one.test:1", "https://one.test:1", false),
            ("http://one.test:1", "http://127.0.0.2:1", false),
            ("http://localhost:1", "http://127.0.0.1:1", false),
            ("http://a.test:1,http://a.test:2", "http://a.test:1", false),
            ("unix://a.test:1", "unix://b.test:1", false),
        ] {
            assert_eq!(same(hosts, one, other), expected, "{one} {other}");
        }
        assert_eq!(hosts.retry_after(), None);
    }

    #[test]
    fn a_name_that_never_resolves_is_given_up_at_the_deadline() {
        let hosts = &mut Hosts::of_tests();
        assert!(!same(hosts, "http://one.test:1", "http://unknown:1"));
        assert!(hosts.retry_after().is_some());
        hosts.deadline = Instant::now();
        assert!(!same(hosts, "http://one.test:1", "http://unknown:1"));
        assert_eq!(hosts.retry_after(), None);
    }
}
