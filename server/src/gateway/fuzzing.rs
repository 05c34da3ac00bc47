//! For fuzzing: the gateway's readers without a connection. Not for any other use.

use bytes::Bytes;
use futures_util::FutureExt as _;
use tonic::Status;

use super::frames::{Reader, Received};
use super::{error, json, routes, splitter::Splitter};

/// Deepest nesting that a request may have.
pub const DEPTH_MAX: usize = super::splitter::DEPTH_MAX;

/// The objects of a body that arrives in `chunks`, and how the body ends.
pub fn split<'a>(
    chunks: impl IntoIterator<Item = &'a [u8]>,
    bytes_max: usize,
) -> (Vec<Bytes>, Result<(), Status>) {
    let (mut splitter, mut objects) = (Splitter::new(bytes_max), Vec::new());
    let fed = chunks.into_iter().try_for_each(|chunk| {
        let mut chunk = Bytes::copy_from_slice(chunk);
        while let Some(object) = splitter.next(&mut chunk)? {
            objects.push(object);
        }
        Ok(())
    });
    (objects, fed.and_then(|()| splitter.finish()))
}

/// The request of the route `path` as protobuf.
///
/// # Errors
/// The gateway's refusal.
pub fn to_protobuf(path: &str, object: &[u8]) -> Result<Vec<u8>, Status> {
    let method = routes::find(path).ok_or_else(error::not_found)?;
    json::to_protobuf(method.input(), object)
}

/// A request of the route `path` as JSON, written field by field above `whole_bytes_max`.
#[must_use]
pub fn to_json(path: &str, encoded: &[u8], whole_bytes_max: usize) -> Option<Vec<u8>> {
    let (kind, mut out) = (routes::find(path)?.input(), Vec::new());
    json::write(
        &kind,
        Bytes::copy_from_slice(encoded),
        whole_bytes_max,
        &mut out,
    )
    .ok()?;
    Some(out)
}

/// The data and the pings in a WebSocket client's bytes that arrive `piece_bytes` at a time, and
/// the code with which the server closes.
#[must_use]
pub fn websocket(sent: &[u8], piece_bytes: usize, bytes_max: usize) -> (Vec<u8>, Vec<Bytes>, u16) {
    let mut reader = Reader::in_pieces(sent, piece_bytes, bytes_max);
    let (mut data, mut pings) = (Vec::new(), Vec::new());
    loop {
        match reader.next().now_or_never() {
            Some(Ok(Received::Piece(piece))) => data.extend_from_slice(&piece),
            Some(Ok(Received::Ping(payload))) => pings.push(payload),
            Some(Ok(Received::Pong)) => {}
            // A slice never waits.
            end => return (data, pings, end.and_then(Result::err).map_or(0, u16::from)),
        }
    }
}
