//! Carries one call over a WebSocket: JSON requests in, one text message per reply out.
//!
//! Browsers cannot set headers on a WebSocket, so a token may also come as the subprotocols
//! `Bearer, TOKEN` or as the cookie `token`. Source: grpc-websocket-proxy, which etcd uses.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderMap, HeaderValue,
    header::{AUTHORIZATION, COOKIE, SEC_WEBSOCKET_PROTOCOL, UPGRADE},
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use prost_reflect::MethodDescriptor;
use quoin_base::{connection::ConnectionInfo, task_set::TaskSet};
use tokio::{
    io::{ReadHalf, WriteHalf},
    sync::{Mutex, mpsc},
    task::coop::consume_budget,
    time::timeout,
};
use tokio_tungstenite::tungstenite::{
    handshake::server::create_response_with_body,
    protocol::frame::coding::{CloseCode, Control, Data, OpCode},
};
use tonic::Status;

use super::{
    call::{Caller, Input},
    error,
    frames::{Reader, Received, Writer},
    response,
};
use crate::ops::{HttpRequest, HttpResponse, full_body};

/// Replies and pongs take turns at the socket.
type Outgoing = Mutex<Writer<WriteHalf<TokioIo<Upgraded>>>>;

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
    let budgets = caller.router.meter(&call.connection).budgets;
    let evicted = budgets.connections.eviction(call.connection.id);
    tasks.spawn("gateway websocket", async move {
        let served = async {
            match upgrade.await {
                Ok(io) => call.serve(io).await,
                Err(error) => tracing::debug!(%error, "WebSocket upgrade failed"),
            }
        };
        evicted
            .unwrap_or_default()
            .run_until_cancelled(served)
            .await;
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
        let (source, sink) = tokio::io::split(TokioIo::new(io));
        let mut incoming = Reader::new(source, self.caller.json_bytes_max);
        let outgoing = Mutex::new(Writer::new(sink));
        let (requests, mut received) = mpsc::channel(1);
        let input = stream::poll_fn(move |context| received.poll_recv(context));
        let code = tokio::select! {
            code = receive(&mut incoming, &requests, &outgoing) => code,
            _sent = self.reply(Input::WebSocket(input.boxed()), &outgoing) => CloseCode::Normal,
        };
        // Closing a socket with unread input would reset it, and lose the last reply.
        let close = async { tokio::join!(outgoing.into_inner().close(code), incoming.drain()) };
        let _closed = timeout(CLOSE_TIMEOUT, close).await;
    }

    async fn reply(&self, input: Input, outgoing: &Outgoing) -> io::Result<()> {
        let called = self
            .caller
            .call(self.method, &self.headers, &self.connection, input);
        let mut replies = match called.await {
            Ok(replies) => replies,
            Err(status) => return send(outgoing, error::body(&status)).await,
        };
        while let Some(reply) = replies.next().await {
            let line = match reply {
                Ok(line) => line,
                Err(status) if self.method.is_server_streaming() => error::line(&status),
                Err(status) => error::body(&status),
            };
            send(outgoing, line).await?;
        }
        Ok(())
    }
}

/// Passes the client's messages to the call until the client closes or breaks the protocol.
async fn receive(
    incoming: &mut Reader<ReadHalf<TokioIo<Upgraded>>>,
    requests: &mpsc::Sender<Result<Bytes, Status>>,
    outgoing: &Outgoing,
) -> CloseCode {
    loop {
        consume_budget().await;
        match incoming.next().await {
            Ok(Received::Piece(piece)) => {
                // A call that takes one request has stopped listening.
                let _sent = requests.send(Ok(piece)).await;
            }
            Ok(Received::Ping(payload)) => {
                let pong = OpCode::Control(Control::Pong);
                if outgoing.lock().await.send(pong, payload).await.is_err() {
                    return CloseCode::Normal;
                }
            }
            Ok(Received::Pong) => {}
            Err(code) => return code,
        }
    }
}

/// Sends a line as a text message, without its newline.
async fn send(outgoing: &Outgoing, mut line: Bytes) -> io::Result<()> {
    line.truncate(line.trim_ascii_end().len());
    let text = OpCode::Data(Data::Text);
    outgoing.lock().await.send(text, line).await
}
