//! One HTTP/2 connection and the calls on it.

use std::{future::poll_fn, net::SocketAddr};

use bytes::{Buf, Bytes};
use h2::{
    RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, Version, header};
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::connection::{
    Access, Call, Failure, Frames, Rows, Stream, failure::check, frames::PREFIX_BYTES, stream::join,
};

/// Flow-control window of a stream: more than the largest reply asked for.
const STREAM_WINDOW_BYTES: u32 = 64 << 20;

/// Flow-control window of a connection: replies of all its streams.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;

/// One HTTP/2 connection; clones share it.
#[derive(Clone, Debug)]
pub struct Connection {
    sender: SendRequest<Bytes>,
    /// One per [`Call::ALL`], cloned by reference count.
    uris: Vec<Uri>,
    headers: HeaderMap,
}

impl Connection {
    /// Connects to `address` (host and port).
    ///
    /// # Errors
    /// There is no server, or it does not speak HTTP/2.
    pub async fn open(address: SocketAddr) -> Result<Self, Failure> {
        Self::open_with(address, &Access::PLAIN).await
    }

    /// Like [`Self::open`], with TLS and a token where `access` has them.
    ///
    /// # Errors
    /// As for [`Self::open`], or the TLS handshake fails.
    pub async fn open_with(address: SocketAddr, access: &Access) -> Result<Self, Failure> {
        Self::connect(address, access, STREAM_WINDOW_BYTES).await
    }

    /// Like [`Self::open`], but the server may send only `window_bytes` more on a stream than
    /// the caller has taken from it.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn open_narrow(address: SocketAddr, window_bytes: u32) -> Result<Self, Failure> {
        Self::connect(address, &Access::PLAIN, window_bytes).await
    }

    async fn connect(
        address: SocketAddr,
        access: &Access,
        window_bytes: u32,
    ) -> Result<Self, Failure> {
        let failed = |error: std::io::Error| Failure::Transport(format!("{address}: {error}"));
        let socket = TcpStream::connect(address).await.map_err(failed)?;
        let no_delay = socket.set_nodelay(true);
        no_delay.map_err(|error| Failure::Transport(error.to_string()))?;
        let (scheme, sender) = match &access.tls {
            None => ("http", handshake(socket, window_bytes).await?),
            Some(connector) => {
                let socket = connector.connect(&address.ip().to_string(), socket).await;
                let socket = socket.map_err(|error| failed(error.into()))?;
                ("https", handshake(socket, window_bytes).await?)
            }
        };
        let uris = Call::ALL.map(|call| {
            let uri = format!("{scheme}://{address}{}", call.path()).parse::<Uri>();
            uri.map_err(|error| Failure::Transport(error.to_string()))
        });
        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/grpc"),
        );
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        if let Some(token) = &access.token {
            headers.insert("token", token.clone());
        }
        Ok(Self {
            sender,
            uris: uris.into_iter().collect::<Result<_, _>>()?,
            headers,
        })
    }

    /// Sends one framed message and returns the reply's message.
    ///
    /// # Errors
    /// The connection is lost or the server refuses.
    pub async fn unary(&mut self, call: Call, frame: Bytes) -> Result<Bytes, Failure> {
        let mut reply = Bytes::new();
        let receive = |chunk| reply = join(std::mem::take(&mut reply), chunk);
        self.exchange(call, frame, receive).await?;
        if reply.len() >= PREFIX_BYTES {
            reply.advance(PREFIX_BYTES);
        }
        Ok(reply)
    }

    /// Sends `request` and decodes the reply.
    ///
    /// # Errors
    /// The connection is lost, the server refuses, or the reply is no `R`.
    pub async fn ask<R: Message + Default>(
        &mut self,
        call: Call,
        request: &impl Message,
    ) -> Result<R, Failure> {
        let reply = self.unary(call, Frames::single(request)).await?;
        Ok(R::decode(reply)?)
    }

    /// Sends the only message of a call and leaves the reply unread.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn send(&mut self, call: Call, frame: Bytes) -> Result<Stream, Failure> {
        let (response, mut sender) = self.start(call).await?;
        sender.send_data(frame, true)?;
        Ok(Stream::new(response, sender))
    }

    /// Sends one framed message and counts the rows of the reply: of one
    /// message, or of all until the server ends the call.
    ///
    /// # Errors
    /// The connection is lost or the server refuses.
    pub async fn rows(&mut self, call: Call, frame: Bytes) -> Result<Rows, Failure> {
        let mut rows = Rows::of(call);
        self.exchange(call, frame, |chunk| rows.feed(&chunk))
            .await?;
        Ok(rows)
    }

    async fn exchange(
        &mut self,
        call: Call,
        frame: Bytes,
        mut receive: impl FnMut(Bytes),
    ) -> Result<(), Failure> {
        let (response, mut body) = self.start(call).await?;
        body.send_data(frame, true)?;
        let mut body = accept(response).await?;
        while let Some(chunk) = body.data().await {
            let chunk = chunk?;
            body.flow_control().release_capacity(chunk.len())?;
            receive(chunk);
        }
        match body.trailers().await? {
            Some(trailers) => check(&trailers),
            None => Ok(()),
        }
    }

    /// Opens a stream of messages in both directions.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn stream(&mut self, call: Call) -> Result<Stream, Failure> {
        let (response, sender) = self.start(call).await?;
        Ok(Stream::new(response, sender))
    }

    async fn start(&mut self, call: Call) -> Result<(ResponseFuture, SendStream<Bytes>), Failure> {
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        if let Some(uri) = self.uris.get(call as usize) {
            *request.uri_mut() = uri.clone();
        }
        *request.headers_mut() = self.headers.clone();
        Ok(self.sender.send_request(request, false)?)
    }
}

/// Starts HTTP/2 on `socket`, and the task that drives it.
async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
    window_bytes: u32,
) -> Result<SendRequest<Bytes>, Failure> {
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(window_bytes)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(1 << 20)
        .enable_push(false);
    let (sender, driver) = builder.handshake(socket).await?;
    // Ends with the connection, whose failure every call on it reports.
    tokio::task::spawn_local(async move {
        let _ended = driver.await;
    });
    Ok(sender)
}

/// Waits for the reply's headers and judges them.
pub(super) async fn accept(
    response: impl Future<Output = Result<http::Response<RecvStream>, h2::Error>>,
) -> Result<RecvStream, Failure> {
    let response = response.await?;
    if !response.status().is_success() {
        return Err(Failure::Refused {
            code: response.status().to_string(),
            message: String::new(),
        });
    }
    check(response.headers())?;
    Ok(response.into_body())
}
