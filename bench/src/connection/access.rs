//! TLS settings and the token for connections to a secured cluster.

use http::HeaderValue;
use quoin_tls::Connector;

/// TLS settings and a token; the default is plain text without a token.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Trusted CA and client certificate.
    pub tls: Option<Connector>,
    /// Sent with every call.
    pub token: Option<HeaderValue>,
}

impl Access {
    /// Plain text without a token.
    pub const PLAIN: Self = Self {
        tls: None,
        token: None,
    };
}
