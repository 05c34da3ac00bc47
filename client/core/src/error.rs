//! What can go wrong, by what the caller can do about it.
//!
//! [`Error`] says where a call failed: before anything was sent, on the
//! connection, or at the server. A server's refusal is a [`ServerError`] whose
//! [`ServerErrorKind`] names the known texts of the API, so that callers match
//! on a variant and never on a text. Sources are kept: [`Error::server_kind`]
//! finds the refusal wherever it sits in the chain.
//!
//! Invariant: [`Error::certainly_not_executed`] is true only where no member
//! can have executed the request; it is what decides about sending again.

use std::time::Duration;

use quoin_proto::etcdserverpb::ResponseHeader;
use quoin_proto::reason::Reason;
use thiserror::Error;
use tonic::{Code, Status};

use crate::connection::Unprocessed;
pub use crate::refusal::{ServerError, ServerErrorKind};

/// Why a call failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// An endpoint in the configuration cannot be used.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// No connection could be opened, or the member did not accept the request: nothing was
    /// executed.
    #[error("cannot connect to {endpoint}")]
    Unreachable {
        /// The endpoint that was tried last.
        endpoint: String,
        /// What the connection attempt said.
        source: Status,
    },
    /// A connection was opened, but the TLS or HTTP/2 handshake failed: nothing was sent.
    #[error("handshake with {endpoint} failed: {reason}")]
    #[non_exhaustive]
    Handshake {
        /// The endpoint that was tried last.
        endpoint: String,
        /// The cause, for example that a certificate has expired.
        reason: String,
        /// One side rejected the other's certificate or protocol, so the next attempt
        /// would fail too. A call ends as soon as that is so for every endpoint.
        is_rejected: bool,
        /// What was rejected; `Some` exactly if `is_rejected`.
        rejection: Option<crate::Rejection>,
    },
    /// The connection failed during the call: it may have been executed.
    #[error("connection to {endpoint} failed during the call")]
    Connection {
        /// The endpoint that was asked.
        endpoint: String,
        /// What the transport said.
        source: Status,
    },
    /// The time for the call ran out. [`Error::certainly_not_executed`] says whether a member may
    /// have it.
    #[error(fmt = describe_timeout)]
    Timeout {
        /// The limit of the call.
        limit: Duration,
        /// The last failure before the limit, if there was one.
        source: Option<Box<Self>>,
    },
    /// A member refused.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// History needed by a watcher has been compacted away.
    #[error("required revision has been compacted, history starts at {compact_revision}")]
    Compacted {
        /// The oldest revision that can still be watched from.
        compact_revision: i64,
        /// Header of the response that said so.
        header: ResponseHeader,
    },
    /// The server ended or refused a watcher.
    #[error("watch was canceled: {reason}")]
    WatchCanceled {
        /// The server's words.
        reason: String,
        /// Header of the response that said so.
        header: ResponseHeader,
    },
    /// The lease is gone: it expired or was revoked. As in etcd, a waiter for a lock also gets this
    /// if only its key is gone, by a delete or a restore.
    #[error("lease {id:016x} expired or was revoked")]
    LeaseExpired {
        /// The lease.
        id: i64,
    },
    /// The caller does not lead the election any more.
    #[error("election: not leader")]
    NotElected,
    /// A software transaction met a conflicting write in every attempt. It changed nothing.
    #[error("transaction gave up after {attempts_count} conflicts")]
    Conflict {
        /// How often it ran.
        attempts_count: usize,
    },
    /// A value that was asked for as text is not UTF-8.
    #[error("the value of key \"{}\" is not UTF-8", key.escape_ascii())]
    NotText {
        /// The key.
        key: bytes::Bytes,
    },
    /// The reply does not follow the API.
    #[error("malformed reply: {what}")]
    Malformed {
        /// What is wrong with it.
        what: &'static str,
    },
    /// The task behind a watcher or a lease keeper has ended.
    #[error("already closed")]
    Closed,
    /// The cluster does not continue the history that a watcher has seen, as after a restore, or
    /// cannot show that it does, as between a standby and its source.
    /// Discard what was read from it, read again, and watch from there.
    #[error("the watched history ended at revision {revision}, as in a restore; read again")]
    #[non_exhaustive]
    HistoryChanged {
        /// The last revision that the watcher saw of the former history.
        revision: i64,
    },
    /// The source given to [`crate::ClientBuilder::credentials_from`] has failed.
    #[error("cannot get the credentials: {0}")]
    Credentials(std::sync::Arc<std::io::Error>),
}

fn describe_timeout(
    limit: &Duration,
    source: &Option<Box<Error>>,
    f: &mut std::fmt::Formatter<'_>,
) -> std::fmt::Result {
    match source.as_deref() {
        Some(cause @ Error::Unreachable { source, .. }) => {
            write!(f, "{cause} within {limit:?}: {}", source.message())
        }
        Some(cause) => write!(f, "no answer within {limit:?}: {cause}"),
        None => write!(f, "no answer within {limit:?}"),
    }
}

/// Why an endpoint of the configuration cannot be used.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum EndpointError {
    /// The list is empty.
    #[error("no endpoint given")]
    None,
    /// The client URLs that the members advertise cannot be used from here.
    #[error("cannot use the members' client URLs {urls:?}: {reason}")]
    Advertised {
        /// What the members advertise.
        urls: Vec<String>,
        /// Why the client keeps its endpoints.
        reason: String,
    },
    /// Not an address.
    #[error("endpoint {endpoint:?} is not an address: {reason}")]
    Malformed {
        /// As given.
        endpoint: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The scheme is one that this client does not speak.
    #[error("endpoint {endpoint:?} has scheme {scheme:?}: use http, https, unix or unixs")]
    SchemeUnsupported {
        /// As given.
        endpoint: String,
        /// Its scheme.
        scheme: String,
    },
    /// The endpoint needs TLS, which cannot be set up for it.
    #[error("cannot use TLS for endpoint {endpoint:?}: {reason}")]
    Tls {
        /// As given.
        endpoint: String,
        /// What is wrong.
        reason: String,
    },
}

/// Why [`crate::ClientBuilder::build`] failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum BuildError {
    /// An endpoint in the configuration cannot be used.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// A certificate or key cannot be read or used.
    #[error("{reason}")]
    Tls {
        /// Which one, and what is wrong with it.
        reason: String,
    },
}

impl Error {
    /// The server's refusal in this error or its sources, if there is one.
    pub fn server_kind(&self) -> Option<ServerErrorKind> {
        match self {
            Self::Server(error) => Some(error.kind),
            Self::Timeout {
                source: Some(source),
                ..
            } => source.server_kind(),
            // Refusals of watchers come as text, which may have the code before it.
            Self::WatchCanceled { reason, .. } => {
                let text = reason.split_once(" desc = ").map(|(_, text)| text);
                let kind = ServerError::new(Code::Unknown, text.unwrap_or(reason)).kind;
                (kind != ServerErrorKind::Other).then_some(kind)
            }
            _ => None,
        }
    }

    /// Whether it is certain that no member executed the request, so that
    /// sending it again cannot execute it twice.
    pub fn certainly_not_executed(&self) -> bool {
        match self {
            Self::Endpoint(_) | Self::Unreachable { .. } | Self::Handshake { .. } => true,
            Self::Conflict { .. } | Self::Credentials(_) => true,
            Self::Server(error) => {
                error.kind.certainly_not_executed() || self.is_of_standby() || self.is_held()
            }
            Self::Timeout {
                source: Some(source),
                ..
            } => source.certainly_not_executed(),
            _ => false,
        }
    }

    /// The member has not shown that it serves, so nothing was sent to it.
    pub(crate) fn silent(endpoint: &str) -> Self {
        Self::Unreachable {
            endpoint: endpoint.to_owned(),
            source: Status::deadline_exceeded("no member was found to serve"),
        }
    }

    /// The client has left a member that had not answered yet.
    pub(crate) fn left(endpoint: &str) -> Self {
        Self::Connection {
            endpoint: endpoint.to_owned(),
            source: Status::unavailable("the connection was closed or replaced"),
        }
    }

    pub(crate) fn is_rejection(&self) -> bool {
        matches!(
            self,
            Self::Handshake {
                is_rejected: true,
                ..
            }
        )
    }

    /// Whether the member or the way to it is at fault, so that another one may serve the call.
    pub(crate) fn is_of_member(&self) -> bool {
        match self.server_kind() {
            Some(ServerErrorKind::NotSupportedForLearner) => true,
            // It has the code `Unavailable`, but refuses a change of members for good reason.
            Some(ServerErrorKind::UnhealthyCluster) => false,
            _ => self.is_transient() || self.is_of_one_member(),
        }
    }

    /// Whether another member, or the same one later, may answer better.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Handshake { .. } | Self::Connection { .. } => true,
            Self::Server(error) => error.code == Code::Unavailable,
            _ => false,
        }
    }

    /// Whether the call failed because of a member or the network, and not because of the
    /// request. A write that failed like this may still be applied later.
    pub(crate) fn is_outage(&self) -> bool {
        self.is_transient() || self.is_of_one_member() || matches!(self, Self::Timeout { .. })
    }

    /// Whether the member that answered cannot serve while others may: it has no
    /// leader, or its state is wrong. It may have executed the request.
    pub(crate) fn is_of_one_member(&self) -> bool {
        match self {
            Self::Server(error) if error.code == Code::DataLoss => {
                error.kind != ServerErrorKind::CorruptCluster
            }
            Self::Server(error) => error.kind == ServerErrorKind::DeadlineExceeded,
            _ => false,
        }
    }

    /// Whether the call was refused at once because another cluster takes it.
    pub(crate) fn is_of_standby(&self) -> bool {
        matches!(self, Self::Server(error) if error.kind == ServerErrorKind::Standby
            || Reason::of_text(&error.message) == Some(Reason::Deposed))
    }

    /// Whether a cluster that is fenced, or is cutting over, has not let the call in.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self, Self::Server(it) if it.message.starts_with("quoin: a move held the call"))
    }

    /// Whether the caller was not recognised, which a new token may mend. Nothing
    /// was executed.
    pub(crate) fn is_of_token(&self) -> bool {
        matches!(
            self.server_kind(),
            Some(
                ServerErrorKind::AuthRevisionOld
                    | ServerErrorKind::InvalidAuthToken
                    | ServerErrorKind::UserEmpty
            )
        )
    }

    /// Sorts what tonic reported for a call to `endpoint`.
    pub(crate) fn from_status(endpoint: &str, status: Status) -> Self {
        let mut source = std::error::Error::source(&status);
        let is_lost = status.message().starts_with(LOST);
        if source.is_none() && !is_lost {
            let reason = Reason::of(&status);
            let mut refusal = ServerError::of(status.code(), status.message(), reason);
            if crate::oversize::is_marked(&status) {
                refusal.kind = ServerErrorKind::RequestTooLarge;
            }
            return Self::Server(refusal);
        }
        while let Some(error) = source {
            if error.is::<Unprocessed>() {
                return Self::Unreachable {
                    endpoint: endpoint.to_owned(),
                    source: status,
                };
            }
            source = error.source();
        }
        Self::Connection {
            endpoint: endpoint.to_owned(),
            source: status,
        }
    }
}

/// How tonic words a reply that ended without a status, which is how proxies end streams that they
/// take for idle.
const LOST: &str = "protocol error: missing grpc-status trailer";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_texts_become_variants_and_keep_their_words() {
        let text = "etcdserver: mvcc: required revision has been compacted";
        let error = Error::from_status("a", Status::out_of_range(text));
        assert_eq!(error.server_kind(), Some(ServerErrorKind::Compacted));
        assert_eq!(error.to_string(), text);
        let error = ServerError::new(Code::Unknown, "something new");
        assert_eq!(error.kind, ServerErrorKind::Other);
    }

    #[test]
    fn a_call_on_a_broken_connection_may_have_been_executed() {
        let lost = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let error = Error::from_status("a", Status::from_error(Box::new(lost)));
        assert!(matches!(error, Error::Connection { .. }), "{error:?}");
        assert!(!error.certainly_not_executed() && error.is_transient());
    }

    #[test]
    fn of_the_refusals_of_a_move_a_held_call_was_not_executed() {
        for (text, expected) in [
            ("a move held the call for too long", true),
            ("other", false),
        ] {
            let text = format!("quoin: {text}; see `quoinctl move status`");
            let error = Error::from_status("a", Status::unavailable(text));
            assert_eq!(error.server_kind(), Some(ServerErrorKind::Moving));
            assert_eq!(error.certainly_not_executed(), expected);
        }
    }

    #[test]
    fn a_timeout_reports_the_refusal_in_its_chain() {
        let refusal = ServerError::new(Code::Unavailable, "etcdserver: no leader");
        let error = Error::Timeout {
            limit: Duration::from_secs(1),
            source: Some(Box::new(Error::Server(refusal))),
        };
        assert_eq!(error.server_kind(), Some(ServerErrorKind::NoLeader));
        assert!(error.certainly_not_executed());
    }
}
