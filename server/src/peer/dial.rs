//! Dials a peer URL as its scheme says, and logs TLS failures at a bounded rate.
//!
//! In TLS 1.3 a peer refuses this member's certificate only after the handshake. So a dial counts
//! as successful once the peer's first bytes have been read.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quoin_base::config::Url;
use quoin_raft::transport::{Connection, TcpDialer};
use quoin_tls::{Cause, Connector, HandshakeError, LogLimiter};
use tokio::io::{AsyncRead, ReadBuf};

use super::schemes::PLAIN_PEER_ADVICE;
use super::stream;

/// Opens connections to peers. Clones share the log's rate limit.
#[derive(Clone)]
pub(super) struct Dialer {
    tcp: TcpDialer,
    tls: Connector,
    failures: FailureLog,
    /// This member has no TLS port itself, so its cluster may have been formed without TLS.
    listens_plain_only: bool,
}

impl Dialer {
    pub(super) fn new(tls: Connector, listens_plain_only: bool) -> Self {
        Self {
            tcp: TcpDialer::default(),
            tls,
            failures: FailureLog::default(),
            listens_plain_only,
        }
    }

    pub(super) async fn dial(self, url: String) -> io::Result<Connection> {
        let parsed = Url::parse(&url).map_err(io::Error::other)?;
        let socket = stream::connect(&self.tcp, &parsed).await?;
        let address = parsed.address().to_owned();
        if !parsed.is_tls() {
            return Ok(stream::plain(socket, Vec::new(), address));
        }
        let name = stream::server_name(&parsed);
        let attempt = Attempt {
            log: self.failures,
            url: Some(url),
        };
        let secured = match self.tls.connect(name, stream::buffered(socket)).await {
            Ok(secured) => secured,
            Err(error) => {
                let may_be_plain = self.listens_plain_only
                    && matches!(error.cause, Cause::Closed | Cause::PlainText);
                attempt.fail(&error, may_be_plain.then_some(PLAIN_PEER_ADVICE));
                return Err(error.into());
            }
        };
        let mut connection = stream::secure(secured, address);
        connection.reader = Box::new(FirstRead {
            inner: connection.reader,
            attempt: Some(attempt),
        });
        Ok(connection)
    }
}

/// A TLS dial whose outcome is open. Dropping it means that the caller's deadline has passed.
struct Attempt {
    log: FailureLog,
    /// Taken when the outcome is reported.
    url: Option<String>,
}

impl Attempt {
    fn succeed(mut self) {
        if let Some(url) = self.url.take() {
            self.log.clear(&url);
        }
    }

    fn fail(mut self, error: &HandshakeError, advice: Option<&str>) {
        if let Some(url) = self.url.take() {
            self.log.report(&url, error, advice);
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(url) = &self.url {
            self.log.report(
                url,
                &HandshakeError::new(Cause::Timeout, TIMEOUT_TEXT),
                None,
            );
        }
    }
}

/// Ends the attempt with the outcome of the connection's first read.
struct FirstRead {
    inner: Box<dyn AsyncRead + Send + Unpin>,
    attempt: Option<Attempt>,
}

impl AsyncRead for FirstRead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        if let Some(attempt) = self.attempt.take() {
            let alert = result
                .as_ref()
                .err()
                .and_then(|error| HandshakeError::find(error));
            match alert {
                Some(alert) => attempt.fail(alert, None),
                None if buffer.filled().len() > before => attempt.succeed(),
                None => {
                    attempt.fail(&HandshakeError::new(Cause::Closed, CLOSED_TEXT), None);
                    // The kind of a refusal, after which the link asks for no callback.
                    let refusal = io::Error::new(io::ErrorKind::InvalidData, CLOSED_TEXT);
                    return Poll::Ready(Err(refusal));
                }
            }
        }
        Poll::Ready(result)
    }
}

/// The peer URLs whose TLS dials fail at present.
#[derive(Clone, Default)]
struct FailureLog(Arc<Mutex<HashMap<String, Failing>>>);

struct Failing {
    since: Instant,
    limiter: LogLimiter,
}

impl FailureLog {
    fn report(&self, url: &str, error: &HandshakeError, advice: Option<&str>) {
        let now = Instant::now();
        let mut urls = self.0.lock();
        let failing = urls.entry(url.to_owned()).or_insert(Failing {
            since: now,
            limiter: LogLimiter::new(1, 1, LOG_INTERVAL),
        });
        let may_pass =
            matches!(error.cause, Cause::Closed | Cause::Timeout) && now - failing.since < GRACE;
        if may_pass || failing.limiter.admit(None, now).is_none() {
            return;
        }
        drop(urls);
        tracing::warn!("remote-peer-url" = url, %error, advice, "TLS handshake with peer failed");
    }

    fn clear(&self, url: &str) {
        self.0.lock().remove(url);
    }
}

const CLOSED_TEXT: &str = "the peer closed the connection after the handshake; it does so while \
                           it is no member, or when this member's certificate does not cover the \
                           address it dials from, and its log says which";
const TIMEOUT_TEXT: &str = "the peer accepted the connection, but did not finish the handshake \
                            in time (see --election-timeout)";
/// A peer that starts or stops also closes or ignores connections; that is not logged this long.
const GRACE: Duration = Duration::from_secs(2);
/// One line per peer URL in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
