//! A failed request, with a short text that holds no secret.
//!
//! `object_store`'s texts quote whole responses, in which servers echo session tokens and
//! signatures. So the original is not kept as a source.

use std::{error::Error, io, time::Duration};

use object_store::client::{HttpError, HttpErrorKind};

#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Failure {
    pub(super) kind: Kind,
    pub(super) text: String,
    /// The server's `Retry-After`.
    pub(super) asked_pause: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The server throttles, or asks for the request again.
    Busy,
    /// The server reports an error of its own.
    Internal,
    /// A connection failed or broke.
    Unreachable,
    /// No byte has moved within the timeout.
    Stalled,
    /// The credentials cannot be had, or are not valid any more.
    Credentials,
    /// The server says that the bucket lacks the key.
    NoKey,
    /// The multipart upload was completed or aborted.
    NoUpload,
    /// The object has no byte at the offset.
    PastEnd,
    /// The object is not the one whose download began.
    Replaced,
    /// Any other failure that a retry would repeat.
    Final,
}

impl Failure {
    pub(super) fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            asked_pause: Duration::ZERO,
        }
    }

    /// `peer` names the service and its host.
    pub(super) fn of_connection(peer: &str, error: reqwest::Error) -> Self {
        use rustls::{CertificateError::Other, Error as Tls};
        // The URL of a request to STS holds the token.
        let error = error.without_url();
        let cause = causes(&error).last().unwrap_or(&error);
        let problem = match find(&error) {
            Some(Tls::InvalidCertificate(Other(reason))) => format!(
                "{reason}; check the endpoint, or set AWS_CA_BUNDLE to a file with the server's \
                 certificate or its CA"
            ),
            Some(Tls::InvalidMessage(_)) => {
                "the server does not speak TLS; check the endpoint's scheme and port".to_owned()
            }
            _ if error.is_connect() && error.is_timeout() => {
                "connecting timed out; check the endpoint and the network".to_owned()
            }
            _ if error.is_connect() => format!("{cause}; check the endpoint and the network"),
            _ => cause.to_string(),
        };
        Self::new(
            Kind::Unreachable,
            format!("the request to {peer} failed: {problem}"),
        )
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        let kind = match failure.kind {
            Kind::NoKey => io::ErrorKind::NotFound,
            Kind::Stalled => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, failure)
    }
}

impl From<Failure> for HttpError {
    fn from(failure: Failure) -> Self {
        Self::new(HttpErrorKind::Unknown, failure)
    }
}

impl From<Failure> for object_store::Error {
    fn from(failure: Failure) -> Self {
        Self::Generic {
            store: "S3",
            source: Box::new(failure),
        }
    }
}

/// The first cause of this type.
pub(super) fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // The `source` of an `io::Error` skips the error that it wraps.
    std::iter::successors(Some(error), |&cause| {
        match cause.downcast_ref::<io::Error>() {
            Some(wrapper) => wrapper.get_ref().map(|inner| inner as _),
            None => cause.source(),
        }
    })
}
