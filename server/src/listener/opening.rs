//! The start of a client connection: TLS if its port and its first bytes call for it, then the
//! HTTP version. Runs in the connection's task.

use std::{io, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use quoin_base::connection::ConnectionInfo;
use quoin_raft::transport::Slot;
use quoin_tls::{Acceptor, Cause, Credentials, HandshakeError, RefusalLog};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

use super::{
    bind::{Bound, Traffic},
    rewind::{Protocol, Rewind},
    schedule::BulkGate,
};

/// A connection that says nothing for this long is closed: balancers open
/// connections ahead of use, but not minutes ahead.
const FIRST_BYTES_WAIT: Duration = Duration::from_secs(120);

/// A byte stream of any kind. One virtual call per system call saves a copy of the HTTP stack
/// for each kind of socket.
pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A connection's plain text, from its first byte.
pub(super) type Stream = Rewind<Box<dyn Io>>;

/// A connection that is ready for HTTP.
pub(super) struct Opened {
    pub(super) protocol: Protocol,
    pub(super) stream: Stream,
    pub(super) info: Arc<ConnectionInfo>,
}

/// Opens the connections of one listener.
#[derive(Debug)]
pub(super) struct Opener {
    serves_plain: bool,
    tls: Option<Acceptor>,
    refusals: RefusalLog,
    gate: BulkGate,
}

impl Opener {
    /// Fails if `bound` serves TLS and there is no certificate.
    pub(super) fn new(
        bound: &Bound,
        credentials: Option<&Credentials>,
        refusals: RefusalLog,
        gate: BulkGate,
    ) -> io::Result<Self> {
        let alpn: &[&str] = match bound.traffic {
            Traffic::Grpc => &["h2"],
            Traffic::GrpcAndHttp | Traffic::Http => &["h2", "http/1.1", "http/1.0"],
        };
        let acceptor = || {
            let credentials = credentials.ok_or_else(|| io::Error::other("no certificate"))?;
            credentials.acceptor(alpn).map_err(io::Error::other)
        };
        Ok(Self {
            serves_plain: bound.serves_plain,
            tls: bound.serves_tls.then(acceptor).transpose()?,
            refusals,
            gate,
        })
    }

    /// `None` if the connection is refused, which is logged.
    pub(super) async fn open(
        &self,
        socket: Box<dyn Io>,
        info: ConnectionInfo,
        slot: Slot,
    ) -> Option<Opened> {
        let remote = info.remote;
        let opened = slot.run(self.negotiate(socket, info).boxed()).await;
        let evicted = "the handshake was not finished, and a newer connection needed its place";
        opened
            .unwrap_or_else(|| Err(HandshakeError::new(Cause::Timeout, evicted)))
            .inspect_err(|error| self.refusals.report(remote, error))
            .ok()
    }

    async fn negotiate(
        &self,
        mut socket: Box<dyn Io>,
        mut info: ConnectionInfo,
    ) -> Result<Opened, HandshakeError> {
        if self.serves_plain {
            let (protocol, stream) = classify(socket).await?;
            if protocol != Protocol::Tls {
                let info = Arc::new(info);
                return Ok(Opened {
                    protocol,
                    stream,
                    info,
                });
            }
            socket = Box::new(stream);
        }
        let Some(acceptor) = &self.tls else {
            // An answer in plain text lets the client name the mistake too.
            let _ = socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            let text = "the client sent a TLS handshake to a plain-text port";
            return Err(HandshakeError::new(Cause::PlainText, text));
        };
        let handshake = acceptor.accept(socket, info.remote.map(|remote| remote.ip()));
        let secured = self.gate.run(handshake).await?;
        let common_name = secured.peer().map(|peer| peer.common_name.as_str());
        info.common_name = common_name.filter(|name| !name.is_empty()).map(Arc::from);
        info.is_tls = true;
        let (protocol, stream) = classify(Box::new(secured)).await?;
        let info = Arc::new(info);
        Ok(Opened {
            protocol,
            stream,
            info,
        })
    }
}

async fn classify(socket: Box<dyn Io>) -> Result<(Protocol, Stream), HandshakeError> {
    let classified = tokio::time::timeout(FIRST_BYTES_WAIT, Rewind::classify(socket)).await;
    let classified = classified.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    classified.map_err(|error| match HandshakeError::find(&error) {
        Some(alert) => alert.clone(),
        None => HandshakeError::new(Cause::Closed, format!("no first request: {error}")),
    })
}
