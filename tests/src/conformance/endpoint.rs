//! The address that steps are sent to, with or without TLS.

use std::io;

use hyper_util::rt::TokioIo;
use quoin_tls::Credentials;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tonic::transport::Channel;

use crate::{Error, Result};

/// A connection with or without TLS.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// A client port and the way to speak to it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Host and port.
    pub address: String,
    /// The client's certificates, if the port has TLS.
    pub tls: Option<Credentials>,
    /// Requests that are not gRPC use HTTP/2 instead of HTTP/1.1.
    pub is_http2: bool,
}

impl Endpoint {
    /// The port of an `http://` URL.
    #[must_use]
    pub fn plain(url: &str) -> Self {
        Self {
            address: url.trim_start_matches("http://").to_owned(),
            tls: None,
            is_http2: false,
        }
    }

    /// A new connection; with TLS it offers `protocol` by ALPN.
    ///
    /// # Errors
    /// The connection or its handshake fails.
    pub async fn connect(&self, protocol: &str) -> io::Result<Box<dyn Connection>> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let Some(credentials) = &self.tls else {
            return Ok(Box::new(stream));
        };
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        let connector = credentials.connector(&[protocol]);
        Ok(Box::new(connector.connect(host, stream).await?))
    }

    /// A gRPC channel that connects at its first call.
    ///
    /// # Errors
    /// The address is malformed.
    pub fn channel(&self) -> Result<Channel> {
        let target = Channel::from_shared(format!("http://{}", self.address));
        let target = target.map_err(|error| Error::malformed(&self.address, error.to_string()))?;
        let endpoint = self.clone();
        let connector = tower::service_fn(move |_uri| {
            let endpoint = endpoint.clone();
            async move { endpoint.connect("h2").await.map(TokioIo::new) }
        });
        Ok(target.connect_with_connector_lazy(connector))
    }
}
