//! TLS options. The handshake and the checks of certificates are those of `quoin-tls`.

use std::{panic::AssertUnwindSafe, path::PathBuf, sync::Arc};

use quoin_tls::{Connector, Credentials, Identity, Settings, Source};
use rustls::crypto::CryptoProvider;

/// TLS options for [`crate::ClientBuilder::tls`].
///
/// By default the client trusts the system's CAs and presents no certificate. Files are
/// checked when the client is built, and read again for a new connection if they have
/// changed, so certificates can be rotated under a running client. A file that has become
/// unusable leaves its last good content in force.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Tls(Options);

#[derive(Clone, Debug, Default)]
struct Options {
    settings: Settings,
    /// A provider is immutable, and `Tls` has been unwind safe since its release.
    provider: Option<Arc<AssertUnwindSafe<CryptoProvider>>>,
}

/// Options whose files have been read.
#[derive(Clone)]
pub(crate) struct Loaded(Credentials);

impl Tls {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts the CAs in this PEM file instead of the system's.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.0.settings.trusted_ca = Some(Source::File(path.into()));
        self
    }

    /// Trusts the CAs in this PEM text instead of the system's.
    pub fn ca_pem(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.0.settings.trusted_ca = Some(Source::memory(pem));
        self
    }

    /// Presents a client certificate. The first PEM file has the certificate, followed by
    /// any intermediate CAs; the second, which may be the same, has the unencrypted key.
    pub fn identity_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        let (certificate, key) = (Source::File(certificate.into()), Source::File(key.into()));
        self.0.settings.identity = Some(Identity::new(certificate, key));
        self
    }

    /// Like [`Tls::identity_files`], from PEM text.
    pub fn identity_pem(mut self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        let (certificate, key) = (Source::memory(certificate), Source::memory(key));
        self.0.settings.identity = Some(Identity::new(certificate, key));
        self
    }

    /// Expects this name in the servers' certificates instead of each endpoint's host. The
    /// host of a Unix socket is its file name, up to a colon.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.0.settings.server_name = Some(name.into());
        self
    }

    /// Accepts any server certificate. Anyone on the network path can then pose as the
    /// server and read passwords and data: for tests only.
    pub fn insecure_skip_verify(mut self) -> Self {
        self.0.settings.skip_verify = true;
        self
    }

    /// Uses this provider of rustls 0.23, such as `rustls::crypto::ring::default_provider()`.
    ///
    /// Otherwise the client uses aws-lc-rs if `quoin-client` is part of the program, and else the
    /// provider that the process has installed as its default. It never installs one.
    pub fn provider(mut self, provider: CryptoProvider) -> Self {
        self.0.provider = Some(Arc::new(AssertUnwindSafe(provider)));
        self
    }

    /// Reads the files. The error names the file and its fault.
    pub(crate) fn load(&self) -> Result<Loaded, String> {
        let loaded = match &self.0.provider {
            Some(provider) => Credentials::load_with(self.0.settings.clone(), provider.0.clone()),
            None => Credentials::load(self.0.settings.clone()),
        };
        loaded.map(Loaded).map_err(|error| error.to_string())
    }
}

impl Loaded {
    pub(crate) fn connector(&self, is_inspection: bool) -> Connector {
        match is_inspection {
            true => self.0.connector(&["h2", quoin_proto::INSPECTION_PROTOCOL]),
            false => self.0.connector(&["h2"]),
        }
    }
}

impl std::fmt::Debug for Loaded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.settings().fmt(f)
    }
}

/// What was rejected in a TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rejection {
    /// The member serves plain text on this port.
    PlainText,
    /// The member refused this client's certificate, or its absence.
    ClientCertificate,
    /// This client refused the member's certificate.
    MemberCertificate,
    /// The two have no version, cipher suite or protocol in common.
    Protocol,
}

impl Rejection {
    /// `None` if the next attempt may succeed.
    pub(crate) fn of(error: &quoin_tls::HandshakeError) -> Option<Self> {
        use quoin_tls::Cause;
        match error.cause {
            Cause::Closed | Cause::Timeout => None,
            Cause::PlainText => Some(Self::PlainText),
            Cause::Certificate => Some(Self::MemberCertificate),
            _ if error.is_of_own_certificate => Some(Self::ClientCertificate),
            _ => Some(Self::Protocol),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_given_provider_is_used_and_none_is_installed() {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        Tls::new().load().unwrap();
        Tls::new().provider(provider.clone()).load().unwrap();
        provider.cipher_suites.clear();
        Tls::new().provider(provider).load().unwrap_err();
        assert!(CryptoProvider::get_default().is_none());
    }
}
