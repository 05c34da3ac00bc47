//! Accept loops over bound sockets, with one limit and one end.
//!
//! Every accept loop and connection is a task of one [`TaskSet`]; `shutdown`
//! stops accepting, lets requests in flight finish, and drops at the deadline
//! what has not. At the connection limit a loop waits for a connection to end:
//! the kernel's backlog then holds newcomers back. Connections that have not
//! finished their handshake or sent their first bytes are evicted to make room.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quoin_base::backoff::Backoff;
use quoin_base::{
    config::ServerConfig,
    connection::{ConnectionInfo, Connections},
    task_set::TaskSet,
    telemetry::metrics::{Metrics, SourceKind},
};
use quoin_raft::transport::{PendingHandshakes, Slot, UNFINISHED_MAX};
use quoin_tls::{Credentials, RefusalLog};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::{
    bind::{Bound, Socket, SocketFile, Traffic},
    connection::{self, GrpcService, Handlers},
    lobby,
    opening::{Io, Opener},
    schedule::BulkGate,
};
use crate::ops::HttpHandler;

/// Limits of the connections of one process.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// HTTP/2 streams at a time on one connection.
    pub concurrent_streams_max: u32,
    /// Silence after which the server pings; zero for never.
    pub keepalive_interval: Duration,
    /// Wait for the answer to a ping; zero for never.
    pub keepalive_timeout: Duration,
    /// Connections at a time over all listeners for clients.
    pub connections_max: usize,
}

impl Options {
    /// The configured limits; connections are bounded by file descriptors.
    pub fn from_config(config: &ServerConfig) -> Self {
        Self {
            concurrent_streams_max: config.max_concurrent_streams,
            keepalive_interval: config.keepalive.interval,
            keepalive_timeout: config.keepalive.timeout,
            connections_max: connections_max(),
        }
    }
}

/// Lets the held and all later connections of a port in.
pub(crate) type OpenPort = Box<dyn FnOnce() + Send + Sync>;

/// The running accept loops of a process.
#[derive(Debug)]
pub struct Serving {
    tasks: TaskSet,
    limits: Limits,
    metrics_limits: Limits,
    options: Options,
    tls: Option<Credentials>,
    refusals: RefusalLog,
    connections: Connections,
    gate: BulkGate,
}

/// The limits that a group of listeners shares.
#[derive(Clone, Debug)]
struct Limits {
    connections: Arc<Semaphore>,
    pending: PendingHandshakes,
    /// Those in the lobby. They yield only to the limit of connections, so an inspection gets in.
    held: PendingHandshakes,
    /// Whether open connections count as held too, and so yield to new ones at the limit.
    evicts_open: bool,
}

impl Limits {
    fn new(connections_max: usize) -> Self {
        Self {
            connections: Arc::new(Semaphore::new(connections_max)),
            pending: PendingHandshakes::new(PENDING_MAX),
            held: PendingHandshakes::new(usize::MAX),
            evicts_open: false,
        }
    }

    /// Ends when an open connection has to make room for a new one.
    async fn displaced(&self) {
        if !self.evicts_open {
            return pending().await;
        }
        self.held
            .admit()
            .await
            .run(pending::<Result<(), ()>>())
            .await;
    }

    /// Waits for room for one more connection, taking it from a stalled handshake if need be.
    async fn reserve(&self) -> io::Result<OwnedSemaphorePermit> {
        let mut permit = std::pin::pin!(Arc::clone(&self.connections).acquire_owned());
        let mut pauses_count = 0_u64;
        loop {
            pauses_count += 1;
            if pauses_count == SILENT_PAUSES {
                tracing::warn!(
                    "the limit of connections is reached, so new ones wait; find the client with \
                     `ss -tn`, or raise the limit of open files"
                );
            }
            if self.connections.available_permits() == 0 {
                self.pending.evict_oldest();
                self.held.evict_oldest();
            }
            if let Ok(permit) = tokio::time::timeout(EVICTION_PAUSE, &mut permit).await {
                return permit.map_err(|_| io::ErrorKind::NotConnected.into());
            }
        }
    }
}

impl Serving {
    /// Nothing served yet.
    pub fn new(options: Options) -> Self {
        Self {
            tasks: TaskSet::new(),
            limits: Limits::new(options.connections_max),
            // A scraper that leaks its connections must not keep a liveness probe out.
            metrics_limits: Limits {
                evicts_open: true,
                ..Limits::new(METRICS_CONNECTIONS_MAX)
            },
            options,
            tls: None,
            refusals: RefusalLog::new("client"),
            connections: Connections::default(),
            gate: BulkGate::new(1),
        }
    }

    /// Lists connections in `connections`, and paces them for a runtime of `threads_count`.
    #[must_use]
    pub fn with_sharing(self, connections: Connections, threads_count: usize) -> Self {
        Self {
            connections,
            gate: BulkGate::new(threads_count),
            ..self
        }
    }

    /// Sets the certificates of every `https` and `unixs` listener, those for metrics included.
    #[must_use]
    pub fn with_tls(self, tls: Option<Credentials>) -> Self {
        Self { tls, ..self }
    }

    /// Starts accepting: gRPC goes to `grpc`, other requests to `http`.
    ///
    /// # Errors
    /// The runtime cannot take the socket.
    pub fn serve<G: GrpcService>(
        &self,
        bound: Bound,
        grpc: G,
        http: Arc<dyn HttpHandler>,
    ) -> io::Result<()> {
        self.serve_later(bound, grpc, http).map(|open| open())
    }

    /// Like [`Self::serve`], but holds all but inspections until the result is called.
    pub(crate) fn serve_later<G: GrpcService>(
        &self,
        bound: Bound,
        grpc: G,
        http: Arc<dyn HttpHandler>,
    ) -> io::Result<OpenPort> {
        let (traffic, address) = (bound.traffic.as_str(), bound.address());
        let (serves_plain, serves_tls) = (bound.serves_plain, bound.serves_tls);
        let ready = self.accept(bound, grpc, http, self.limits.clone(), self.gate.clone())?;
        Ok(Box::new(move || {
            ready.cancel();
            if serves_plain {
                tracing::info!(
                    traffic,
                    address,
                    "serving client traffic insecurely; this is strongly discouraged!"
                );
            }
            if serves_tls {
                tracing::info!(traffic, address, "serving client traffic securely");
            }
        }))
    }

    /// Connections wait in the lobby until the result is cancelled.
    fn accept<G: GrpcService>(
        &self,
        bound: Bound,
        grpc: G,
        http: Arc<dyn HttpHandler>,
        limits: Limits,
        gate: BulkGate,
    ) -> io::Result<CancellationToken> {
        let ready = CancellationToken::new();
        let opener = Opener::new(
            &bound,
            self.tls.as_ref(),
            self.refusals.clone(),
            gate.clone(),
        )?;
        let handlers = Handlers {
            grpc,
            http,
            traffic: bound.traffic,
            options: self.options,
            gate,
        };
        let accept = Accept {
            handlers,
            ready: ready.clone(),
            opener: Arc::new(opener),
            tasks: self.tasks.clone(),
            limits,
            connections: self.connections.clone(),
        };
        match bound.socket {
            Socket::Tcp(listener) => {
                let listener = TcpListener::from_std(listener)?;
                self.tasks
                    .spawn("accept tcp", accept.run(Acceptor::Tcp(listener)));
            }
            Socket::Unix(listener, file) => {
                let listener = UnixListener::from_std(listener)?;
                self.tasks
                    .spawn("accept unix", accept.run(Acceptor::Unix(listener, file)));
            }
        }
        Ok(ready)
    }

    /// Starts accepting HTTP only, whatever the socket was bound for.
    ///
    /// # Errors
    /// The runtime cannot take the socket.
    pub fn serve_http(&self, mut bound: Bound, http: Arc<dyn HttpHandler>) -> io::Result<()> {
        bound.traffic = Traffic::Http;
        tracing::info!(address = bound.address(), "serving metrics");
        // Clients that take all their connections must not keep probes out.
        let limits = self.metrics_limits.clone();
        self.accept(bound, no_grpc, http, limits, BulkGate::new(1))
            .map(|ready| ready.cancel())
    }

    /// Exports how many more clients can connect.
    pub(crate) fn export_metrics(&self, metrics: &Metrics) {
        let connections = Arc::clone(&self.limits.connections);
        metrics.add_source(
            SourceKind::Gauge,
            "quoin_client_connections_available",
            "Further client connections that the limit of open files has room for.",
            &[],
            move || connections.available_permits() as f64,
        );
    }

    /// The accept loops and connections, to count them.
    pub fn tasks(&self) -> &TaskSet {
        &self.tasks
    }

    /// Stops accepting, waits up to `patience` for requests in flight, then
    /// closes. Returns how many connections were cut off.
    pub async fn shutdown(&self, patience: Duration) -> usize {
        self.tasks.join(patience).await
    }
}

struct Accept<G> {
    handlers: Handlers<G>,
    ready: CancellationToken,
    opener: Arc<Opener>,
    tasks: TaskSet,
    limits: Limits,
    connections: Connections,
}

enum Acceptor {
    Tcp(TcpListener),
    Unix(
        UnixListener,
        #[expect(dead_code, reason = "held for its drop")] SocketFile,
    ),
}

enum Accepted {
    Tcp(TcpStream, SocketAddr),
    Unix(UnixStream),
}

impl<G: GrpcService> Accept<G> {
    async fn run(self, acceptor: Acceptor) {
        let mut backoff = Backoff::new(ACCEPT_PAUSE_MIN, ACCEPT_PAUSE_MAX);
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.tasks.stopping() => return,
                accepted = accept_one(&self.limits, &acceptor) => accepted,
            };
            match accepted {
                Ok((stream, permit, slot)) => {
                    backoff.reset();
                    self.spawn_connection(stream, permit, slot);
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    fn spawn_connection(&self, stream: Accepted, permit: OwnedSemaphorePermit, slot: Slot) {
        let (handlers, tasks) = (self.handlers.clone(), self.tasks.clone());
        let opener = Arc::clone(&self.opener);
        let (ready, limits) = (self.ready.clone(), self.limits.clone());
        let (socket, remote): (Box<dyn Io>, _) = match stream {
            Accepted::Tcp(stream, remote) => (Box::new(stream), Some(remote)),
            Accepted::Unix(stream) => (Box::new(stream), None),
        };
        let open = Arc::new(self.connections.open(remote));
        self.tasks.spawn("client connection", async move {
            let info = ConnectionInfo {
                id: open.id,
                remote,
                ..ConnectionInfo::default()
            };
            let opening = async {
                if ready.is_cancelled() {
                    return opener.open(socket, info, slot).await;
                }
                // The member makes this client wait, so it must not be evicted as a stalled one.
                drop(slot);
                let passing = async { lobby::pass(socket, &ready).await.ok_or(()) };
                let socket = limits.held.admit().await.run(passing).await?.ok()?;
                opener
                    .open(socket, info, limits.pending.admit().await)
                    .await
            };
            let opened = tokio::select! {
                opened = opening => opened,
                () = tasks.stopping() => None,
            };
            if let Some(mut opened) = opened {
                let priority = Arc::clone(&open.priority);
                opened.stream.permit = Some(permit);
                opened.stream.open = Some(Arc::clone(&open));
                tokio::select! {
                    biased;
                    () = connection::serve(opened, priority, handlers, tasks) => {}
                    () = open.evicted.cancelled() => {}
                    () = limits.displaced() => {}
                }
            }
        });
    }
}

/// Free of the service's type, which need not be `Sync`.
async fn accept_one(
    limits: &Limits,
    acceptor: &Acceptor,
) -> io::Result<(Accepted, OwnedSemaphorePermit, Slot)> {
    let permit = limits.reserve().await?;
    let stream = match acceptor {
        Acceptor::Tcp(listener) => {
            let (stream, remote) = listener.accept().await?;
            // Replies are small and whole; waiting for more costs latency.
            stream.set_nodelay(true)?;
            // Who vanished without a word is found out within minutes.
            let keepalive = TcpKeepalive::new()
                .with_time(KEEPALIVE_PAUSE)
                .with_interval(KEEPALIVE_PAUSE);
            SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
            // Nor does one stay for ever that takes nothing of what waits for it: while
            // something does, the probes above are not sent.
            #[cfg(target_os = "linux")]
            SockRef::from(&stream).set_tcp_user_timeout(Some(STALL_MAX))?;
            // A dual-stack socket reports IPv4 clients in IPv6 form.
            let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
            Accepted::Tcp(stream, remote)
        }
        Acceptor::Unix(listener, _) => Accepted::Unix(listener.accept().await?.0),
    };
    Ok((stream, permit, limits.pending.admit().await))
}

/// The gRPC side of a listener that has none; its traffic kind keeps calls
/// away, this only gives the types a value.
async fn no_grpc(
    _request: http::Request<super::RequestBody>,
    _connection: Arc<ConnectionInfo>,
) -> crate::ops::HttpResponse {
    let mut response = http::Response::new(crate::ops::full_body(""));
    *response.status_mut() = http::StatusCode::NOT_FOUND;
    response
}

/// Connections the process can afford: its file descriptors less a reserve for
/// files and peers.
fn connections_max() -> usize {
    let limits = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let files = limits.current.and_then(|count| usize::try_from(count).ok());
    connections_beside(files.unwrap_or(usize::MAX))
}

/// Connections that so many file descriptors leave room for.
fn connections_beside(files: usize) -> usize {
    // Where there are few, one engine has to do.
    let reserved = RESERVED_FILES.min(files / 6 * 5);
    (files - reserved).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX)
}

/// File descriptors that clients do not get.
const RESERVED_FILES: usize = OWN_FILES + UNFINISHED_MAX + METRICS_CONNECTIONS_MAX;
/// File descriptors kept for engines, segments and peers: without one a member
/// cannot go on. Of engines there may be three, of up to 82 files each (sled): the state, the
/// one it moves to, and one that a reader still holds or that the leader sends.
const OWN_FILES: usize = 320;
/// Connections that are in their handshake or have not sent their first bytes.
const PENDING_MAX: usize = 1024;
/// At the connection limit, the time between two looks for a connection to evict.
const EVICTION_PAUSE: Duration = Duration::from_millis(50);
/// So many of those pass before a warning, which bounds its rate too.
const SILENT_PAUSES: u64 = 100;
/// Connections at a time over all listeners for metrics.
const METRICS_CONNECTIONS_MAX: usize = 64;
/// Between signs of life on a silent connection. Source: Go's listeners, which etcd uses.
const KEEPALIVE_PAUSE: Duration = Duration::from_secs(30);
/// How long a client's system may take nothing; what a process has not read yet counts as
/// taken until its buffers are full.
#[cfg(target_os = "linux")]
const STALL_MAX: Duration = Duration::from_secs(300);
/// Served even when file descriptors look too few.
const CONNECTIONS_MIN: usize = 16;
/// Past this memory is exhausted before file descriptors are.
const CONNECTIONS_MAX: usize = 100_000;
/// First wait after a failed accept (no descriptors left, for example).
const ACCEPT_PAUSE_MIN: Duration = Duration::from_millis(5);
/// Longest such wait.
const ACCEPT_PAUSE_MAX: Duration = Duration::from_secs(1);

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_takes_nothing_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _client = TcpStream::connect(address).await.unwrap();
        let (places, acceptor) = (Limits::new(1), Acceptor::Tcp(listener));
        let (accepted, ..) = accept_one(&places, &acceptor).await.unwrap();
        let Accepted::Tcp(stream, _) = accepted else {
            panic!("accepted from another socket");
        };
        let timeout = SockRef::from(&stream).tcp_user_timeout().unwrap();
        assert_eq!(timeout, Some(STALL_MAX));
    }

    #[test]
    fn clients_leave_descriptors_for_engines_and_peers() {
        for (files, engines_count) in [(200, 1), (256, 1), (1024, 3), (4096, 3)] {
            let left = files - connections_beside(files);
            assert!(left > engines_count * 82 + 60, "{left} of {files}");
        }
        for files in [1024, 4096] {
            let connections = connections_beside(files) + UNFINISHED_MAX + METRICS_CONNECTIONS_MAX;
            assert!(files - connections > 3 * 82 + 60, "with every port full");
        }
        assert_eq!(connections_beside(usize::MAX), CONNECTIONS_MAX);
    }
}
