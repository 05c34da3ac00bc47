//! Errors of loading and of handshakes, in words.
//!
//! Where Go has a text for a cause, ours starts with it, because runbooks and tools search for it.

use std::io;

use rustls::{AlertDescription, InvalidMessage, PeerIncompatible};

use crate::PeerCertificate;

/// Settings or files that cannot be used; the text names the file and the fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LoadError(pub(crate) String);

/// The class of a failed handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The connection ended or broke; port probes cause this.
    Closed,
    /// The other side did not finish in time.
    Timeout,
    /// One side speaks TLS and the other does not.
    PlainText,
    /// This side refused the other side's certificate, or its absence.
    Certificate,
    /// The other side refused, with a TLS alert.
    Alert,
    /// No common version, suite or protocol, or a malformed message.
    Protocol,
}

/// A failed handshake. `Display` gives the cause in words.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
#[non_exhaustive]
pub struct HandshakeError {
    /// The class of the failure.
    pub cause: Cause,
    /// The name that the client asked for (SNI); empty if none.
    pub server_name: String,
    /// The certificate that the other side presented. Not verified.
    pub certificate: Option<Box<PeerCertificate>>,
    /// That certificate was verified after all, and only the address did not match it.
    pub is_of_address: bool,
    /// The other side's alert says that it refused this side's certificate, or its absence.
    pub is_of_own_certificate: bool,
    text: String,
}

impl HandshakeError {
    /// An error with this cause and text.
    pub fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self {
            cause,
            server_name: String::new(),
            certificate: None,
            is_of_address: false,
            is_of_own_certificate: false,
            text: text.into(),
        }
    }

    /// Finds a handshake error in `error` or among its sources.
    ///
    /// In TLS 1.3 a client learns that its certificate was refused only when it first reads, so
    /// the I/O errors of a [`TlsStream`](crate::TlsStream) can hold one too.
    pub fn find<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(inner) => Self::find(inner),
            None => Self::find(error.source()?),
        }
    }

    pub(crate) fn from_io(error: &io::Error, other: Side) -> Self {
        match (tls_error(error), other) {
            (Some(error), _) => Self::from_tls(error, other),
            (None, Side::Client) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Self::new(Cause::Closed, "EOF")
            }
            (None, Side::Client) => Self::new(Cause::Closed, error.to_string()),
            (None, Side::Server) => Self::new(
                Cause::Closed,
                format!(
                    "tls: the server closed the connection during the handshake ({error}); it \
                     may serve plain text on this port"
                ),
            ),
        }
    }

    pub(crate) fn from_tls(error: &rustls::Error, other: Side) -> Self {
        use rustls::Error as E;
        let protocol = |text: &str| Self::new(Cause::Protocol, format!("tls: {text}"));
        match error {
            E::AlertReceived(alert) => {
                let text = format!("remote error: tls: {}", alert_words(*alert));
                Self {
                    is_of_own_certificate: is_of_certificate(*alert),
                    ..Self::new(Cause::Alert, text)
                }
            }
            E::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            ) => {
                let hint = match other {
                    Side::Client => "the client sent plain text to a TLS port",
                    Side::Server => "the server speaks plain text on this port",
                };
                let text = format!("tls: first record does not look like a TLS handshake: {hint}");
                Self::new(Cause::PlainText, text)
            }
            E::NoCertificatesPresented => {
                let text = format!("tls: {} didn't provide a certificate", other.name());
                Self::new(Cause::Certificate, text)
            }
            E::InvalidCertificate(error) => Self::new(
                Cause::Certificate,
                format!(
                    "tls: invalid signature by the {} certificate: {error}",
                    other.name()
                ),
            ),
            E::NoApplicationProtocol => {
                protocol("client requested unsupported application protocols")
            }
            E::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
                protocol("no cipher suite supported by both client and server")
            }
            E::PeerIncompatible(
                PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled
                // The first thing that rustls misses in a hello of TLS 1.1 or older.
                | PeerIncompatible::SignatureAlgorithmsExtensionRequired
                | PeerIncompatible::SupportedVersionsExtensionRequired
                | PeerIncompatible::ServerDoesNotSupportTls12Or13
                | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
            ) => protocol(&format!(
                "{} offered only unsupported versions",
                other.name()
            )),
            error => protocol(&error.to_string()),
        }
    }
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        let kind = match error.cause {
            Cause::Closed => io::ErrorKind::ConnectionAborted,
            Cause::Timeout => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::InvalidData,
        };
        Self::new(kind, error)
    }
}

/// A role in a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Server,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Server => "server",
        }
    }
}

pub(crate) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn is_of_certificate(alert: AlertDescription) -> bool {
    use AlertDescription as A;
    matches!(
        alert,
        A::BadCertificate
            | A::UnsupportedCertificate
            | A::CertificateRevoked
            | A::CertificateExpired
            | A::CertificateUnknown
            | A::UnknownCA
            | A::CertificateRequired
    )
}

fn alert_words(alert: AlertDescription) -> String {
    use AlertDescription as A;
    let words = match alert {
        A::UnexpectedMessage => "unexpected message",
        A::BadRecordMac => "bad record MAC",
        A::HandshakeFailure => "handshake failure",
        A::BadCertificate => "bad certificate",
        A::UnsupportedCertificate => "unsupported certificate",
        A::CertificateRevoked => "revoked certificate",
        A::CertificateExpired => "expired certificate",
        A::CertificateUnknown => "unknown certificate",
        A::IllegalParameter => "illegal parameter",
        A::UnknownCA => "unknown certificate authority",
        A::AccessDenied => "access denied",
        A::DecodeError => "error decoding message",
        A::DecryptError => "error decrypting message",
        A::ProtocolVersion => "protocol version not supported",
        A::InsufficientSecurity => "insufficient security level",
        A::InternalError => "internal error",
        A::UnrecognisedName => "unrecognized name",
        A::CertificateRequired => "certificate required",
        A::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    words.to_owned()
}
