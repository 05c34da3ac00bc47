//! The connector with which tonic reaches a client URL over a member's own sockets and TLS.

use std::io;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use quoin_base::config::Url;
use quoin_raft::transport::TcpDialer;
use quoin_tls::{Connector, TlsStream};
use tokio_util::either::Either;
use tonic::transport::Uri;

use super::stream::{Socket, connect, server_name};

/// Dials `url`, whatever URI tonic passes.
pub(crate) struct GrpcConnector {
    pub(crate) url: Url,
    /// Used if the URL's scheme asks for TLS.
    pub(crate) tls: Connector,
}

impl tower_service::Service<Uri> for GrpcConnector {
    type Response = TokioIo<Either<Socket, TlsStream<Socket>>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        self.dial(None, |_| Ok(()))
    }
}

impl GrpcConnector {
    /// Connects to `address`, or to any of the URL's. `configure` sets the socket's options.
    pub(super) fn dial(
        &self,
        address: Option<std::net::SocketAddr>,
        configure: fn(&Socket) -> io::Result<()>,
    ) -> <Self as tower_service::Service<Uri>>::Future {
        let (url, tls) = (self.url.clone(), self.tls.clone());
        Box::pin(async move {
            let dialer = TcpDialer::default();
            let socket = match address {
                Some(address) => Either::Left(dialer.connect(&address.to_string()).await?),
                None => connect(&dialer, &url).await?,
            };
            configure(&socket)?;
            Ok(TokioIo::new(match url.is_tls() {
                true => Either::Right(tls.connect(server_name(&url), socket).await?),
                false => Either::Left(socket),
            }))
        })
    }
}
