//! Tells a request that gRPC refuses for its size from a call whose reply it refuses.

use prost::Message;
use tonic::{Status, metadata::MetadataValue};

/// Carries the verdict to [`crate::Error`]; it is never sent.
const MARK_KEY: &str = "quoin-oversized";
const REFUSAL: &str = "grpc: received message larger than max";

/// The length of `request`. tonic would reset the stream of a long one, which looks like an outage.
pub(crate) fn check(request: &impl Message, bytes_max: usize) -> Result<usize, Status> {
    let bytes = request.encoded_len();
    if bytes <= bytes_max {
        return Ok(bytes);
    }
    let text = format!("trying to send message larger than max ({bytes} vs. {bytes_max})");
    Err(marked(Status::resource_exhausted(text)))
}

/// A proxy refuses a long reply in the same words as a long request, but names another length.
pub(crate) fn classify(status: Status, request_bytes: usize) -> Status {
    let start = format!("{REFUSAL} ({request_bytes} vs.");
    match status.message().starts_with(&start) {
        true => marked(status),
        false => status,
    }
}

/// A watch changes nothing, so it does not matter which of its messages was too long.
pub(crate) fn classify_watch(status: Status) -> Status {
    match status.message().starts_with(REFUSAL) {
        true => marked(status),
        false => status,
    }
}

pub(crate) fn is_marked(status: &Status) -> bool {
    status.metadata().contains_key(MARK_KEY)
}

fn marked(mut status: Status) -> Status {
    status
        .metadata_mut()
        .insert(MARK_KEY, MetadataValue::from_static(""));
    status
}
