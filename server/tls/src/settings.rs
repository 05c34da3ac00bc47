//! The certificates and rules of one TLS endpoint, as plain values.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Everything that decides a handshake. The default is a client that trusts the system's CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Presented by the acceptor, and by the connector unless `client_identity` is set.
    pub identity: Option<Identity>,
    /// Presented by the connector.
    pub client_identity: Option<Identity>,
    /// Trusted CAs, PEM; the system's without it. Makes the acceptor require a certificate.
    pub trusted_ca: Option<Source>,
    /// Revocation lists, DER or PEM; checked in both directions.
    pub crl: Option<Source>,
    /// Makes the acceptor require a certificate even without `trusted_ca`.
    pub client_cert_auth: bool,
    /// If not empty, a verified certificate must have one of these common names.
    pub allowed_common_names: Vec<String>,
    /// If not empty, a verified certificate must be valid for one of these names or addresses.
    pub allowed_hostnames: Vec<String>,
    /// Makes the acceptor check the remote IP address against the client's certificate.
    pub check_client_address: bool,
    /// Go's names of the permitted TLS 1.2 cipher suites; empty permits all that rustls has.
    pub cipher_suites: Vec<String>,
    /// Oldest protocol version; TLS 1.2 if `None`.
    pub min_version: Option<Version>,
    /// Newest protocol version; TLS 1.3 if `None`.
    pub max_version: Option<Version>,
    /// Makes the connector accept any server certificate.
    pub skip_verify: bool,
    /// The name that the connector expects, in place of the host that it dials.
    pub server_name: Option<String>,
}

impl Settings {
    /// Whether the acceptor requires and verifies a client certificate.
    pub fn verifies_clients(&self) -> bool {
        self.client_cert_auth || self.trusted_ca.is_some()
    }
}

/// A certificate and its private key. Both may be in the same source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// PEM: the certificate, followed by its intermediate CAs.
    pub certificate: Source,
    /// PEM: an unencrypted PKCS #8, PKCS #1 or SEC 1 key.
    pub key: Source,
}

impl Identity {
    /// An identity from two paths or sources.
    pub fn new(certificate: impl Into<Source>, key: impl Into<Source>) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
        }
    }
}

/// Where certificates, a key or revocation lists are read from.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// A file, read again when it changes.
    File(PathBuf),
    /// Fixed bytes, which `Debug` and `Display` do not show.
    Memory(Arc<[u8]>),
}

impl Source {
    /// A source that holds a copy of `bytes`.
    pub fn memory(bytes: impl AsRef<[u8]>) -> Self {
        Self::Memory(bytes.as_ref().into())
    }
}

impl From<PathBuf> for Source {
    fn from(path: PathBuf) -> Self {
        Self::File(path)
    }
}

impl From<&Path> for Source {
    fn from(path: &Path) -> Self {
        Self::File(path.to_owned())
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(formatter),
            Self::Memory(bytes) => write!(formatter, "({} bytes in memory)", bytes.len()),
        }
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// A TLS protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}
