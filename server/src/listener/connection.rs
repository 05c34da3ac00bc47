//! One accepted connection: which protocol, then that protocol to its end.
//!
//! Streams of an HTTP/2 connection run in its task and end with it, so that the
//! connection's task is the only one to own.

use std::convert::Infallible;
use std::error::Error as StdError;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body::Body;
use http_body_util::{BodyExt as _, Either, combinators::UnsyncBoxBody};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quoin_base::{
    connection::{ConnectionInfo, Priority, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES},
    task_set::TaskSet,
};

use super::{
    bind::Traffic,
    cork::cork,
    frame_head::FRAME_BYTES_MAX,
    intake::{Intake, Pace},
    linger::{Linger, RequestBody},
    opening::{Opened, Stream},
    rewind::Protocol,
    schedule::BulkGate,
    serving::Options,
    streams::{StreamQueue, WithStreams},
};
use crate::ops::{HttpHandler, HttpRequest, is_gateway_path};

/// What every connection of one listener shares.
#[derive(Clone)]
pub(super) struct Handlers<G> {
    pub(super) grpc: G,
    pub(super) http: Arc<dyn HttpHandler>,
    pub(super) traffic: Traffic,
    pub(super) options: Options,
    pub(super) gate: BulkGate,
}

/// A gRPC service: HTTP/2 requests in, never an error out.
pub trait GrpcService: Clone + Send + 'static {
    /// The response body.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn StdError + Send + Sync>>> + Send + 'static;

    /// Answers one request.
    fn answer(
        self,
        request: http::Request<RequestBody>,
        connection: Arc<ConnectionInfo>,
    ) -> impl Future<Output = http::Response<Self::Body>> + Send + 'static;
}

impl<S, F, B> GrpcService for S
where
    S: Fn(http::Request<RequestBody>, Arc<ConnectionInfo>) -> F + Clone + Send + 'static,
    F: Future<Output = http::Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    type Body = B;

    fn answer(
        self,
        request: http::Request<RequestBody>,
        connection: Arc<ConnectionInfo>,
    ) -> impl Future<Output = http::Response<B>> + Send + 'static {
        self(request, connection)
    }
}

/// Serves one connection until it ends or `tasks` stops and it has drained.
pub(super) async fn serve<G: GrpcService>(
    opened: Opened,
    priority: Arc<Priority>,
    handlers: Handlers<G>,
    tasks: TaskSet,
) {
    let Opened {
        protocol,
        stream,
        info,
    } = opened;
    let result = match (protocol, handlers.traffic) {
        (Protocol::Http1, Traffic::Http | Traffic::GrpcAndHttp) => {
            serve_http1(stream, handlers.http, info, &tasks).await
        }
        (Protocol::Http2, traffic) if traffic != Traffic::Http || info.is_tls => {
            serve_http2(stream, priority, handlers, info, &tasks).await
        }
        _ => {
            tracing::debug!(
                ?protocol,
                "connection refused: not this listener's protocol"
            );
            return;
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "client connection ended");
    }
}

/// Whether an HTTP/2 request goes to the gRPC service. curl and browsers speak HTTP/2 as well.
fn is_grpc(request: &HttpRequest, traffic: Traffic, is_tls: bool) -> bool {
    if traffic != Traffic::GrpcAndHttp {
        return traffic == Traffic::Grpc;
    }
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
        // In plain text, a call with a wrong content type gets gRPC's refusal, as from etcd.
        || (!is_tls
            && request.method() == http::Method::POST
            && !is_gateway_path(request.uri().path())
            && !request.uri().path().starts_with("/console/"))
}

async fn answer_http(
    http: Arc<dyn HttpHandler>,
    mut request: HttpRequest,
    info: Arc<ConnectionInfo>,
) -> http::Response<UnsyncBoxBody<Bytes, std::io::Error>> {
    request.extensions_mut().insert(info);
    // With a boxed error type, the compiler cannot prove that the connection's future is `Send`.
    let response = http.handle(request).await;
    response.map(|body| body.map_err(std::io::Error::other).boxed_unsync())
}

async fn serve_http2<G: GrpcService>(
    io: Stream,
    priority: Arc<Priority>,
    handlers: Handlers<G>,
    info: Arc<ConnectionInfo>,
    tasks: &TaskSet,
) -> Result<(), hyper::Error> {
    let Handlers {
        grpc,
        http,
        traffic,
        options,
        gate,
    } = handlers;
    let streams = StreamQueue::default();
    // h2 remembers twice this many reset streams, or 8,192 if there is no limit.
    let streams_max = Some(options.concurrent_streams_max).filter(|max| *max != u32::MAX);
    let mut builder = http2::Builder::new(streams.clone());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES as u32)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(streams_max)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        // These two close the connections of honest clients too; `Intake` bounds floods.
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None)
        // gRPC knows no use for it.
        .auto_date_header(false);
    if !options.keepalive_interval.is_zero() && !options.keepalive_timeout.is_zero() {
        builder
            .keep_alive_interval(options.keepalive_interval)
            .keep_alive_timeout(options.keepalive_timeout);
    }
    let linger = Linger::new(streams.clone(), tasks.clone());
    let service = service_fn(move |request| {
        let (grpc, info, linger) = (grpc.clone(), Arc::clone(&info), Arc::clone(&linger));
        let http = (!is_grpc(&request, traffic, info.is_tls)).then(|| Arc::clone(&http));
        // Boxed here, or hyper moves the call's whole state several times.
        box_in_place(move || async move {
            Ok::<_, Infallible>(match http {
                None => {
                    let request = request.map(|body| linger.wrap(body));
                    grpc.answer(request, info).await.map(Either::Left)
                }
                Some(http) => answer_http(http, request, info).await.map(Either::Right),
            })
        })
    });
    let (corked, cork) = cork(io);
    let pace = Pace::default();
    let io = TokioIo::new(Intake::new(corked, pace.clone()));
    let connection = pin!(builder.serve_connection(io, service));
    let mut connection = WithStreams::new(connection, cork, streams, pace, gate.entrance(priority));
    tokio::select! {
        biased;
        result = &mut connection => return result,
        () = tasks.stopping() => connection.connection().as_mut().graceful_shutdown(),
    }
    connection.await
}

/// `Box::pin` builds a future on the stack and copies all its kilobytes, although only its captures
/// are set yet. A function that is not inlined writes its result straight into the allocation.
fn box_in_place<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    #[inline(never)]
    fn call<F>(make: impl FnOnce() -> F) -> F {
        make()
    }
    Box::into_pin(Box::write(Box::new_uninit(), call(make)))
}

async fn serve_http1(
    io: Stream,
    http: Arc<dyn HttpHandler>,
    info: Arc<ConnectionInfo>,
    tasks: &TaskSet,
) -> Result<(), hyper::Error> {
    let service = service_fn(move |request| {
        let (http, info) = (Arc::clone(&http), Arc::clone(&info));
        async move { Ok::<_, Infallible>(answer_http(http, request, info).await) }
    });
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .max_header_size(HEADER_LIST_BYTES_MAX as usize)
        .header_read_timeout(HEADER_WAIT);
    let mut connection = pin!(
        builder
            .serve_connection(TokioIo::new(io), service)
            .with_upgrades()
    );
    tokio::select! {
        biased;
        result = connection.as_mut() => return result,
        () = tasks.stopping() => connection.as_mut().graceful_shutdown(),
    }
    connection.await
}

/// Time for the head of an HTTP/1.1 request, and of idling between two.
const HEADER_WAIT: Duration = Duration::from_secs(120);
/// Bytes all streams of a connection may send before the server reads: so many that
/// each is held back by its own window, as with grpc-go, and one that is not read holds
/// up no other. h2 also closes a connection once small messages wait that it counts as
/// half of this, at 256 bytes each. A client that renews many leases has thousands
/// waiting while there is no leader; even a stream's window full of them is within that.
const CONNECTION_WINDOW_BYTES: u32 = 128 << 20;
/// Bytes of one request's headers: tokens are long, more is an attack.
const HEADER_LIST_BYTES_MAX: u32 = 64 * 1024;
