//! A member's peer ports, and the transports that accept on them.
//!
//! Ports are bound once, at start. The bootstrap and later the Raft thread each take a transport,
//! which registers copies of the sockets with the runtime that first accepts on it.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use quoin_raft::transport::{Accepted, Connection, Transport};
use quoin_tls::{Acceptor, Connector, RefusalLog};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::OnceCell;
use tokio_util::either::Either;

use super::accept::Policy;
use super::dial::Dialer;
use super::stream::Socket;
use crate::listener::{self, Bound};

/// The ports and the dialer of one member. Socket files are removed with the last user.
pub(crate) struct PeerNetwork {
    ports: Arc<[(Bound, Policy)]>,
    dialer: Dialer,
}

impl PeerNetwork {
    /// Without an acceptor, every TLS connection is refused.
    pub(crate) fn new(
        ports: Vec<Bound>,
        (acceptor, connector): (Option<Acceptor>, Connector),
    ) -> Self {
        let dialer = Dialer::new(connector, ports.iter().all(|port| !port.serves_tls));
        let refusals = RefusalLog::new("peer");
        let with_policy = |port: Bound| {
            let policy = Policy {
                allows_plain: port.serves_plain,
                tls: acceptor.clone().filter(|_| port.serves_tls),
                refusals: refusals.clone(),
            };
            (port, policy)
        };
        Self {
            ports: ports.into_iter().map(with_policy).collect(),
            dialer,
        }
    }

    /// A transport for use on one runtime.
    pub(crate) fn transport(&self) -> PeerTransport {
        PeerTransport {
            ports: Arc::clone(&self.ports),
            dialer: self.dialer.clone(),
            listeners: OnceCell::new(),
            turn: AtomicUsize::new(0),
        }
    }
}

/// Dials peer URLs and accepts on the member's peer ports.
pub(crate) struct PeerTransport {
    ports: Arc<[(Bound, Policy)]>,
    dialer: Dialer,
    listeners: OnceCell<Vec<(Listener, Policy)>>,
    /// Rotates the port that is polled first, so that a flooded one does not hide the others.
    turn: AtomicUsize,
}

impl Transport for PeerTransport {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(self.dialer.clone().dial(url.to_owned()))
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async move {
            let register = || async {
                let ports = self.ports.iter();
                let one =
                    |(bound, policy): &(Bound, Policy)| Ok((register(bound)?, policy.clone()));
                ports.map(one).collect::<io::Result<Vec<_>>>()
            };
            let listeners = self.listeners.get_or_try_init(register).await?;
            let first = self.turn.fetch_add(1, Ordering::Relaxed) % listeners.len().max(1);
            let next = poll_fn(|context| {
                for (listener, policy) in listeners.iter().cycle().skip(first).take(listeners.len())
                {
                    if let Poll::Ready(accepted) = poll_accept(listener, context) {
                        return Poll::Ready((accepted, policy.clone()));
                    }
                }
                Poll::Pending
            });
            let (accepted, policy) = next.await;
            let (socket, remote) = accepted?;
            let address = remote.map_or_else(|| "@".to_owned(), |remote| remote.to_string());
            let handshake = Box::pin(policy.handshake(socket, remote, address.clone()));
            Ok(Accepted { address, handshake })
        })
    }
}

type Listener = Either<TcpListener, UnixListener>;

fn register(bound: &Bound) -> io::Result<Listener> {
    Ok(match &bound.socket {
        listener::Socket::Tcp(socket) => Either::Left(TcpListener::from_std(socket.try_clone()?)?),
        listener::Socket::Unix(socket, _) => {
            Either::Right(UnixListener::from_std(socket.try_clone()?)?)
        }
    })
}

fn poll_accept(
    listener: &Listener,
    context: &mut Context<'_>,
) -> Poll<io::Result<(Socket, Option<SocketAddr>)>> {
    match listener {
        Either::Left(listener) => listener.poll_accept(context).map(|accepted| {
            let (stream, remote) = accepted?;
            stream.set_nodelay(true)?;
            let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
            Ok((Either::Left(stream), Some(remote)))
        }),
        Either::Right(listener) => {
            let accepted = listener.poll_accept(context);
            accepted.map_ok(|(stream, _)| (Either::Right(stream), None))
        }
    }
}
