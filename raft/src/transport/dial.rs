//! Opens a connection to a peer and greets it, within a limit that follows the link.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};

use super::frame::{FrameError, FrameReader};
use super::handshake::{HandshakeError, Hello, Reason, greet};
use super::peers::Shared;
use super::processes::UNNAMED;
use super::vectored::FrameWriter;
use super::{Class, Connection};

pub(super) type Reader = FrameReader<Box<dyn AsyncRead + Send + Unpin>>;
pub(super) type Writer = FrameWriter<Box<dyn AsyncWrite + Send + Unpin>>;

/// A connection that carries frames.
pub(super) struct Framed {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    /// The peer knows probes, notices and callbacks.
    pub(super) has_extensions: bool,
    /// The peer's process id; with one, it knows introductions.
    pub(super) process: u64,
    /// Frames that have gone in each direction since the handshake.
    pub(super) exchanges_count: u64,
}

impl Framed {
    pub(super) fn new(shared: &Shared, connection: Connection) -> Self {
        Self {
            reader: FrameReader::new(connection.reader, shared.pool.clone()),
            writer: FrameWriter::new(connection.writer, Arc::clone(&shared.metrics)),
            has_extensions: true,
            process: UNNAMED,
            exchanges_count: 0,
        }
    }
}

pub(super) enum DialError {
    /// One side does not admit the other. A callback must not get around that.
    Refused(String),
    Unreachable(String),
}

/// Dials one peer for one class of connection.
pub(super) struct Dialer {
    shared: Arc<Shared>,
    hello: Hello,
    /// How long the last successful dial took.
    took: Duration,
    /// Attempts that ran into their limit since then.
    timeouts_count: usize,
    /// The refusal that was logged last since then.
    refusal: Option<String>,
}

impl Dialer {
    pub(super) fn new(shared: Arc<Shared>, peer: u64, class: Class, is_reversed: bool) -> Self {
        Self {
            hello: Hello {
                class,
                is_reversed,
                from: shared.own,
                to: peer,
            },
            // A callback has one attempt.
            timeouts_count: usize::from(is_reversed),
            shared,
            took: Duration::ZERO,
            refusal: None,
        }
    }

    /// The limit of each step of the next attempt: connecting with TLS, and greeting.
    fn limit(&self) -> Duration {
        let factor = LIMIT_FACTORS[self.timeouts_count % LIMIT_FACTORS.len()];
        self.shared.timing.connect_timeout * factor + self.took
    }

    /// Tries the URLs in turn; the error is the first refusal, or else that of the last one.
    pub(super) async fn dial(&mut self, urls: &[String]) -> Result<Framed, DialError> {
        let peer = self.hello.to;
        let mut error = DialError::Unreachable(format!("member {peer:x} has no address"));
        let (limit, mut is_late) = (self.limit(), false);
        for url in urls {
            let began = Instant::now();
            let failure = match self.attempt(url, limit).await {
                Some(Ok(framed)) => {
                    self.took = began.elapsed().min(self.shared.timing.dead_after);
                    (self.timeouts_count, self.refusal) = (0, None);
                    self.shared.processes.note_dial(peer, Some(framed.process));
                    return Ok(framed);
                }
                Some(Err(failure)) => failure,
                None => {
                    is_late = true;
                    let text = format!("connect to {url}: no answer within {limit:.1?}");
                    DialError::Unreachable(text)
                }
            };
            if !matches!(error, DialError::Refused(_)) {
                error = failure;
            }
        }
        self.timeouts_count += usize::from(is_late);
        self.shared.processes.note_dial(peer, None);
        Err(error)
    }

    /// `None` if a step ran into the limit.
    async fn attempt(&mut self, url: &str, limit: Duration) -> Option<Result<Framed, DialError>> {
        let connecting = self.shared.transport.connect(url);
        match timeout(limit, connecting).await.ok()? {
            Ok(connection) => self.greet(url, connection, limit).await,
            Err(error) => {
                let text = format!("connect to {url}: {error}");
                Some(Err(match error.kind() {
                    io::ErrorKind::InvalidData => DialError::Refused(text),
                    _ => DialError::Unreachable(text),
                }))
            }
        }
    }

    async fn greet(
        &mut self,
        url: &str,
        connection: Connection,
        limit: Duration,
    ) -> Option<Result<Framed, DialError>> {
        let mut framed = Framed::new(&self.shared, connection);
        let (reader, writer) = (&mut framed.reader, &mut framed.writer);
        let greeting = greet(reader, writer, &self.hello, &self.shared.origin);
        let greeted = match timeout(limit, greeting).await {
            Ok(greeted) => greeted,
            Err(_) if speaks_http(reader, writer, limit).await => Err(HandshakeError::Http),
            Err(_) => return None,
        };
        Some(match greeted {
            Ok((has_extensions, process)) => Ok(Framed {
                // A member without introductions does not tell processes apart.
                process: self.shared.history.as_ref().map_or(UNNAMED, |_| process),
                has_extensions,
                ..framed
            }),
            Err(HandshakeError::Broken(error)) => {
                Err(DialError::Unreachable(format!("{url}: {error}")))
            }
            Err(HandshakeError::Tls(error)) => Err(DialError::Refused(format!("{url}: {error}"))),
            Err(HandshakeError::Http) => {
                let error = format!("{url}: {}", FrameError::Http);
                if self.refusal.replace(error.clone()).as_ref() != Some(&error) {
                    tracing::warn!(error, "a peer URL does not lead to a member");
                }
                Err(DialError::Unreachable(error))
            }
            Err(HandshakeError::Asked | HandshakeError::Enrols(_)) => {
                Err(DialError::Refused("asked for the members".into()))
            }
            Err(HandshakeError::Refused(refusal)) => {
                let before = self.refusal.replace(refusal.text.clone());
                if before.as_ref() != Some(&refusal.text) {
                    let peer = format!("{:x}", self.hello.to);
                    tracing::error!("remote-peer-id" = peer, reason = %refusal, "peer refused us");
                }
                if refusal.reason == Reason::Removed {
                    (self.shared.on_removed)();
                }
                Err(DialError::Refused(format!("{url}: refused: {refusal}")))
            }
        })
    }
}

/// Tests a connection that has not answered its first frame within `limit`, and spoils it. Many
/// HTTP servers say nothing before the end of a line.
pub(super) async fn speaks_http(reader: &mut Reader, writer: &mut Writer, limit: Duration) -> bool {
    let answer = async {
        writer.write_blank_line().await?;
        reader.header().await
    };
    matches!(timeout(limit / 4, answer).await, Ok(Err(FrameError::Http)))
}

/// Limits of successive attempts, in connect timeouts. The long ones get through on a link that
/// is slower than measured; the short ones find the end of a partition soon.
const LIMIT_FACTORS: [u32; 4] = [1, 2, 1, 3];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::{Accepted, Transport, contract};
    use futures_util::future::{BoxFuture, FutureExt, err, pending};

    /// The URL `untrusted` fails as a bad certificate does, and every other is unreachable.
    struct Failing;

    impl Transport for Failing {
        fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
            match url {
                "untrusted" => err(io::ErrorKind::InvalidData.into()).boxed(),
                _ => err(io::ErrorKind::ConnectionRefused.into()).boxed(),
            }
        }

        fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
            pending().boxed()
        }
    }

    #[tokio::test]
    async fn an_unreachable_url_does_not_hide_a_refusal() {
        let peers = contract::patient_peers(Arc::new(Failing));
        let mut dialer = Dialer::new(Arc::clone(peers.shared()), 2, Class::Control, false);
        for urls in [["untrusted", "down"], ["down", "untrusted"]] {
            let dialled = dialer.dial(&urls.map(String::from)).await;
            assert!(matches!(dialled, Err(DialError::Refused(_))), "{urls:?}");
        }
    }
}
