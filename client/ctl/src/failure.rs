//! Why a command ends without success: what it says and its exit status.
//!
//! The statuses and texts are etcdctl's, because scripts test for them. Source:
//! observed, etcdctl 3.7.

use quoin_client::{Error, ServerErrorKind};
use tonic::Code;

/// A text for stderr and an exit status.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Exit status.
    pub(crate) status: u8,
    /// Printed after `Error: `; nothing is printed if it is empty.
    pub(crate) text: String,
    /// Endpoints that did not answer; an empty list stands for all of the command line.
    pub(crate) suspects: Option<Vec<String>>,
    /// Lines with causes and next steps, printed after the text.
    pub(crate) diagnosis: String,
    /// The server's refusal, if that is the cause.
    pub(crate) kind: Option<ServerErrorKind>,
}

/// A general error, and what servers refuse.
pub(crate) const STATUS_ERROR: u8 = 1;
/// No connection, or signing in failed.
pub(crate) const STATUS_CONNECTION: u8 = 2;
/// Unreadable input to txn or watch.
pub(crate) const STATUS_INPUT: u8 = 3;
/// A value that the flag does not know.
pub(crate) const STATUS_FEATURE: u8 = 4;
/// Ended by the other side.
pub(crate) const STATUS_INTERRUPTED: u8 = 5;
/// Wrong arguments.
pub(crate) const STATUS_ARGUMENTS: u8 = 128;
/// Nobody reads the output any more: what shells make of SIGPIPE.
pub(crate) const STATUS_PIPE: u8 = 141;

impl Failure {
    pub(crate) fn new(status: u8, text: impl Into<String>) -> Self {
        Self {
            status,
            text: text.into(),
            suspects: None,
            diagnosis: String::new(),
            kind: None,
        }
    }

    /// Wrong arguments.
    pub(crate) fn arguments(text: impl Into<String>) -> Self {
        Self::new(STATUS_ARGUMENTS, text)
    }

    /// Asks for a diagnosis of all endpoints, if `error` is one that it can explain.
    pub(crate) fn because(mut self, error: &Error) -> Self {
        self.suspects = is_outage(error).then(Vec::new);
        self.kind = error.server_kind();
        if self.kind == Some(ServerErrorKind::NoSpace) {
            "Next: `quoinctl status` names the largest prefixes, and the commands that make room"
                .clone_into(&mut self.diagnosis);
        }
        self
    }

    /// Asks for a diagnosis of these endpoints, if there are any.
    pub(crate) fn suspecting(mut self, endpoints: Vec<String>) -> Self {
        self.suspects = Some(endpoints).filter(|endpoints| !endpoints.is_empty());
        self
    }

    /// For a command that has no `--consistency`, which a standby's refusal suggests.
    pub(crate) fn needing_primary(mut self) -> Self {
        if self.kind == Some(ServerErrorKind::Standby) {
            "Next: this command has no serializable form, so name the primary in --endpoints"
                .clone_into(&mut self.diagnosis);
        }
        self
    }

    /// Wraps the server's words: `context (words)`.
    pub(crate) fn within(context: &str, error: &Error) -> Self {
        Self::new(STATUS_ERROR, format!("{context} ({})", describe(error))).because(error)
    }

    /// With another status, where the command has its own.
    pub(crate) fn with_status(mut self, status: u8) -> Self {
        self.status = status;
        self
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match error.server_kind() {
            Some(ServerErrorKind::AuthFailed) => STATUS_CONNECTION,
            _ => STATUS_ERROR,
        };
        Self::new(status, describe(&error)).because(&error)
    }
}

impl From<quoin_client::BuildError> for Failure {
    fn from(error: quoin_client::BuildError) -> Self {
        Self::arguments(error.to_string())
    }
}

impl From<quoin_client::EndpointError> for Failure {
    fn from(error: quoin_client::EndpointError) -> Self {
        Self::arguments(error.to_string())
    }
}

/// The words for an error: the bare text of a known refusal, code and text of
/// any other.
pub(crate) fn describe(error: &Error) -> String {
    match error {
        Error::Server(server) if !is_printed_bare(server) => {
            status_text(server.code, &server.message)
        }
        Error::Server(server) => server.message.clone(),
        Error::Timeout {
            source: Some(cause),
            ..
        } if matches!(**cause, Error::Handshake { .. }) || is_of_move(cause) => {
            format!("context deadline exceeded: {cause}")
        }
        Error::Timeout { .. } => "context deadline exceeded".to_owned(),
        Error::LeaseExpired { .. } => "etcdserver: requested lease not found".to_owned(),
        Error::Compacted { .. } => {
            "etcdserver: mvcc: required revision has been compacted".to_owned()
        }
        // The reasons that concern authentication are whole statuses already.
        Error::WatchCanceled { reason, .. } if reason.starts_with("rpc error: ") => reason.clone(),
        Error::WatchCanceled { reason, .. } => {
            let known = quoin_client::ServerError::new(Code::FailedPrecondition, reason);
            describe(&Error::Server(known))
        }
        Error::Unreachable { source, .. } | Error::Connection { source, .. } => {
            status_text(Code::Unavailable, &chain(source))
        }
        other => other.to_string(),
    }
}

/// etcdctl prints a status in full unless etcd's API defines its text.
fn is_printed_bare(refusal: &quoin_client::ServerError) -> bool {
    use ServerErrorKind::{MoveBusy, Moving, NoTimeMark, Other, RequestTooLarge};
    match refusal.kind {
        Other | Moving | MoveBusy | NoTimeMark => false,
        RequestTooLarge => refusal.code != Code::ResourceExhausted,
        _ => true,
    }
}

/// A status as gRPC libraries print it.
pub(crate) fn status_text(code: Code, message: &str) -> String {
    // The variants of tonic are named as the protocol names the codes, except
    // for one spelling.
    let name = match code {
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    };
    format!("rpc error: code = {name} desc = {message}")
}

/// The texts of an error and its sources.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = String::new();
    let mut next = error.source();
    while let Some(source) = next {
        if !text.is_empty() {
            text.push_str(": ");
        }
        text.push_str(&source.to_string());
        next = source.source();
    }
    text
}

/// Whether the failure of a call is one that a probe can explain.
pub(crate) fn is_outage(error: &Error) -> bool {
    use ServerErrorKind::{DeadlineExceeded, NoLeader, Timeout};

    if is_refused_for_move(error) {
        return false;
    }
    matches!(
        error,
        Error::Timeout { .. }
            | Error::Unreachable { .. }
            | Error::Handshake { .. }
            | Error::Connection { .. }
    ) || matches!(
        error.server_kind(),
        Some(DeadlineExceeded | NoLeader | Timeout)
    )
}

/// Like [`is_of_move`], also if the client has then looked for another member until its timeout.
pub(crate) fn is_refused_for_move(error: &Error) -> bool {
    match error {
        Error::Timeout { source, .. } => source.as_deref().is_some_and(is_of_move),
        _ => is_of_move(error),
    }
}

/// Whether the phase of a move refused the call. Such a refusal names its cause and the next step.
pub(crate) fn is_of_move(error: &Error) -> bool {
    use ServerErrorKind::{Moving, Standby};

    matches!(error, Error::Server(refusal) if matches!(refusal.kind, Moving | Standby))
}
