//! An HTTP/2 connection to one member, and the health of that member.
//!
//! A connection is never dialled again, because its endpoint may lead to another member next time.
//! What the client has learnt about the member is therefore kept here, as its [`Standing`].

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::header::{HeaderValue, USER_AGENT};
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor as _;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::watch;
use tonic::body::Body;
use tower_service::Service;

use crate::config::Config;
use crate::counted::Received;
use crate::executor::OneTask;
use crate::preface::Transport;

/// A handle; the connection closes after the last one and the last stream.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    sender: SendRequest<Body>,
    facts: Arc<Facts>,
}

#[derive(Debug)]
struct Facts {
    place: Place,
    received: Arc<Received>,
    sent_count: AtomicU64,
    /// The number of the newest request that has a response.
    newest_answered: AtomicU64,
    standing: watch::Sender<Standing>,
    serial: AtomicU64,
    /// As the first watcher, or the first look behind a proxy, has found it.
    cluster_id: OnceLock<u64>,
    is_proxy: AtomicBool,
}

/// Where a connection leads.
#[derive(Debug)]
pub(crate) struct Place {
    /// As the user wrote it.
    pub(crate) endpoint: String,
    /// `None` for a Unix socket.
    pub(crate) address: Option<SocketAddr>,
    /// The scheme and authority of its requests.
    pub(crate) origin: Uri,
}

/// What the client thinks of the member behind a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Nothing speaks against it.
    Trusted,
    /// A probe is late or was refused. Writes wait for the search.
    Doubted,
    /// It has failed a call. Writes wait for the search, which prefers other members.
    Failed,
    /// It refuses probes, but the search has found no better member yet.
    Tolerated,
    /// It has closed, or was replaced. This is final.
    Left,
}

/// The member has not begun to process the request, and never will (RFC 9113, section 8.7).
#[derive(Debug, thiserror::Error)]
#[error("the member did not accept the request")]
pub(crate) struct Unprocessed(#[source] hyper::Error);

impl Connection {
    /// Starts HTTP/2 on `stream`.
    pub(crate) async fn open(
        stream: impl Transport + 'static,
        received: Arc<Received>,
        place: Place,
        config: &Config,
        is_inspection: bool,
    ) -> hyper::Result<Self> {
        let facts = Arc::new(Facts {
            place,
            received,
            sent_count: AtomicU64::new(0),
            newest_answered: AtomicU64::new(0),
            standing: watch::Sender::new(Standing::Trusted),
            serial: AtomicU64::new(0),
            cluster_id: OnceLock::new(),
            is_proxy: AtomicBool::new(false),
        });
        let (executor, stream) = OneTask::spawn(stream);
        let (sender, driver) = Builder::new(executor.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(config.keepalive_interval)
            .keep_alive_timeout(config.keepalive_timeout)
            // Servers punish pings on idle connections.
            .keep_alive_while_idle(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(is_inspection.then_some(quoin_proto::INSPECTION_SETTING))
            .max_frame_size(FRAME_BYTES_MAX)
            // h2 counts late replies to cancelled calls, and would close the connection at 1,024.
            .max_local_error_reset_streams(None)
            .handshake(TokioIo::new(stream))
            .await?;
        let standing = facts.standing.clone();
        executor.execute(async move {
            // The calls that were under way report the error.
            let _ = driver.await;
            standing.send_replace(Standing::Left);
        });
        Ok(Self { sender, facts })
    }

    pub(crate) fn place(&self) -> &Place {
        &self.facts.place
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.facts.place.endpoint
    }

    /// Returns a test of whether a request that is sent next waits behind a long reply: bytes have
    /// arrived since, and no later request has been answered.
    pub(crate) fn congestion(&self) -> impl Fn() -> bool {
        let facts = &self.facts;
        let (bytes, sent_count) = (
            facts.received.bytes(),
            facts.sent_count.load(Ordering::Relaxed),
        );
        move || {
            facts.received.bytes().wrapping_sub(bytes) >= CONGESTION_BYTES
                && facts.newest_answered.load(Ordering::Relaxed) <= sent_count
        }
    }

    /// Counts a client's connections from 1, in the order in which it began to use them.
    pub(crate) fn serial(&self) -> u64 {
        self.facts.serial.load(Ordering::Relaxed)
    }

    pub(crate) fn set_serial(&self, serial: u64) {
        let before = self.facts.serial.swap(serial, Ordering::Relaxed);
        debug_assert_eq!(before, 0, "a connection is adopted once");
    }

    pub(crate) fn standing(&self) -> Standing {
        *self.facts.standing.borrow()
    }

    /// Changes the standing to `to`, if it is one of `from`.
    pub(crate) fn judge(&self, from: &[Standing], to: Standing) {
        debug_assert!(!from.contains(&Standing::Left));
        self.facts.standing.send_if_modified(|standing| {
            from.contains(standing) && std::mem::replace(standing, to) != to
        });
    }

    /// Sends new calls, reads and streams elsewhere. Writes that were sent may still be answered.
    pub(crate) fn leave(&self) {
        self.facts.standing.send_replace(Standing::Left);
    }

    /// Returns whether the connection has led to another cluster before. 0 stands for no id.
    pub(crate) fn note_cluster_id(&self, id: u64) -> bool {
        id != 0 && *self.facts.cluster_id.get_or_init(|| id) != id
    }

    pub(crate) fn note_proxy(&self) {
        self.facts.is_proxy.store(true, Ordering::Relaxed);
    }

    /// Whether a probe has shown etcd's grpc-proxy.
    pub(crate) fn is_proxy(&self) -> bool {
        self.facts.is_proxy.load(Ordering::Relaxed)
    }

    pub(crate) fn is_left(&self) -> bool {
        self.standing() == Standing::Left
    }

    /// The future does not keep the connection open.
    pub(crate) fn left(&self) -> impl Future<Output = ()> + use<> {
        let mut standing = self.facts.standing.subscribe();
        async move { drop(standing.wait_for(|it| *it == Standing::Left).await) }
    }

    /// Waits until the standing meets `condition`. Cancel safe.
    pub(crate) async fn until(&self, condition: impl Fn(Standing) -> bool) {
        // The sender lives as long as `self`.
        let _ = self
            .facts
            .standing
            .subscribe()
            .wait_for(|it| condition(*it))
            .await;
    }
}

impl Standing {
    /// Whether the search has decided between this member and the others.
    pub(crate) fn is_settled(self) -> bool {
        !matches!(self, Self::Doubted | Self::Failed)
    }
}

impl Service<Request<Body>> for Connection {
    type Response = Response<Incoming>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut uri = self.place().origin.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        // Cannot fail: the origin has a scheme and an authority, and tonic sets a path.
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        request.headers_mut().insert(USER_AGENT, AGENT);
        let (response, facts) = (self.sender.try_send_request(request), self.facts.clone());
        let number = facts.sent_count.fetch_add(1, Ordering::Relaxed) + 1;
        Box::pin(async move {
            let response = response.await;
            facts.newest_answered.fetch_max(number, Ordering::Relaxed);
            response.map_err(|mut failure| {
                let (is_unsent, error) = (failure.take_message().is_some(), failure.into_error());
                if !is_unsent && !is_turned_away(&error) {
                    return error.into();
                }
                facts.standing.send_replace(Standing::Left);
                Unprocessed(error).into()
            })
        })
    }
}

/// h2 reports a server's GOAWAY only to the streams above the last id that it names.
fn is_turned_away(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|it| it.downcast_ref::<h2::Error>());
    cause.is_some_and(|it| {
        it.is_remote() && (it.is_go_away() || it.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

/// Less than one packet, and more than pings and progress reports.
const CONGESTION_BYTES: usize = 1024;
const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("quoin-client/", env!("CARGO_PKG_VERSION")));
/// Largest frame that a server may send. With HTTP/2's default of 16 KiB, a backup or a long
/// list takes more copies and system calls on both sides.
const FRAME_BYTES_MAX: u32 = 64 << 10;
/// Bytes in flight on one stream: the largest pair and its previous value arrive in one round
/// trip. A watcher that nobody reads holds this much.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Bytes in flight on one connection: all that the protocol allows. What watchers that
/// nobody reads have in flight counts, and once they had used it up, every other call
/// would wait for them, renewals of leases too.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
