//! Facts about one client connection, established by the listener and read by the layers above.

use std::{net::SocketAddr, sync::Arc};

/// The remote end of a client connection. The listener builds it once, after the TLS handshake.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo {
    /// Remote address; `None` on a unix socket and for calls made inside the process.
    pub remote: Option<SocketAddr>,
    /// The connection is protected by TLS.
    pub is_tls: bool,
    /// Common name of the client's certificate, if the certificate was verified and has one.
    pub common_name: Option<Arc<str>>,
}
