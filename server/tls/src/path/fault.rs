//! The reasons for which a certificate or a path is refused.
//!
//! Where Go has a text for a reason, ours starts with it, because runbooks search for it.

use rustls::CertificateError;

/// Why a chain is not trusted. Names in it are shortened and printable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error("x509: malformed certificate: {0}")]
    Malformed(String),
    #[error("x509: unhandled critical extension {0}")]
    CriticalExtension(String),
    #[error(
        "x509: certificate has expired or is not yet valid: current time {now} is {relation} \
         {bound}"
    )]
    OutOfPeriod {
        now: String,
        relation: &'static str,
        bound: String,
    },
    #[error("x509: certificate signed by unknown authority {0:?}")]
    UnknownIssuer(String),
    #[error(
        "x509: certificate signed by unknown authority {0:?} (a CA has the issuer's name but \
         another key, or one that the TLS provider lacks)"
    )]
    Signature(String),
    #[error(
        "x509: certificate is signed with an insecure or unknown algorithm, such as SHA-1 or RSA \
         below 2048 bits"
    )]
    Algorithm,
    #[error("x509: certificate is not authorized to sign other certificates")]
    NotAnIssuer,
    #[error("x509: too many intermediates for path length constraint")]
    PathLength,
    #[error("x509: certificate specifies an incompatible key usage (it needs {0}Auth)")]
    Usage(&'static str),
    #[error(
        "x509: a root or intermediate certificate is not authorized to sign for this name: \
         {name} {reason}"
    )]
    Constraint { name: String, reason: &'static str },
    #[error("x509: no valid chains built: invalid policies")]
    Policies,
    #[error("x509: the chain needs too many {0}")]
    Limit(&'static str),
    #[error("transport: certificate serial {0} revoked")]
    Revoked(String),
    /// A fault of the CA with this name.
    #[error("{0} (the CA {1:?})")]
    OfIssuer(Box<Self>, String),
}

impl Fault {
    /// Selects the alert that the other side receives.
    pub(crate) fn alert(&self) -> CertificateError {
        match self {
            Self::OfIssuer(fault, _) => fault.alert(),
            Self::OutOfPeriod { .. } => CertificateError::Expired,
            Self::UnknownIssuer(_) | Self::Signature(_) | Self::NotAnIssuer | Self::PathLength => {
                CertificateError::UnknownIssuer
            }
            Self::Usage(_) => CertificateError::InvalidPurpose,
            Self::Revoked(_) => CertificateError::Revoked,
            _ => CertificateError::BadEncoding,
        }
    }
}
