//! The client side of a handshake.

use std::{net::Ipv4Addr, sync::Arc};

use rustls::{ClientConfig, client::Resumption, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::{
    Credentials, HANDSHAKE_TIMEOUT, HandshakeError, TlsStream, acceptor::timed_out, error::Side,
    verifier::Verifier,
};

/// Starts TLS on connections. Made by [`Credentials::connector`].
#[derive(Clone, Debug)]
pub struct Connector {
    credentials: Credentials,
    alpn: Vec<Vec<u8>>,
}

impl Connector {
    pub(crate) fn new(credentials: Credentials, alpn: Vec<Vec<u8>>) -> Self {
        Self { credentials, alpn }
    }

    /// Runs the handshake with the server at `host`, within [`HANDSHAKE_TIMEOUT`].
    ///
    /// `host` is a name or an IP address, without a port; brackets are ignored. The server's
    /// certificate must be valid for it, unless the settings name another.
    ///
    /// # Errors
    /// The cause of the failure; it converts to an `io::Error`. In TLS 1.3 the server's refusal of
    /// this side's certificate is an error of the first read instead.
    pub async fn connect<S>(&self, host: &str, stream: S) -> Result<TlsStream<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let host = self
            .credentials
            .settings()
            .server_name
            .as_deref()
            .unwrap_or(host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        // Only for SNI, which an address turns off; the verifier checks `host` itself.
        let indicated = ServerName::try_from(host.trim_end_matches('.').to_owned());
        let indicated = indicated.unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into());
        let handshake = async {
            let verifier = Verifier::new(&self.credentials, Some(host)).await;
            let config = self.config(&verifier);
            let config = config.map_err(|error| HandshakeError::from_tls(&error, Side::Server))?;
            match TlsConnector::from(config).connect(indicated, stream).await {
                Ok(stream) => Ok(TlsStream::new(
                    stream.into(),
                    verifier.verified(),
                    verifier.track(),
                )),
                Err(error) => Err(verifier.explain(&error)),
            }
        };
        let finished = timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await;
        finished.unwrap_or_else(|_| Err(timed_out()))
    }

    fn config(&self, verifier: &Arc<Verifier>) -> Result<Arc<ClientConfig>, rustls::Error> {
        let loaded = &self.credentials.loaded;
        let builder = ClientConfig::builder_with_provider(Arc::clone(&loaded.provider))
            .with_protocol_versions(&loaded.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(verifier) as _);
        let mut config = match loaded.presented(Side::Client) {
            Some(certificate) => builder.with_client_cert_resolver(certificate),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols.clone_from(&self.alpn);
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}
