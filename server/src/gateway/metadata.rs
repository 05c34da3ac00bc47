//! Turns the headers of an HTTP request into the metadata of a gRPC call.

use std::time::Duration;

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use tonic::Status;

use super::error;
use crate::service::grpc::deadline;

/// Marks a call as the gateway's: a client certificate does not identify its user.
const GATEWAY_MARK: HeaderName = HeaderName::from_static("grpcgateway-accept");
/// The longest timeout that gRPC's eight digits can express in seconds: three years.
const TIMEOUT_MAX: Duration = Duration::from_secs(99_999_999);

/// The metadata for a request with these `headers`.
///
/// # Errors
/// `Grpc-Timeout` is malformed.
pub(super) fn from_headers(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    let mut request = tonic::Request::new(());
    if let Some(value) = headers
        .get("grpc-timeout")
        .filter(|value| !value.is_empty())
    {
        let timeout = value.to_str().ok().and_then(deadline::parse);
        let timeout = timeout.ok_or_else(|| error::invalid_timeout(value.as_bytes()))?;
        if !timeout.is_zero() {
            request.set_timeout(timeout.min(TIMEOUT_MAX));
        }
    }
    let mut metadata = request.into_parts().0.into_headers();
    for (name, value) in headers {
        if let Some(key) = forwarded_as(name)
            && value.to_str().is_ok()
        {
            metadata.append(key, value.clone());
        }
    }
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert(GATEWAY_MARK, HeaderValue::from_static("application/json"));
    Ok(metadata)
}

/// The metadata key of a header. Keys that start with `grpc-` belong to the transport.
fn forwarded_as(name: &HeaderName) -> Option<HeaderName> {
    if name == AUTHORIZATION || name == "traceparent" {
        return Some(name.clone());
    }
    let key = name.as_str().strip_prefix("grpc-metadata-")?;
    key.parse().ok().filter(|_| !key.starts_with("grpc-"))
}
