//! HTTP requests and WebSockets as streams of lines, for the JSON gateway.
//!
//! A target is `METHOD /path`, or `WS /path` for a WebSocket. The first line of an HTTP response
//! is made here: its status and the headers that traces compare, as a JSON object.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt as _, StreamExt as _};
use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Response,
    header::{HOST, ORIGIN},
};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::BoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Map, Value, json};
use tokio::sync::mpsc::Receiver;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::{
    Message, client::IntoClientRequest as _, protocol::CloseFrame,
};
use tonic::Status;

use super::{
    client::{Metadata, Replies, Stream},
    endpoint::Endpoint,
    message::unescape,
};
use crate::{Error, Result};

/// The response headers that are compared; those of CORS if the request has an origin.
const COMPARED: [&str; 6] = [
    "content-type",
    "grpc-metadata-content-type",
    "www-authenticate",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
];

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Fallible<T> = std::result::Result<T, Failure>;

/// Whether a step's method is an HTTP target rather than a gRPC method.
#[must_use]
pub fn is_target(method: &str) -> bool {
    method.contains(" /")
}

/// Starts a request. Without `body`, what is sent on the stream is the body.
///
/// # Errors
/// The target or a header is malformed.
pub fn open(
    endpoint: &Endpoint,
    target: &str,
    headers: &Metadata,
    body: Option<Bytes>,
) -> Result<Stream> {
    let malformed = |error: Failure| Error::malformed(target, error.to_string());
    let head = head(endpoint, target, headers).map_err(malformed)?;
    let endpoint = endpoint.clone();
    Ok(Stream::spawn(move |requests, replies| async move {
        let ended = if head.method() == "WS" {
            websocket(&endpoint, head, requests, &replies).await
        } else {
            let frames = ReceiverStream::new(requests).map(|data| Ok(Frame::data(data)));
            let body = match body {
                Some(body) => Full::new(body).boxed(),
                None => BoxBody::new(StreamBody::new(frames)),
            };
            exchange(&endpoint, head.map(|()| body), &replies).await
        };
        ended.map_err(|error| Status::unavailable(error.to_string()))
    }))
}

/// Makes one request and returns the head and all lines of the response.
///
/// # Errors
/// The request is malformed, the connection fails, or the response does not end in time.
pub async fn call(
    endpoint: &Endpoint,
    target: &str,
    headers: &Metadata,
    body: impl Into<Bytes>,
) -> Result<(Value, Vec<Value>)> {
    let mut stream = open(endpoint, target, headers, Some(body.into()))?;
    let mut lines = Vec::new();
    while let Some(line) = stream.receive().await? {
        let line = line.map_err(|status| Error::malformed(target, status.message()))?;
        lines.push(parse(&line));
    }
    let mut lines = lines.into_iter();
    Ok((lines.next().unwrap_or_default(), lines.collect()))
}

/// A line as JSON, or as a string if it is not JSON.
#[must_use]
pub fn parse(line: &[u8]) -> Value {
    serde_json::from_slice(line).unwrap_or_else(|_| String::from_utf8_lossy(line).into())
}

fn head(endpoint: &Endpoint, target: &str, metadata: &Metadata) -> Fallible<Request<()>> {
    let (method, path) = target.split_once(' ').ok_or("no path")?;
    let mut headers = HeaderMap::new();
    for (name, value) in metadata {
        let value = HeaderValue::try_from(unescape(value)?)?;
        headers.insert(HeaderName::try_from(name)?, value);
    }
    let uri = if endpoint.is_http2 {
        let host = headers.remove(HOST).unwrap_or(endpoint.address.parse()?);
        format!("https://{}{path}", host.to_str()?)
    } else {
        headers.entry(HOST).or_insert(endpoint.address.parse()?);
        path.to_owned()
    };
    let mut request = Request::builder().method(method).uri(uri).body(())?;
    *request.headers_mut() = headers;
    Ok(request)
}

async fn exchange(
    endpoint: &Endpoint,
    request: Request<BoxBody<Bytes, Infallible>>,
    replies: &Replies,
) -> Fallible<()> {
    let has_origin = request.headers().contains_key(ORIGIN);
    let protocol = if endpoint.is_http2 { "h2" } else { "http/1.1" };
    let io = TokioIo::new(endpoint.connect(protocol).await?);
    // The connection's task ends when the response is read or dropped.
    let response = if endpoint.is_http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
        tokio::spawn(connection);
        sender.send_request(request).await?
    } else {
        let (mut sender, connection) = http1::handshake(io).await?;
        tokio::spawn(connection);
        sender.send_request(request).await?
    };
    forward_lines(response, has_origin, replies).await
}

async fn forward_lines(
    mut response: Response<Incoming>,
    has_origin: bool,
    replies: &Replies,
) -> Fallible<()> {
    let header = |name: &&str| {
        let value = response.headers().get(*name)?.to_str().ok()?;
        Some(((*name).to_owned(), Value::from(value)))
    };
    let is_compared = |name: &&&str| has_origin || !name.starts_with("access-control");
    let headers: Map<_, _> = COMPARED
        .iter()
        .filter(is_compared)
        .filter_map(header)
        .collect();
    let head = json!({"status": response.status().as_u16(), "headers": headers});
    replies.send(Ok(head.to_string().into())).await?;
    let mut line = BytesMut::new();
    while let Some(frame) = response.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if line.ends_with(b"\n") {
                replies.send(Ok(line.split().freeze())).await?;
            }
        }
    }
    if !line.is_empty() {
        replies.send(Ok(line.freeze())).await?;
    }
    Ok(())
}

async fn websocket(
    endpoint: &Endpoint,
    head: Request<()>,
    mut requests: Receiver<Bytes>,
    replies: &Replies,
) -> Fallible<()> {
    let mut request = format!("ws://{}{}", endpoint.address, head.uri()).into_client_request()?;
    request.headers_mut().extend(head.into_parts().0.headers);
    let io = endpoint.connect("http/1.1").await?;
    let (mut socket, _response) = tokio_tungstenite::client_async(request, io).await?;
    loop {
        tokio::select! {
            Some(text) = requests.recv() => socket.send(Message::Text(text.try_into()?)).await?,
            message = socket.next() => match message.transpose()? {
                Some(Message::Text(text)) => replies.send(Ok(text.into())).await?,
                Some(Message::Close(frame)) if frame.as_ref().is_some_and(is_abnormal) => {
                    return Err(format!("closed with {frame:?}").into());
                }
                Some(Message::Close(_)) | None => return Ok(()),
                Some(_) => {}
            },
        }
    }
}

fn is_abnormal(frame: &CloseFrame) -> bool {
    u16::from(frame.code) != 1000
}
