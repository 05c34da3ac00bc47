//! One call on any transport, with control over how much of its request is sent.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use quoin_tests::{
    conformance::{
        client::{Metadata, Stream, method},
        endpoint::Endpoint,
        web,
    },
    wait::DEADLINE,
};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};
use tonic::Status;

use crate::caller::DESCRIPTORS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Grpc,
    Gzip,
    Http1,
    Http2,
    Console,
    WebSocket,
}

/// A method's short name, and its route in the gateway.
pub(super) type Method = (&'static str, &'static str);

/// An open call on a connection of its own.
pub(super) struct Call {
    transport: Transport,
    method: MethodDescriptor,
    link: Link,
}

enum Link {
    Grpc(h2::SendStream<Bytes>, h2::client::ResponseFuture),
    Http(Stream),
    WebSocket(BufReader<TcpStream>),
}

impl Transport {
    pub(super) const ALL: [Self; 6] = [
        Self::Grpc,
        Self::Gzip,
        Self::Http1,
        Self::Http2,
        Self::Console,
        Self::WebSocket,
    ];

    pub(super) fn is_json(self) -> bool {
        !matches!(self, Self::Grpc | Self::Gzip)
    }

    /// Sends the head of a request, with one more header.
    pub(super) async fn open(self, url: &str, (name, route): Method, header: (&str, &str)) -> Call {
        let (method, mut endpoint) = (method(&DESCRIPTORS, name).unwrap(), Endpoint::plain(url));
        let link = match self {
            Self::Grpc | Self::Gzip => {
                let socket = TcpStream::connect(&endpoint.address).await.unwrap();
                let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
                tokio::spawn(connection);
                let service = method.parent_service().full_name();
                let encoding = if self == Self::Gzip {
                    "gzip"
                } else {
                    "identity"
                };
                let request = http::Request::post(format!("{url}/{service}/{}", method.name()))
                    .header("content-type", "application/grpc")
                    .header("grpc-encoding", encoding)
                    .header(header.0, header.1);
                let (reply, body) = client
                    .send_request(request.body(()).unwrap(), false)
                    .unwrap();
                Link::Grpc(body, reply)
            }
            Self::Http1 | Self::Http2 | Self::Console => {
                endpoint.is_http2 = self == Self::Http2;
                let prefix = if self == Self::Console {
                    "console/api"
                } else {
                    "v3"
                };
                let headers = [header, ("x-quoin-console", "1")];
                let headers = Metadata::from(headers.map(|(name, it)| (name.into(), it.into())));
                let target = format!("POST /{prefix}/{route}");
                Link::Http(web::open(&endpoint, &target, &headers, None).unwrap())
            }
            Self::WebSocket => {
                let mut socket = TcpStream::connect(&endpoint.address).await.unwrap();
                let head = format!(
                    "GET /v3/{route} HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
                     Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{}: {}\r\n\r\n",
                    header.0, header.1
                );
                socket.write_all(head.as_bytes()).await.unwrap();
                Link::WebSocket(BufReader::new(socket))
            }
        };
        Call {
            transport: self,
            method,
            link,
        }
    }
}

impl Call {
    /// Sends a whole request, which is in the gateway's JSON.
    pub(super) async fn send(&mut self, request: &Value) {
        self.send_start(request, usize::MAX).await;
    }

    /// Sends the first `bytes` of a request. A refusal may end the call first, and the reply
    /// shows it.
    pub(super) async fn send_start(&mut self, request: &Value, bytes: usize) {
        let mut encoded = self.encode(request);
        let is_end = bytes >= encoded.len() && !self.method.is_client_streaming();
        encoded.truncate(bytes);
        match &mut self.link {
            Link::Grpc(body, _) => drop(body.send_data(encoded.into(), is_end)),
            Link::Http(stream) => {
                let _ = stream.send(encoded.into()).await;
                if is_end {
                    stream.half_close();
                }
            }
            Link::WebSocket(socket) => drop(socket.write_all(&encoded).await),
        }
    }

    /// The start of the first reply, or else the error, as text.
    pub(super) async fn reply(&mut self) -> Result<String, String> {
        let reply = async {
            match &mut self.link {
                Link::Grpc(_, reply) => grpc_reply(reply).await,
                Link::Http(stream) => http_reply(stream).await,
                Link::WebSocket(socket) => websocket_reply(socket).await,
            }
        };
        let reply = timeout(DEADLINE, reply).await;
        reply.unwrap_or_else(|_| Err("no reply".to_owned()))
    }

    fn encode(&self, request: &Value) -> Vec<u8> {
        if self.transport.is_json() {
            let text = request.to_string().into_bytes();
            if self.transport != Transport::WebSocket {
                return text;
            }
            // One final text frame, with a mask of zeros.
            let length = (text.len() as u64).to_be_bytes();
            return [&[0x81, 0xff][..], &length, &[0; 4], &text].concat();
        }
        let message = DynamicMessage::deserialize(self.method.input(), request).unwrap();
        let (mut message, is_gzip) = (message.encode_to_vec(), self.transport == Transport::Gzip);
        if is_gzip {
            // Stored, so that a part of a large request is large too.
            let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
            encoder.write_all(&message).unwrap();
            message = encoder.finish().unwrap();
        }
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        [&[u8::from(is_gzip)][..], &length, &message].concat()
    }
}

async fn grpc_reply(reply: &mut h2::client::ResponseFuture) -> Result<String, String> {
    let (head, mut body) = reply.await.map_err(|error| error.to_string())?.into_parts();
    if let Some(Ok(data)) = body.data().await
        && !data.is_empty()
    {
        return Ok(data.escape_ascii().to_string());
    }
    let trailers = body.trailers().await.ok().flatten();
    let status = Status::from_header_map(&trailers.unwrap_or(head.headers));
    Err(status.map_or(head.status.to_string(), |it| it.message().to_owned()))
}

async fn http_reply(stream: &mut Stream) -> Result<String, String> {
    let mut next = async || match stream.receive().await {
        Ok(Some(Ok(line))) => Ok(String::from_utf8_lossy(&line).into_owned()),
        other => Err(format!("{other:?}")),
    };
    let head = next().await?;
    json_reply(next().await.map_err(|_| head)?)
}

async fn websocket_reply(socket: &mut BufReader<TcpStream>) -> Result<String, String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap_or(0) > 0 {}
    if !head.starts_with("HTTP/1.1 101") {
        return Err(head);
    }
    let opcode = socket.read_u8().await.unwrap() & 0x0f;
    let length = match socket.read_u8().await.unwrap() {
        126 => socket.read_u16().await.unwrap().into(),
        127 => socket.read_u64().await.unwrap(),
        length => length.into(),
    };
    if opcode == 8 {
        return Err(format!("closed with {}", socket.read_u16().await.unwrap()));
    }
    let mut text = String::new();
    socket.take(length).read_to_string(&mut text).await.unwrap();
    json_reply(text)
}

fn json_reply(text: String) -> Result<String, String> {
    match text.contains("\"header\"") {
        true => Ok(text),
        false => Err(text),
    }
}
