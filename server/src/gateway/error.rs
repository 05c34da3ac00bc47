//! The errors that the gateway raises itself, and the JSON form of any error.

use bytes::Bytes;
use quoin_proto::reason::Reason;
use serde_json::{Value, json};
use tonic::Status;

/// Characters of a parser's message that are passed on; it may quote the request.
const DETAIL_CHARACTERS_MAX: usize = 200;

/// No route has this path.
pub(super) fn not_found() -> Status {
    Status::not_found("Not Found")
}

/// The route exists, but only for POST.
pub(super) fn method_not_allowed() -> Status {
    Status::unimplemented("Method Not Allowed")
}

/// The request is not JSON, or does not fit the method's message.
pub(super) fn malformed(detail: &dyn std::fmt::Display) -> Status {
    let detail: String = detail
        .to_string()
        .chars()
        .take(DETAIL_CHARACTERS_MAX)
        .collect();
    Status::invalid_argument(format!("malformed JSON request: {detail}"))
}

/// The request is longer than `bytes_max`.
pub(super) fn too_large(bytes_max: usize) -> Status {
    Status::resource_exhausted(format!(
        "JSON request larger than max ({bytes_max} bytes); see --max-request-bytes"
    ))
}

/// The connection failed in the middle of the request body.
pub(super) fn body_cut_off() -> Status {
    Status::cancelled("the request body was cut off")
}

/// The `Grpc-Timeout` header is not a number followed by a unit.
pub(super) fn invalid_timeout(value: &[u8]) -> Status {
    let value = String::from_utf8_lossy(value);
    Status::invalid_argument(format!("invalid grpc-timeout: {value}"))
}

/// The request asks for a WebSocket, but its handshake is not valid.
pub(super) fn invalid_handshake(detail: &dyn std::fmt::Display) -> Status {
    Status::invalid_argument(format!("invalid WebSocket handshake: {detail}"))
}

/// A reply could not be converted: a bug in the server.
pub(super) fn internal(detail: &dyn std::fmt::Display) -> Status {
    Status::internal(format!("the gateway cannot convert the reply: {detail}"))
}

/// The body of a call that failed.
pub(super) fn body(status: &Status) -> Bytes {
    object(status).to_string().into()
}

/// The last line of a stream that failed.
pub(super) fn line(status: &Status) -> Bytes {
    format!("{}\n", json!({"error": object(status)})).into()
}

fn object(status: &Status) -> Value {
    let mut object = json!({"code": status.code() as i32, "message": status.message()});
    if let Some(reason) = Reason::of(status) {
        object["reason"] = reason.name().into();
    }
    object
}
