//! Addresses of peers by host name.
//!
//! A lookup holds a thread until the system gives it up, long after whoever dials has.
//! While DNS is out of reach, each attempt would take one more, until disks have to wait
//! for a thread. So a host is looked up once at a time, and while that says nothing, the
//! addresses found before serve: they are good as soon as the network is back.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Shared;
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::sync::oneshot;

use crate::protocol::types::TypeConfig;

/// The hosts that were dialled by name; clones share them.
#[derive(Clone, Default)]
pub(super) struct Resolver {
    hosts: Arc<Mutex<HashMap<String, Host>>>,
}

#[derive(Default)]
struct Host {
    /// What the last lookup that succeeded has found; empty before.
    known: Vec<SocketAddr>,
    /// The lookup under way.
    lookup: Option<Lookup>,
}

type Found = Result<Vec<SocketAddr>, Arc<io::Error>>;
type Lookup = Shared<oneshot::Receiver<Found>>;

impl Resolver {
    /// The addresses behind `host:port`.
    pub(super) async fn addresses(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let parts = address.rsplit_once(':');
        let parts = parts.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
        let (host, port) = parts.ok_or(io::ErrorKind::InvalidInput)?;
        let mut found = self.find(host, look_up(host.to_owned())).await?;
        found.iter_mut().for_each(|address| address.set_port(port));
        Ok(found)
    }

    /// What the lookup under way finds, or else this one. If that takes long, what was
    /// found before.
    async fn find(
        &self,
        host: &str,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let (known, lookup) = self.begin(host, lookup);
        let answer = match TypeConfig::timeout(ANSWER_MAX, lookup.clone()).await {
            Ok(answer) => answer,
            Err(_) if known.is_empty() => lookup.await,
            Err(_) => return Ok(known),
        };
        let found = answer.map_err(io::Error::other)?;
        found.map_err(|error| io::Error::new(error.kind(), error))
    }

    /// What is known of a host, and its lookup, begun if none is under way. That goes on
    /// when nobody waits any more, as its thread does.
    fn begin(
        &self,
        host: &str,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> (Vec<SocketAddr>, Lookup) {
        let mut hosts = self.hosts.lock();
        let state = hosts.entry(host.to_owned()).or_default();
        let known = state.known.clone();
        if let Some(under_way) = &state.lookup {
            return (known, under_way.clone());
        }
        let (sender, answer) = oneshot::channel();
        let answer = state.lookup.insert(answer.shared()).clone();
        let (resolver, host) = (self.clone(), host.to_owned());
        tokio::spawn(async move {
            let found = lookup.await.map_err(Arc::new);
            resolver.end(&host, &found);
            // In vain if nobody waits any more.
            let _ = sender.send(found);
        });
        (known, answer)
    }

    fn end(&self, host: &str, found: &Found) {
        let mut hosts = self.hosts.lock();
        let state = hosts.entry(host.to_owned()).or_default();
        state.lookup = None;
        if let Ok(found) = found {
            state.known.clone_from(found);
        }
    }
}

async fn look_up(host: String) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host((host, 0)).await?.collect())
}

/// Much for a DNS server that answers, and little of the time that a dial has.
const ANSWER_MAX: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, pending};

    use super::*;
    use crate::tests::harness::within;

    #[tokio::test(start_paused = true)]
    async fn a_host_is_looked_up_once_at_a_time() {
        let resolver = Resolver::default();
        let find = |lookup: BoxFuture<'static, io::Result<Vec<SocketAddr>>>| {
            resolver.find("host", lookup).boxed()
        };
        let silent = || pending().boxed();
        let found = vec![SocketAddr::from(([127, 0, 0, 1], 1))];
        let (answer, answered) = oneshot::channel();
        let slow = async move { answered.await.map_err(io::Error::other) };
        // Whoever began it gives up; the next one waits for it all the same.
        assert!(find(slow.boxed()).now_or_never().is_none());
        let mut next = find(silent());
        assert!(next.as_mut().now_or_never().is_none());
        answer.send(found.clone()).unwrap();
        assert_eq!(within(next).await.unwrap(), found);
        // DNS is gone, the host is not.
        assert_eq!(within(find(silent())).await.unwrap(), found);
    }

    #[tokio::test]
    async fn a_name_leads_to_addresses_with_its_port() {
        let resolver = Resolver::default();
        let found = within(resolver.addresses("localhost:7")).await.unwrap();
        let is_it = |address: &SocketAddr| address.ip().is_loopback() && address.port() == 7;
        assert!(!found.is_empty() && found.iter().all(is_it), "{found:?}");
        assert!(resolver.addresses("localhost").await.is_err());
    }
}
