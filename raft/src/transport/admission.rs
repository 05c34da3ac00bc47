//! The accept loop, and the bound on connections that have not yet said who they are.
//!
//! Accepting never waits for a connection: handshake and hello run in the connection's own
//! task. When too many are unfinished, the oldest one of the host that has the most is closed,
//! so silent connections displace each other and not the peers.

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use openraft::type_config::TypeConfigExt;

use super::{Accepted, PendingHandshakes, Slot, Transport};
use crate::protocol::types::TypeConfig;

/// Spawns `serve` for each connection, until the future is dropped.
pub(super) async fn accept_each<F>(
    transport: &dyn Transport,
    mut serve: impl FnMut(Accepted, Slot) -> F,
) -> Infallible
where
    F: Future<Output = ()> + Send + 'static,
{
    let unfinished = PendingHandshakes::new(UNFINISHED_MAX);
    loop {
        let accepted = match transport.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                TypeConfig::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let address = accepted.address.as_str();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let (slot, evicted) = unfinished.admit_at_once(host);
        tokio::spawn(serve(accepted, slot));
        if let Some(host) = evicted {
            tracing::debug!(host, "closed an unfinished peer connection");
            // Lets handshakes advance, and the evicted socket close, before the next eviction.
            tokio::task::yield_now().await;
        }
    }
}

/// Peer connections in their handshake or before their hello. Each holds a file descriptor.
pub const UNFINISHED_MAX: usize = 64;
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
            let never_greeted = |accepted, slot: Slot| {
                served.send(()).unwrap();
                async move {
                    let _held = accepted;
                    slot.run::<(), ()>(std::future::pending()).await;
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
