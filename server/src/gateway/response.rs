//! Shapes the outcome of a call as an HTTP response. Source: grpc-gateway v2.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{
    HeaderValue, StatusCode,
    header::{CONTENT_TYPE, WWW_AUTHENTICATE},
};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tonic::{Code, Status};

use super::{call::Chunks, error};
use crate::ops::{HttpBody, HttpResponse, full_body, text_as_is};

/// Source: etcd 3.7.
pub(super) const COMMON_NAME_REFUSAL: &str = "CommonName of client sending a request against \
    gateway will be ignored and not used as expected";

/// The response to a unary call.
pub(super) async fn single(replies: Chunks) -> HttpResponse {
    let replies: Result<Vec<_>, _> = replies.try_collect().await;
    match replies.map(|mut replies| replies.pop()) {
        Ok(Some(reply)) => json(Code::Ok, full_body(reply)),
        Ok(None) => failure(&error::internal(&"there is none")),
        Err(status) => failure(&status),
    }
}

/// The response to a streaming call, one chunk per line. The headers wait for the first line,
/// because an error in its place decides the HTTP status.
pub(super) async fn streamed(mut replies: Chunks) -> HttpResponse {
    let first = replies.next().await;
    let code = match &first {
        Some(Err(status)) => status.code(),
        _ => Code::Ok,
    };
    let lines = stream::iter(first).chain(replies.fuse()).map(|reply| {
        let line = reply.unwrap_or_else(|status| error::line(&status));
        Ok(Frame::data(line))
    });
    json(code, StreamBody::new(lines).boxed_unsync())
}

/// The response to a request that failed.
pub(super) fn failure(status: &Status) -> HttpResponse {
    let mut response = json(status.code(), full_body(error::body(status)));
    if status.code() == Code::Unauthenticated
        && let Ok(challenge) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Refuses a client whose certificate names a user, who would not be the caller.
pub(super) fn common_name_refusal() -> HttpResponse {
    text_as_is(StatusCode::BAD_REQUEST, format!("{COMMON_NAME_REFUSAL}\n"))
}

fn json(code: Code, body: HttpBody) -> HttpResponse {
    let mut response = HttpResponse::new(body);
    *response.status_mut() = http_status(code);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if code == Code::Ok {
        let grpc = HeaderValue::from_static("application/grpc");
        headers.insert("grpc-metadata-content-type", grpc);
    }
    response
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // nginx's "client closed request".
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
