//! The server side of a handshake.

use std::{net::IpAddr, sync::Arc, time::Duration};

use rustls::{ServerConfig, server::NoServerSessionStorage};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use crate::{
    Cause, Credentials, HandshakeError, TlsStream, address, error::Side, verifier::Verifier,
};

/// The time that [`Acceptor::accept`] and [`Connector::connect`](crate::Connector::connect) allow.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// After a refusal, input is discarded for at most this long and this many bytes. Closing with
/// unread input resets the connection, and the client could miss the alert.
const LINGER: (Duration, u64) = (Duration::from_millis(250), 1 << 20);

/// Whether a connection that starts with this byte speaks TLS.
pub fn is_handshake_start(first_byte: u8) -> bool {
    first_byte == 0x16
}

/// Accepts TLS connections. Made by [`Credentials::acceptor`].
#[derive(Clone, Debug)]
pub struct Acceptor {
    credentials: Credentials,
    alpn: Vec<Vec<u8>>,
}

impl Acceptor {
    pub(crate) fn new(credentials: Credentials, alpn: Vec<Vec<u8>>) -> Self {
        Self { credentials, alpn }
    }

    /// Runs the handshake and all checks of the settings, within [`HANDSHAKE_TIMEOUT`].
    ///
    /// `remote` is the client's address, `None` on a unix socket. Call this in the connection's
    /// own task, and bound how many run at once.
    ///
    /// # Errors
    /// The cause of the refusal, for a [`RefusalLog`](crate::RefusalLog).
    pub async fn accept<S>(
        &self,
        stream: S,
        remote: Option<IpAddr>,
    ) -> Result<TlsStream<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let handshake = async {
            let mut hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
            let start = (&mut hello).await;
            let start = start.map_err(|error| HandshakeError::from_io(&error, Side::Client))?;
            let server_name = start.client_hello().server_name().map(str::to_owned);
            self.finish(start, remote).await.map_err(|mut error| {
                error.server_name = server_name.unwrap_or_default();
                error
            })
        };
        // Boxed, so that the connection's task does not keep the handshake's kilobytes.
        let finished = timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await;
        finished.unwrap_or_else(|_| Err(timed_out()))
    }

    async fn finish<S>(
        &self,
        start: StartHandshake<S>,
        remote: Option<IpAddr>,
    ) -> Result<TlsStream<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let verifier = Verifier::new(&self.credentials, None).await;
        let config = self.config(&verifier);
        let config = config.map_err(|error| HandshakeError::from_tls(&error, Side::Client))?;
        let stream = match start.into_stream(config).into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut stream)) => {
                let linger = async {
                    stream.shutdown().await?;
                    tokio::io::copy(&mut stream.take(LINGER.1), &mut tokio::io::sink()).await
                };
                let _ = timeout(LINGER.0, linger).await;
                return Err(verifier.explain(&error));
            }
        };
        let peer = verifier.verified();
        if let (Some(peer), Some(remote)) = (&peer, remote)
            && self.credentials.settings().check_client_address
            && let Err(text) = address::check(peer, remote.to_canonical()).await
        {
            let mut error = HandshakeError::new(Cause::Certificate, text);
            error.certificate = Some(Box::new(peer.clone()));
            error.is_of_address = true;
            return Err(error);
        }
        Ok(TlsStream::new(stream.into(), peer, verifier.track()))
    }

    fn config(&self, verifier: &Arc<Verifier>) -> Result<Arc<ServerConfig>, rustls::Error> {
        let loaded = &self.credentials.loaded;
        let certificate = loaded.presented(Side::Server);
        let certificate = certificate.ok_or(rustls::Error::General("no certificate".into()))?;
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&loaded.provider))
            .with_protocol_versions(&loaded.versions)?
            .with_client_cert_verifier(Arc::clone(verifier) as _)
            .with_cert_resolver(certificate);
        config.alpn_protocols.clone_from(&self.alpn);
        // A resumed session would skip verification, and so a new CRL or CA bundle.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }
}

pub(crate) fn timed_out() -> HandshakeError {
    let text = format!("tls: the handshake did not finish within {HANDSHAKE_TIMEOUT:?}");
    HandshakeError::new(Cause::Timeout, text)
}
