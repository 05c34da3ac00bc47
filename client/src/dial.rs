//! Opening one connection: the socket, the TLS handshake, the start of HTTP/2.
//!
//! The transport dials anew for each call that waits, one after the other. Where a host is
//! silent each dial takes its whole limit, and most calls would run out of time before they
//! could go to another member. So the calls that waited for a dial share its failure.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use quoin_tls::{Connector, HandshakeError};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tower_service::Service;

use crate::builder::HandshakeListener;
use crate::endpoint::Address;
use crate::error::Error;
use crate::preface::{self, Prefaced, Transport};
use crate::tls::Rejection;

/// Why a dial failed. Nothing was sent in either case.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DialError {
    /// No socket was connected.
    #[error(transparent)]
    Socket(Arc<dyn std::error::Error + Send + Sync>),
    /// Always an [`Error::Handshake`].
    #[error(transparent)]
    Handshake(Arc<Error>),
}

/// When a dial failed, and why.
type Failure = (Instant, DialError);

/// One endpoint and how to connect to it.
pub(crate) struct Target {
    /// As the user wrote it.
    pub(crate) name: String,
    pub(crate) address: Address,
    /// `None` for plain text.
    pub(crate) tls: Option<Connector>,
    /// Limit of the connect, and again of the TLS handshake. It is kept here and not by
    /// tonic, whose error would not say that nothing was sent.
    pub(crate) limit: Duration,
    pub(crate) listener: Option<HandshakeListener>,
}

/// Opens the connections to one endpoint.
pub(crate) struct Dialer {
    target: Arc<Target>,
    last_failure: Arc<Mutex<Option<Failure>>>,
}

impl Dialer {
    pub(crate) fn new(target: Target) -> Self {
        Self {
            target: Arc::new(target),
            last_failure: Arc::default(),
        }
    }

    fn shared_failure(&self) -> Option<DialError> {
        let last = lock(&self.last_failure);
        let (at, error) = last.as_ref()?;
        (at.elapsed() < SHARED_FOR).then(|| error.clone())
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Prefaced>;
    type Error = DialError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        if let Some(error) = self.shared_failure() {
            return Box::pin(std::future::ready(Err(error)));
        }
        let (target, last_failure) = (self.target.clone(), self.last_failure.clone());
        Box::pin(async move {
            let dialed = target.dial().await.map(TokioIo::new);
            dialed.inspect_err(|error| *lock(&last_failure) = Some((Instant::now(), error.clone())))
        })
    }
}

impl Target {
    async fn dial(&self) -> Result<Prefaced, DialError> {
        let socket = self.connect().await?;
        self.handshake(socket).await.map_err(|error| {
            let error = self.explain(&error);
            if let Some(listener) = &self.listener {
                listener.notify(&error);
            }
            DialError::Handshake(Arc::new(error))
        })
    }

    async fn connect(&self) -> Result<Box<dyn Transport>, DialError> {
        if let Some(path) = &self.address.socket {
            // Does not wait: a Unix socket whose queue is full refuses at once.
            let socket = UnixStream::connect(path).await;
            return Ok(Box::new(
                socket.map_err(|error| DialError::Socket(Arc::new(error)))?,
            ));
        }
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_connect_timeout(Some(self.limit));
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let socket = http.call(self.address.uri(scheme)).await;
        let socket = socket.map_err(|error| DialError::Socket(Arc::new(error)))?;
        Ok(Box::new(socket.into_inner()))
    }

    async fn handshake(&self, socket: Box<dyn Transport>) -> io::Result<Prefaced> {
        let Some(tls) = &self.tls else {
            return preface::exchange(socket).await;
        };
        let stream = timeout(self.limit, tls.connect(self.address.host(), socket)).await??;
        preface::exchange(Box::new(stream)).await
    }

    fn explain(&self, error: &io::Error) -> Error {
        let tls_error = HandshakeError::find(error);
        let rejection = tls_error.and_then(Rejection::of);
        let what = match error.kind() {
            _ if tls_error.is_some() => error.to_string(),
            ErrorKind::TimedOut => format!("no answer within {:?}", self.limit),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the server closed the connection".to_owned()
            }
            _ => error.to_string(),
        };
        let reason = match self.tls {
            Some(_) => what,
            None => format!("{what}; if it serves TLS, use an https endpoint"),
        };
        Error::Handshake {
            endpoint: self.name.clone(),
            reason,
            is_rejected: rejection.is_some(),
            rejection,
        }
    }
}

/// Held for one assignment or one look, never over an await.
fn lock(failure: &Mutex<Option<Failure>>) -> MutexGuard<'_, Option<Failure>> {
    failure.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Enough for all that wait to be told. Not longer than the shortest pause of
/// [`crate::endpoint`], so that a call that comes back after it dials.
const SHARED_FOR: Duration = Duration::from_millis(100);
