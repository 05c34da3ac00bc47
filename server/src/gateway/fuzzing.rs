//! For fuzzing: the gateway's readers without a connection. Not for any other use.

use bytes::Bytes;
use tonic::Status;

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
