//! An HTTPS proxy before an HTTPS server. It throttles in the middle of uploads and downloads, and
//! cuts downloads.

use std::time::{Duration, Instant};
use std::{io, sync::Arc};

use http_body_util::{BodyExt, BodyStream, Full, Limited, StreamBody, combinators::BoxBody};
use hyper::body::{Body, Bytes, Incoming};
use hyper::{Request, Response, client, server, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quoin_tls::Credentials;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::{Error, Result};

/// A download is cut after this many bytes.
const CUT_BYTES: usize = 8 << 20;

/// Throttling begins at the first part and the first cut, and again after so many of either.
const STEPS_PER_THROTTLING: u64 = 40;
const THROTTLING_TIME: Duration = Duration::from_secs(4);

type Relayed<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(super) struct Proxy {
    pub(super) port: u16,
    pub(super) faults: Arc<Mutex<Faults>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
pub(super) struct Faults {
    pub(super) is_on: bool,
    pub(super) refused_count: u64,
    pub(super) cuts_count: u64,
    /// Multipart uploads that a member gave up.
    pub(super) aborts_count: u64,
    parts_count: u64,
    throttled_at: Option<Instant>,
}

impl Proxy {
    /// `tls` has the settings toward the clients, and toward the server.
    pub(super) async fn start(tls: [Credentials; 2], server_port: u16) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .map_err(Error::io("the proxy"))?;
        let port = listener
            .local_addr()
            .map_err(Error::io("the proxy"))?
            .port();
        let faults = Arc::default();
        let shared = Arc::clone(&faults);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(relay(stream, tls.clone(), server_port, Arc::clone(&shared)));
            }
        });
        Ok(Self { port, faults, task })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Faults {
    fn refuses(&mut self, request: &Request<Incoming>) -> bool {
        if !self.is_on {
            return false;
        }
        self.aborts_count += u64::from(request.method() == "DELETE");
        if self
            .throttled_at
            .is_some_and(|at| at.elapsed() < THROTTLING_TIME)
        {
            self.refused_count += 1;
            return true;
        }
        if request
            .uri()
            .query()
            .is_some_and(|it| it.contains("partNumber"))
        {
            self.step(self.parts_count);
            self.parts_count += 1;
        }
        false
    }

    fn cut(&mut self, body: Incoming) -> Limited<Incoming> {
        if !self.is_on || body.size_hint().lower() <= CUT_BYTES as u64 {
            return Limited::new(body, usize::MAX);
        }
        self.step(self.cuts_count);
        self.cuts_count += 1;
        Limited::new(body, CUT_BYTES)
    }

    fn step(&mut self, count: u64) {
        if count.is_multiple_of(STEPS_PER_THROTTLING) {
            self.throttled_at = Some(Instant::now());
        }
    }
}

async fn relay(
    near: TcpStream,
    [identity, trust]: [Credentials; 2],
    port: u16,
    faults: Arc<Mutex<Faults>>,
) -> Relayed<()> {
    let far = TcpStream::connect(("127.0.0.1", port)).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let near = identity.acceptor(&[])?.accept(near, None).await?;
    let far = trust.connector(&[]).connect("127.0.0.1", far).await?;
    let (sender, connection) = client::conn::http1::handshake(TokioIo::new(far)).await?;
    tokio::spawn(connection);
    let sender = tokio::sync::Mutex::new(sender);
    let service = service_fn(|request| answer(request, &sender, &faults));
    let builder = server::conn::http1::Builder::new();
    Ok(builder
        .serve_connection(TokioIo::new(near), service)
        .await?)
}

async fn answer(
    request: Request<Incoming>,
    sender: &tokio::sync::Mutex<client::conn::http1::SendRequest<Incoming>>,
    faults: &Mutex<Faults>,
) -> hyper::Result<Response<BoxBody<Bytes, io::Error>>> {
    if faults.lock().refuses(&request) {
        request.into_body().collect().await?;
        let body = Full::from("<Error><Code>SlowDown</Code></Error>");
        let mut response = Response::new(body.map_err(io::Error::other).boxed());
        *response.status_mut() = hyper::StatusCode::SERVICE_UNAVAILABLE;
        return Ok(response);
    }
    let mut sender = sender.lock().await;
    sender.ready().await?;
    let response = sender.send_request(request).await?;
    Ok(response.map(|body| {
        // A stream has no size, so the server's Content-Length stands.
        let frames = BodyStream::new(faults.lock().cut(body).map_err(io::Error::other));
        StreamBody::new(frames).boxed()
    }))
}
