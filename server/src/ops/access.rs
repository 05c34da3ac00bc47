//! Who may ask: allowed origins (CORS) and allowed host names.
//!
//! The host check stops web pages that resolve their own name to this server's
//! address; it is off unless hosts are listed.

use std::sync::Arc;

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN, UPGRADE,
};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode};
use quoin_base::config::{CorsOrigins, ServerConfig};
use quoin_base::connection::ConnectionInfo;

use super::http::{HttpRequest, HttpResponse};
use super::respond::{set, text_as_is};

/// The rules of one client port.
#[derive(Clone, Debug)]
pub(super) struct Access {
    origins: CorsOrigins,
    hosts: Vec<String>,
}

impl Access {
    pub(super) fn from_config(config: &ServerConfig) -> Self {
        Self {
            origins: config.cors.clone(),
            hosts: config.host_whitelist.clone(),
        }
    }

    /// The refusal for a host that is not listed. Over TLS every host is accepted, because the
    /// client has checked the name against the server's certificate.
    pub(super) fn refuse_host(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let connection = request.extensions().get::<Arc<ConnectionInfo>>();
        if self.hosts.is_empty() || connection.is_some_and(|connection| connection.is_tls) {
            return None;
        }
        let host = host_name(authority(request));
        if self.hosts.iter().any(|allowed| allowed == host) {
            return None;
        }
        tracing::warn!(
            host,
            "rejecting HTTP request to prevent DNS rebinding attacks"
        );
        let text = format!(
            "The Host header {host:?} is not in the list of accepted hosts.\n\
             Add it with --host-whitelist to be answered under this name.\n"
        );
        Some(text_as_is(StatusCode::MISDIRECTED_REQUEST, text))
    }

    /// The refusal for an upgrade from an origin that is not listed. Browsers do not apply CORS
    /// to WebSockets, so the server has to. Clients that are not browsers send no origin, or the
    /// server's own.
    pub(super) fn refuse_upgrade(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let CorsOrigins::Listed(list) = &self.origins else {
            return None;
        };
        request.headers().get(UPGRADE)?;
        let origin = String::from_utf8_lossy(request.headers().get(ORIGIN)?.as_bytes());
        let is_own = origin.split_once("://").map(|(_, rest)| rest) == Some(authority(request));
        if is_own || list.iter().any(|listed| *listed == origin) {
            return None;
        }
        let text = format!("The origin {origin:?} may not open a WebSocket. Add it with --cors.\n");
        Some(text_as_is(StatusCode::FORBIDDEN, text))
    }

    /// Adds the headers that let a browser use the answer.
    pub(super) fn allow_origin(&self, origin: Option<&HeaderValue>, response: &mut HttpResponse) {
        let allowed = match (&self.origins, origin) {
            (CorsOrigins::All, _) => HeaderValue::from_static("*"),
            (CorsOrigins::Listed(list), Some(origin))
                if list
                    .iter()
                    .any(|listed| listed.as_bytes() == origin.as_bytes()) =>
            {
                origin.clone()
            }
            _ => return,
        };
        set(response, ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        set(response, ACCESS_CONTROL_ALLOW_METHODS, methods);
        let headers = HeaderValue::from_static("accept, content-type, authorization");
        set(response, ACCESS_CONTROL_ALLOW_HEADERS, headers);
    }
}

/// The origin a request names.
pub(super) fn origin(headers: &HeaderMap) -> Option<HeaderValue> {
    headers.get(ORIGIN).cloned()
}

/// The host and port that a request names: HTTP/2's `:authority`, or the Host header.
pub(crate) fn authority(request: &HttpRequest) -> &str {
    let in_target = request.uri().authority().map(Authority::as_str);
    let in_header = || request.headers().get(HOST)?.to_str().ok();
    in_target.or_else(in_header).unwrap_or_default()
}

/// A Host header without its port.
pub(crate) fn host_name(given: &str) -> &str {
    if let Some(bracketed) = given.strip_prefix('[') {
        return bracketed.split(']').next().unwrap_or(bracketed);
    }
    given.split(':').next().unwrap_or(given)
}
