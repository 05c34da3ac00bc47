//! TLS with etcd's rules, for the server and its clients.
//!
//! [`Settings`] name the certificates and rules of one endpoint. [`Credentials::load`] reads and
//! checks them, and gives an [`Acceptor`] and a [`Connector`] that work over any tokio stream:
//!
//! ```ignore
//! let credentials = Credentials::load(Settings { trusted_ca: Some(path.into()), ..default })?;
//! let stream = credentials.connector(&["h2"]).connect("db1.example", tcp).await?;
//! let stream = credentials.acceptor(&["h2"])?.accept(tcp, Some(remote.ip())).await?;
//! ```
//!
//! Each handshake uses the files as they are at that moment; a file that has become unusable
//! leaves its last good content in force. Sessions are never resumed, so every connection is
//! checked against the current CAs and revocation list. An open connection fails once a reloaded
//! list revokes its certificate. A [`TlsStream`] buffers: flush it.

mod acceptor;
mod address;
#[cfg(feature = "aws-lc-rs")]
mod authority;
#[cfg(feature = "aws-lc-rs")]
mod auto;
mod certificate;
mod client_config;
mod connector;
mod credentials;
mod error;
mod established;
#[cfg(feature = "aws-lc-rs")]
#[doc(hidden)]
pub mod fuzzing;
mod log_limiter;
mod material;
mod path;
mod provider;
mod refusal_log;
mod reload;
mod revocation;
mod settings;
mod stream;
mod suites;
mod trust;
mod turn;
mod verifier;

pub use acceptor::{Acceptor, HANDSHAKE_TIMEOUT, is_handshake_start};
pub use address::LOOKUP_TIMEOUT;
#[cfg(feature = "aws-lc-rs")]
pub use authority::{ANONYMOUS, trial_authority};
#[cfg(feature = "aws-lc-rs")]
pub use auto::self_signed;
pub use certificate::PeerCertificate;
pub use connector::Connector;
pub use credentials::{Credentials, Expiry};
pub use error::{Cause, HandshakeError, LoadError};
#[doc(hidden)]
pub use log_limiter::LogLimiter;
pub use path::covers_host;
pub use refusal_log::RefusalLog;
pub use settings::{Identity, Settings, Source, Version};
pub use stream::TlsStream;
pub use suites::{SuiteSupport, cipher_suite_support};

#[cfg(test)]
mod tests;
