//! Carries one call over a WebSocket: JSON requests in, one text message per reply out.
//!
//! Browsers cannot set headers on a WebSocket, so a token may also come as the subprotocols
//! `Bearer, TOKEN` or as the cookie `token`. Source: grpc-websocket-proxy, which etcd uses.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _, stream};
use http::{
    HeaderMap, HeaderValue,
    header::{AUTHORIZATION, COOKIE, SEC_WEBSOCKET_PROTOCOL, UPGRADE},
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use prost_reflect::MethodDescriptor;
use tokio::{sync::mpsc, time::timeout};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message, Utf8Bytes,
        handshake::server::create_response_with_body,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};
use tonic::Status;

use super::{
    call::{Caller, Input},
    error, response,
};
use crate::{
    base::{connection::ConnectionInfo, task_set::TaskSet},
    ops::{HttpRequest, HttpResponse, full_body},
};

/// Read buffer of one WebSocket; most of them are idle watches.
const READ_BUFFER_BYTES: usize = 4096;
/// How long the client has to answer the server's closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the request asks for an upgrade to a WebSocket.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(UPGRADE);
    upgrade.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Answers the handshake and makes the call in a task of `tasks`.
pub(super) fn accept(
    mut request: HttpRequest,
    method: &'static MethodDescriptor,
    connection: Arc<ConnectionInfo>,
    caller: &Caller,
    tasks: &TaskSet,
) -> HttpResponse {
    let mut response = match create_response_with_body(&request, || full_body("")) {
        Ok(response) => response,
        Err(cause) => return response::failure(&error::invalid_handshake(&cause)),
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let mut headers = request.into_parts().0.headers;
    if subprotocol_token(&headers).is_some() {
        let chosen = HeaderValue::from_static("Bearer");
        response
            .headers_mut()
            .insert(SEC_WEBSOCKET_PROTOCOL, chosen);
    }
    let token = cookie_token(&headers).or_else(|| subprotocol_token(&headers));
    if let Some(Ok(token)) = token.map(HeaderValue::from_str) {
        headers.insert(AUTHORIZATION, token);
    }
    let call = Call {
        caller: caller.clone(),
        method,
        headers,
        connection,
    };
    tasks.spawn("gateway websocket", async move {
        match upgrade.await {
            Ok(io) => call.serve(io).await,
            Err(error) => tracing::debug!(%error, "WebSocket upgrade failed"),
        }
    });
    response
}

fn subprotocol_token(headers: &HeaderMap) -> Option<&str> {
    let offered = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    Some(offered.strip_prefix("Bearer,")?.trim())
}

fn cookie_token(headers: &HeaderMap) -> Option<&str> {
    let mut cookies = headers.get(COOKIE)?.to_str().ok()?.split(';');
    cookies.find_map(|cookie| cookie.trim().strip_prefix("token="))
}

/// A call that waits for its WebSocket.
struct Call {
    caller: Caller,
    method: &'static MethodDescriptor,
    headers: HeaderMap,
    connection: Arc<ConnectionInfo>,
}

impl Call {
    /// Runs until the call ends or the client closes the WebSocket, which cancels the call.
    async fn serve(self, io: Upgraded) {
        let bytes_max = self.caller.json_bytes_max;
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .max_message_size(Some(bytes_max))
            .max_frame_size(Some(bytes_max));
        let socket = WebSocketStream::from_raw_socket(TokioIo::new(io), Role::Server, Some(config));
        let (mut outgoing, mut incoming) = socket.await.split();
        let (requests, mut received) = mpsc::channel(1);
        let input = stream::poll_fn(move |context| received.poll_recv(context));
        let code = tokio::select! {
            code = receive(&mut incoming, &requests) => code,
            _sent = self.reply(Input::WebSocket(input.boxed()), &mut outgoing) => CloseCode::Normal,
        };
        let close = async {
            let reason = Utf8Bytes::default();
            // This fails if the client closed first; the flush then sends the answer to that.
            let _sent = outgoing
                .feed(Message::Close(Some(CloseFrame { code, reason })))
                .await;
            let _flushed = outgoing.flush().await;
            while let Some(Ok(_)) = incoming.next().await {}
        };
        let _closed = timeout(CLOSE_TIMEOUT, close).await;
    }

    async fn reply(
        &self,
        input: Input,
        outgoing: &mut (impl Sink<Message, Error = Error> + Unpin),
    ) -> Result<(), Error> {
        let called = self
            .caller
            .call(self.method, &self.headers, &self.connection, input);
        let mut replies = match called.await {
            Ok(replies) => replies,
            Err(status) => return outgoing.send(text(error::body(&status))?).await,
        };
        while let Some(reply) = replies.next().await {
            let line = match reply {
                Ok(line) => line,
                Err(status) if self.method.is_server_streaming() => error::line(&status),
                Err(status) => error::body(&status),
            };
            outgoing.send(text(line)?).await?;
        }
        Ok(())
    }
}

/// Passes the client's messages to the call until the client closes or breaks the protocol.
async fn receive(
    incoming: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
    requests: &mpsc::Sender<Result<Bytes, Status>>,
) -> CloseCode {
    loop {
        match incoming.next().await {
            Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => {
                // A call that takes one request has stopped listening.
                let _sent = requests.send(Ok(message.into_data())).await;
            }
            Some(Ok(Message::Close(_))) | None => return CloseCode::Normal,
            Some(Ok(_)) => {}
            Some(Err(Error::Capacity(_))) => return CloseCode::Size,
            Some(Err(_)) => return CloseCode::Protocol,
        }
    }
}

/// A line as a text message, without its newline.
fn text(mut line: Bytes) -> Result<Message, Error> {
    line.truncate(line.trim_ascii_end().len());
    Ok(Message::Text(line.try_into()?))
}
