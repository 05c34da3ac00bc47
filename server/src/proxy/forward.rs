//! The gateway's connections: accept, dial an endpoint, copy bytes both ways.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quoin_raft::transport::TcpDialer;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use super::balancer::Balancer;

/// Forwards every connection of `listener`.
pub(super) async fn serve(listener: TcpListener, balancer: Balancer) -> Infallible {
    let (balancer, dialer) = (Arc::new(Mutex::new(balancer)), TcpDialer::default());
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                let (balancer, dialer) = (Arc::clone(&balancer), dialer.clone());
                tokio::spawn(async move {
                    if let Some(member) = dial(&dialer, &balancer).await {
                        // A broken connection is the client's to notice and to open again.
                        let _ = copy(client, member).await;
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn dial(dialer: &TcpDialer, balancer: &Mutex<Balancer>) -> Option<TcpStream> {
    let addresses = balancer.lock().order(Instant::now());
    for address in addresses {
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, dialer.connect(&address)).await;
        let dialled = dialled.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let failed_at = dialled.is_err().then(Instant::now);
        let had_failed = balancer.lock().record(&address, failed_at);
        match dialled {
            Ok(stream) => {
                if had_failed {
                    tracing::info!(address, "activated");
                }
                return Some(stream);
            }
            Err(error) if !had_failed => tracing::warn!(address, %error, "deactivated endpoint"),
            Err(_) => {}
        }
    }
    None
}

async fn copy(mut client: TcpStream, mut member: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    // Frees the pair when a host disappears without closing.
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE);
    SockRef::from(&client).set_tcp_keepalive(&keepalive)?;
    SockRef::from(&member).set_tcp_keepalive(&keepalive)?;
    tokio::io::copy_bidirectional(&mut client, &mut member).await?;
    Ok(())
}

/// After this time the next endpoint is tried.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Pause after a failed accept (out of file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
