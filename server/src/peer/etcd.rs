//! Recognises a peer that is an etcd, whose peer protocol is HTTP, and says so once per host.
//!
//! An etcd that dials this member is known by its request. One that this member dials waits
//! silently for the end of a request line, or answers 400; after either, a second connection
//! asks for `/version`.

use std::collections::{HashMap, HashSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quoin_offline::identity_error::MIGRATION_ADVICE;
use quoin_raft::transport::{Accepted, Connection, Transport, address_of};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, timeout};

/// Whether the server at a peer URL says that it is an etcd.
pub(crate) async fn is_etcd(transport: &dyn Transport, url: &str) -> bool {
    let mut answer = Vec::new();
    let ask = async {
        let mut connection = transport.connect(url).await?;
        connection.writer.write_all(VERSION_REQUEST).await?;
        connection.writer.flush().await?;
        let mut reader = connection.reader.take(ANSWER_BYTES_MAX);
        reader.read_to_end(&mut answer).await
    };
    // What arrived before an error or the deadline is judged all the same.
    let _ = timeout(PROBE_TIMEOUT, ask).await;
    answer.starts_with(b"HTTP/") && String::from_utf8_lossy(&answer).contains("\"etcdserver\"")
}

/// A transport that looks at the first bytes of every connection.
pub(crate) struct EtcdDetector(Arc<Shared>);

struct Shared {
    inner: Box<dyn Transport>,
    /// When each peer URL was last asked for its version.
    probed: Mutex<HashMap<String, Instant>>,
    /// Hosts that have been logged as an etcd.
    named: Mutex<HashSet<String>>,
}

impl EtcdDetector {
    pub(crate) fn new(inner: impl Transport) -> Self {
        Self(Arc::new(Shared {
            inner: Box::new(inner),
            probed: Mutex::default(),
            named: Mutex::default(),
        }))
    }
}

impl Transport for EtcdDetector {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
        let (shared, url) = (Arc::clone(&self.0), url.to_owned());
        Box::pin(async move {
            let connection = shared.inner.connect(&url).await?;
            let since = Instant::now();
            Ok(inspect(connection, move |first| {
                let is_suspect = match first {
                    None => true,
                    // A quoin member that is starting closes at once; etcd after a timeout.
                    Some([]) => since.elapsed() >= PROBE_TIMEOUT,
                    Some(bytes) => bytes.starts_with(b"HTTP/"),
                };
                if is_suspect {
                    shared.probe(url);
                }
            }))
        })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async move {
            let Accepted { address, handshake } = self.0.inner.accept().await?;
            let (shared, remote) = (Arc::clone(&self.0), address.clone());
            let handshake = Box::pin(async move {
                Ok(inspect(handshake.await?, move |first| {
                    if first.is_some_and(is_etcd_request) {
                        shared.name(&remote);
                    }
                }))
            });
            Ok(Accepted { address, handshake })
        })
    }
}

impl Shared {
    fn probe(self: Arc<Self>, url: String) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let mut probed = self.probed.lock();
        probed.retain(|_, at| at.elapsed() < PROBE_INTERVAL);
        if probed.contains_key(&url) || self.named.lock().contains(host_of(&url)) {
            return;
        }
        probed.insert(url.clone(), Instant::now());
        drop(probed);
        runtime.spawn(async move {
            if is_etcd(&*self.inner, &url).await {
                self.name(&url);
            }
        });
    }

    /// Logs `peer`, a URL or a remote address, unless its host has been logged.
    fn name(&self, peer: &str) {
        let mut named = self.named.lock();
        if named.len() < NAMED_HOSTS_MAX && named.insert(host_of(peer).to_owned()) {
            tracing::error!(peer, advice = MIGRATION_ADVICE, "a peer is an etcd");
        }
    }
}

fn host_of(peer: &str) -> &str {
    let address = address_of(peer);
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Whether these bytes begin a request that etcd sends to its peers. Source: etcd 3.7.
fn is_etcd_request(bytes: &[u8]) -> bool {
    let starts = ["GET /raft/", "POST /raft", "GET /members "];
    starts.iter().any(|line| bytes.starts_with(line.as_bytes()))
        && String::from_utf8_lossy(bytes).contains("\r\nUser-Agent: Go-http-client")
}

/// Shows `observer` the result of the first read: no bytes if the connection ended, `None` if
/// it was dropped before anything arrived.
fn inspect<F>(mut connection: Connection, observer: F) -> Connection
where
    F: FnOnce(Option<&[u8]>) + Send + Unpin + 'static,
{
    connection.reader = Box::new(FirstBytes {
        inner: connection.reader,
        observer: Some(observer),
    });
    connection
}

struct FirstBytes<F: FnOnce(Option<&[u8]>)> {
    inner: Box<dyn AsyncRead + Send + Unpin>,
    observer: Option<F>,
}

impl<F: FnOnce(Option<&[u8]>) + Unpin> AsyncRead for FirstBytes<F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        if let Some(observer) = self.observer.take() {
            observer(buffer.filled().get(before..));
        }
        Poll::Ready(result)
    }
}

impl<F: FnOnce(Option<&[u8]>)> Drop for FirstBytes<F> {
    fn drop(&mut self) {
        if let Some(observer) = self.observer.take() {
            observer(None);
        }
    }
}

/// Longer than a frame header, so that a quoin member refuses it at once.
const VERSION_REQUEST: &[u8] = b"GET /version HTTP/1.0\r\nUser-Agent: quoin\r\n\r\n";
const ANSWER_BYTES_MAX: u64 = 4 << 10;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// More than any cluster has members; further hosts are not logged.
const NAMED_HOSTS_MAX: usize = 64;
