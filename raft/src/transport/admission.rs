//! The accept loop, and the bound on connections that have not yet said who they are.
//!
//! Accepting never waits for a connection: handshake and hello run in the connection's own
//! task. When too many are unfinished, the oldest one of the host that has the most is closed,
//! so silent connections displace each other and not the peers.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::type_config::TypeConfigExt;
use tokio::task::AbortHandle;

use super::{Accepted, Transport};
use crate::protocol::types::TypeConfig;

/// Counts a connection as unfinished. Its task drops the ticket after a valid hello.
pub(super) struct Ticket(#[expect(dead_code, reason = "held for its reference count")] Arc<()>);

struct Unfinished {
    ticket: Weak<()>,
    host: String,
    task: AbortHandle,
}

/// Spawns `serve` for each connection, until the future is dropped.
pub(super) async fn accept_each<F>(
    transport: &dyn Transport,
    mut serve: impl FnMut(Accepted, Ticket) -> F,
) -> Infallible
where
    F: Future<Output = ()> + Send + 'static,
{
    // Oldest first.
    let mut unfinished: Vec<Unfinished> = Vec::new();
    loop {
        let accepted = match transport.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                TypeConfig::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        unfinished.retain(|connection| connection.ticket.strong_count() > 0);
        let is_full = unfinished.len() >= UNFINISHED_MAX;
        if is_full {
            let hosts: Vec<&str> = unfinished.iter().map(|entry| entry.host.as_str()).collect();
            let evicted = unfinished.remove(victim(&hosts));
            evicted.task.abort();
            tracing::debug!(host = evicted.host, "closed an unfinished peer connection");
        }
        let address = accepted.address.as_str();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let ticket = Arc::new(());
        unfinished.push(Unfinished {
            ticket: Arc::downgrade(&ticket),
            host: host.to_owned(),
            task: tokio::spawn(serve(accepted, Ticket(ticket))).abort_handle(),
        });
        if is_full {
            // Lets handshakes advance, and the evicted socket close, before the next eviction.
            tokio::task::yield_now().await;
        }
    }
}

/// The position of the first entry of the host that occurs most often.
fn victim(hosts: &[&str]) -> usize {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for host in hosts {
        *counts.entry(host).or_default() += 1;
    }
    let most = counts.values().max();
    let first = hosts.iter().position(|host| counts.get(host) == most);
    first.unwrap_or_default()
}

/// Connections in their handshake or before their hello.
const UNFINISHED_MAX: usize = 256;
/// Pause after a failed accept (out of file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::sync::mpsc;

    use super::*;
    use crate::tests::harness::within;
    use crate::transport::memory::MemoryNetwork;

    #[tokio::test]
    async fn silent_connections_displace_each_other_and_not_a_peer() {
        let network = MemoryNetwork::new();
        let [member, peer, flood] = ["member:1", "peer:1", "flood:1"].map(|at| network.join(at));
        let (served, mut arrivals) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let never_greeted = |accepted, ticket| {
                served.send(()).unwrap();
                async move {
                    let _held = (accepted, ticket);
                    std::future::pending().await
                }
            };
            accept_each(&member, never_greeted).await
        });
        let mut connections = Vec::new();
        for from in [&peer].into_iter().chain([&flood; UNFINISHED_MAX]) {
            connections.push(from.connect("http://member:1").await.unwrap());
            within(arrivals.recv()).await.unwrap();
        }
        // The peer's connection is the oldest, but the flood's first one is closed.
        let end = within(connections[1].reader.read(&mut [0])).await;
        assert!(matches!(end, Ok(0) | Err(_)));
    }
}
