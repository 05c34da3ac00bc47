//! The sockets to the cluster that `--follow` names.

use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::task::{Context, Poll};
use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use quoin_base::config::{FollowConfig, Url};
use quoin_follow::{
    CLIENT_VERSION, Call, Congestion, Dial, MESSAGE_BYTES_MAX, Opaque, Replies, Wire, WireError,
};
use quoin_tls::{Connector, Credentials, Identity, LoadError, Settings, TlsStream};
use tokio_util::{either::Either, io::InspectReader};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{body::Body, metadata::AsciiMetadataValue};
use tonic_prost::ProstCodec;
use tower_service::Service;

use super::{grpc::GrpcConnector, pages::Pages, settings::StreamsMax, stream::Socket};

/// etcd closes a connection that pings more often than every 5 s.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// A stream that is not read must leave the connection's window open for the others.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 * STREAM_WINDOW_BYTES;

#[derive(Debug)]
pub(crate) struct SourceDialer {
    urls: Vec<Url>,
    grpc: Connector,
    http: Connector,
    /// One for each of `urls`.
    pages: Vec<Pages>,
}

#[derive(Debug)]
struct Connection(Channel, StreamsMax);

/// Reports the bytes of one call's replies.
struct Counted(Channel, Option<Congestion>);

/// Fails tonic's attempts to reconnect.
struct ConnectOnce(Option<GrpcConnector>, Option<SocketAddr>, StreamsMax);

type Inspect = Box<dyn FnMut(&[u8]) + Send>;

impl SourceDialer {
    pub(crate) fn credentials(config: &FollowConfig) -> Result<Credentials, LoadError> {
        Credentials::load(Settings {
            identity: config
                .identity
                .clone()
                .map(|(certificate, key)| Identity::new(certificate, key)),
            trusted_ca: config.trusted_ca.clone().map(Into::into),
            ..Settings::default()
        })
    }

    pub(crate) fn new(config: &FollowConfig, credentials: &Credentials) -> Self {
        Self {
            urls: config.endpoints.clone(),
            grpc: credentials.connector(&["h2"]),
            http: credentials.connector(&["http/1.1"]),
            pages: Vec::from_iter(config.endpoints.iter().map(|_| Pages::default())),
        }
    }

    /// The connector for an endpoint, and its authority.
    fn connector(&self, endpoint: usize, tls: &Connector) -> (GrpcConnector, &str) {
        let url = &self.urls[endpoint];
        (
            GrpcConnector {
                url: url.clone(),
                tls: tls.clone(),
            },
            url.socket_path().map_or(url.address(), |_| "localhost"),
        )
    }

    fn get(&self, endpoint: usize, path: &'static str) -> BoxFuture<'_, io::Result<Bytes>> {
        let (connector, host) = self.connector(endpoint, &self.http);
        let body = self.pages[endpoint].get(connector, host, path);
        body.map(|body| body.map_err(io::Error::other)).boxed()
    }
}

impl Dial for SourceDialer {
    fn connect(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Box<dyn Wire>>> {
        self.connect_at(endpoint, None)
    }

    fn addresses(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Vec<SocketAddr>>> {
        let url = &self.urls[endpoint];
        Box::pin(async move {
            Ok(match url.socket_path() {
                Some(_) => Vec::new(),
                None => tokio::net::lookup_host(url.address())
                    .await?
                    .filter(exists)
                    .collect(),
            })
        })
    }

    fn connect_at(
        &self,
        endpoint: usize,
        address: Option<SocketAddr>,
    ) -> BoxFuture<'_, io::Result<Box<dyn Wire>>> {
        Box::pin(async move {
            let (connector, authority) = self.connector(endpoint, &self.grpc);
            let endpoint = Endpoint::from_shared(format!("http://{authority}"))
                .map_err(io::Error::other)?
                .http2_keep_alive_interval(KEEPALIVE)
                .keep_alive_timeout(KEEPALIVE)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
            let streams_max = StreamsMax::default();
            let channel = endpoint
                .connect_with_connector(ConnectOnce(Some(connector), address, streams_max.clone()))
                .await;
            // tonic's own texts say only that the transport failed.
            let cause = |error| {
                let kind = causes(&error).find_map(|it| it.downcast_ref().map(io::Error::kind));
                io::Error::new(
                    kind.unwrap_or(io::ErrorKind::Other),
                    causes(&error)
                        .last()
                        .map(ToString::to_string)
                        .unwrap_or_default(),
                )
            };
            Ok(Box::new(Connection(channel.map_err(cause)?, streams_max)) as _)
        })
    }

    fn metrics(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        self.get(endpoint, "/metrics")
    }

    fn v2_keys(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        self.get(endpoint, "/v2/keys")
    }
}

impl Wire for Connection {
    fn calls_max(&self) -> usize {
        self.1.get().map_or(usize::MAX, |it| it as usize)
    }

    fn call(&self, call: Call) -> BoxFuture<'_, Result<Replies, WireError>> {
        // hyper polls a request's body only after h2 has queued its headers.
        let message = stream::once(call.message).filter_map(|it| ready(it.map(Opaque)));
        let mut request = tonic::Request::new(message);
        if let Some(deadline) = call.deadline {
            request.set_timeout(deadline);
        }
        let metadata = request.metadata_mut();
        metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
        metadata.insert(
            "client-api-version",
            AsciiMetadataValue::from_static(CLIENT_VERSION),
        );
        if let Some(token) = call.token.and_then(|token| token.parse().ok()) {
            metadata.insert("token", token);
        }
        if let Some(id) = call.promotion {
            metadata.insert(quoin_follow::PROMOTION_KEY, id.into());
        }
        let counted = Counted(self.0.clone(), call.congestion);
        let mut grpc =
            tonic::client::Grpc::new(counted).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Box::pin(async move {
            grpc.ready().await.map_err(|_| WireError::Closed)?;
            let path = http::uri::PathAndQuery::from_static(call.path);
            match grpc.streaming(request, path, ProstCodec::default()).await {
                Ok(replies) => Ok(replies.into_inner().map_ok(|Opaque(reply)| reply).boxed()),
                Err(status) if causes(&status).any(|cause| cause.is::<tonic::ConnectError>()) => {
                    Err(WireError::Closed)
                }
                Err(status) => Err(WireError::Status(status)),
            }
        })
    }
}

impl Service<http::Request<Body>> for Counted {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.0.call(request);
        let Some(congestion) = self.1.clone() else {
            return response.boxed();
        };
        let count = move |frame: http_body::Frame<Bytes>| {
            congestion.note_received(frame.data_ref().map_or(0, Bytes::len));
            frame
        };
        let counted = |body: Body| Body::new(body.map_frame(count));
        Box::pin(async { Ok(response.await?.map(counted)) })
    }
}

impl Service<Uri> for ConnectOnce {
    type Response = TokioIo<InspectReader<Either<Socket, TlsStream<Socket>>, Inspect>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        match self.0.take() {
            Some(connector) => {
                let inspect: Inspect = Box::new(self.2.reader());
                let inspected = |io: TokioIo<_>| InspectReader::new(io.into_inner(), inspect);
                let dialed = connector.dial(self.1, limit_delivery);
                dialed.map_ok(inspected).map_ok(TokioIo::new).boxed()
            }
            None => ready(Err(io::ErrorKind::NotConnected.into())).boxed(),
        }
    }
}

/// `localhost` has the address `::1` also on a host without IPv6, where nothing can run on it.
fn exists(address: &SocketAddr) -> bool {
    address.ip() != Ipv6Addr::LOCALHOST || UdpSocket::bind((address.ip(), 0)).is_ok()
}

/// See [`quoin_follow::DELIVERY_TIMEOUT`]. Other systems can only drop the bytes at a close.
fn limit_delivery(socket: &Socket) -> io::Result<()> {
    let Socket::Left(tcp) = socket else {
        return Ok(());
    };
    let tcp = socket2::SockRef::from(tcp);
    #[cfg(target_os = "linux")]
    return tcp.set_tcp_user_timeout(Some(quoin_follow::DELIVERY_TIMEOUT));
    #[cfg(not(target_os = "linux"))]
    tcp.set_linger(Some(Duration::ZERO))
}

fn causes<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn bytes_that_the_source_does_not_take_are_dropped_with_their_connection() {
        let source = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let tcp = tokio::net::TcpStream::connect(source.local_addr().unwrap());
        let mut socket = Socket::Left(tcp.await.unwrap());
        limit_delivery(&socket).unwrap();
        let bytes = vec![0; 64 << 20];
        let sent = tokio::time::timeout(Duration::from_secs(60), socket.write_all(&bytes));
        assert_eq!(
            sent.await.unwrap().unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
    }
}
