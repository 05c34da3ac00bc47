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

use crate::dial::DialError;

/// Why a call failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// An endpoint in the configuration cannot be used.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// No connection could be opened: nothing was sent.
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
    /// The time for the call ran out. If `source` is
    /// [`Error::Unreachable`] or [`Error::Handshake`] nothing was sent; otherwise
    /// the call may have been executed.
    #[error("no answer within {limit:?}")]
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
    /// The lease is gone: it expired or was revoked.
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

/// A refusal by a member.
#[derive(Clone, Debug, Error)]
#[error("{message}")]
pub struct ServerError {
    /// Which of the known refusals it is.
    pub kind: ServerErrorKind,
    /// The gRPC code it came with.
    pub code: Code,
    /// The server's words.
    pub message: String,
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
            Self::Conflict { .. } => true,
            Self::Server(error) => error.kind.certainly_not_executed(),
            Self::Timeout {
                source: Some(source),
                ..
            } => source.is_of_dial(),
            _ => false,
        }
    }

    /// Whether no connection came about.
    pub(crate) fn is_of_dial(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Handshake { .. })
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
        let is_lost = LOST.iter().any(|text| status.message().starts_with(text));
        if source.is_none() && !is_lost {
            let reason = Reason::of(&status);
            return Self::Server(ServerError::of(status.code(), status.message(), reason));
        }
        while let Some(error) = source {
            if let Some(failed) = error.downcast_ref::<tonic::ConnectError>() {
                if let Some(DialError::Handshake(error)) = failed.0.downcast_ref() {
                    return (**error).clone();
                }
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

impl ServerError {
    /// Names the refusal that `message` stands for.
    pub fn new(code: Code, message: &str) -> Self {
        Self::of(code, message, Reason::of_text(message))
    }

    fn of(code: Code, message: &str, reason: Option<Reason>) -> Self {
        let kind = match reason {
            Some(Reason::Standby) => ServerErrorKind::Standby,
            Some(Reason::Seeding | Reason::Deposed | Reason::Moving) => ServerErrorKind::Moving,
            Some(Reason::MoveBusy) => ServerErrorKind::MoveBusy,
            Some(Reason::NoTimeMark) => ServerErrorKind::NoTimeMark,
            _ => KNOWN
                .iter()
                .find(|(text, _)| *text == message)
                .map_or(ServerErrorKind::Other, |(_, kind)| *kind),
        };
        Self {
            kind,
            code,
            message: message.to_owned(),
        }
    }
}

/// The refusals that the API defines, by their text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[expect(
    missing_docs,
    reason = "each variant is explained by its text in KNOWN"
)]
pub enum ServerErrorKind {
    AuthFailed,
    AuthNotEnabled,
    AuthRevisionOld,
    BadLeaderTransferee,
    Compacted,
    CorruptCluster,
    DeadlineExceeded,
    DowngradeInProcess,
    DuplicateKey,
    FutureRevision,
    InvalidAuthManagement,
    InvalidAuthToken,
    InvalidDowngradeVersion,
    InvalidSortOption,
    InvalidVersionFormat,
    KeyNotFound,
    KeyNotProvided,
    LeaderChanged,
    LeaseExists,
    LeaseNotFound,
    LeaseProvided,
    LeaseTtlTooLarge,
    LearnerNotReady,
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    MemberUrlsInvalid,
    NoLeader,
    NoSpace,
    NotEnoughStartedMembers,
    NotLeader,
    NotSupportedForLearner,
    /// A text that the API does not define.
    Other,
    PeerUrlsExist,
    PermissionDenied,
    PermissionNotGranted,
    RequestTooLarge,
    RoleEmpty,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    RootRoleMissing,
    RootUserMissing,
    Stopped,
    Timeout,
    TooManyLearners,
    TooManyOperations,
    TooManyRequests,
    UnhealthyCluster,
    UserEmpty,
    UserExists,
    UserNotFound,
    ValueProvided,
    WatchCanceled,
    /// Quoin only: the cluster is a standby, and its source takes this call.
    Standby,
    /// Quoin only: the state of a migration or a standby keeps the cluster from serving the call.
    Moving,
    /// Quoin only: another command of the Move service is under way.
    MoveBusy,
    /// Quoin only: the time is before the oldest time mark.
    NoTimeMark,
}

impl ServerErrorKind {
    /// Refusals given before the request is executed: even a write may be sent again.
    fn certainly_not_executed(self) -> bool {
        matches!(
            self,
            Self::NoLeader
                | Self::NotSupportedForLearner
                | Self::InvalidAuthToken
                | Self::AuthFailed
                | Self::AuthRevisionOld
                | Self::PermissionDenied
                | Self::UserEmpty
        )
    }
}

/// How tonic words a connection task that is gone, and a reply that ended without a status,
/// which is how proxies end streams that they take for idle.
const LOST: [&str; 2] = [
    "Service was not ready",
    "protocol error: missing grpc-status trailer",
];

/// Texts of the API and the refusals they stand for. Source: observed texts of
/// etcd 3.7.
const KNOWN: &[(&str, ServerErrorKind)] = {
    use ServerErrorKind as Kind;
    &[
        (
            "etcdserver: authentication failed, invalid user ID or password",
            Kind::AuthFailed,
        ),
        (
            "etcdserver: authentication is not enabled",
            Kind::AuthNotEnabled,
        ),
        (
            "etcdserver: revision of auth store is old",
            Kind::AuthRevisionOld,
        ),
        (
            "etcdserver: bad leader transferee",
            Kind::BadLeaderTransferee,
        ),
        (
            "etcdserver: mvcc: required revision has been compacted",
            Kind::Compacted,
        ),
        ("etcdserver: corrupt cluster", Kind::CorruptCluster),
        ("context deadline exceeded", Kind::DeadlineExceeded),
        (
            "etcdserver: context deadline exceeded",
            Kind::DeadlineExceeded,
        ),
        (
            "etcdserver: cluster has a downgrade job in progress",
            Kind::DowngradeInProcess,
        ),
        (
            "etcdserver: duplicate key given in txn request",
            Kind::DuplicateKey,
        ),
        (
            "etcdserver: mvcc: required revision is a future revision",
            Kind::FutureRevision,
        ),
        (
            "etcdserver: invalid auth management",
            Kind::InvalidAuthManagement,
        ),
        ("etcdserver: invalid auth token", Kind::InvalidAuthToken),
        (
            "etcdserver: invalid downgrade target version",
            Kind::InvalidDowngradeVersion,
        ),
        ("etcdserver: invalid sort option", Kind::InvalidSortOption),
        (
            "etcdserver: wrong downgrade target version format",
            Kind::InvalidVersionFormat,
        ),
        ("etcdserver: key not found", Kind::KeyNotFound),
        ("etcdserver: key is not provided", Kind::KeyNotProvided),
        ("etcdserver: leader changed", Kind::LeaderChanged),
        ("etcdserver: lease already exists", Kind::LeaseExists),
        ("etcdserver: requested lease not found", Kind::LeaseNotFound),
        ("etcdserver: lease is provided", Kind::LeaseProvided),
        ("etcdserver: too large lease TTL", Kind::LeaseTtlTooLarge),
        (
            "etcdserver: can only promote a learner member which is in sync with leader",
            Kind::LearnerNotReady,
        ),
        ("etcdserver: member ID already exist", Kind::MemberExists),
        ("etcdserver: member not found", Kind::MemberNotFound),
        (
            "etcdserver: can only promote a learner member",
            Kind::MemberNotLearner,
        ),
        (
            "etcdserver: given member URLs are invalid",
            Kind::MemberUrlsInvalid,
        ),
        ("etcdserver: no leader", Kind::NoLeader),
        ("etcdserver: mvcc: database space exceeded", Kind::NoSpace),
        (
            "etcdserver: re-configuration failed due to not enough started members",
            Kind::NotEnoughStartedMembers,
        ),
        ("etcdserver: not leader", Kind::NotLeader),
        (
            "etcdserver: rpc not supported for learner",
            Kind::NotSupportedForLearner,
        ),
        ("etcdserver: Peer URLs already exists", Kind::PeerUrlsExist),
        ("etcdserver: permission denied", Kind::PermissionDenied),
        (
            "etcdserver: permission is not granted to the role",
            Kind::PermissionNotGranted,
        ),
        ("etcdserver: request is too large", Kind::RequestTooLarge),
        ("etcdserver: role name is empty", Kind::RoleEmpty),
        ("etcdserver: role name already exists", Kind::RoleExists),
        ("etcdserver: role name not found", Kind::RoleNotFound),
        (
            "etcdserver: role is not granted to the user",
            Kind::RoleNotGranted,
        ),
        (
            "etcdserver: root user does not have root role",
            Kind::RootRoleMissing,
        ),
        (
            "etcdserver: root user does not exist",
            Kind::RootUserMissing,
        ),
        ("etcdserver: server stopped", Kind::Stopped),
        ("etcdserver: request timed out", Kind::Timeout),
        (
            "etcdserver: request timed out, possibly due to previous leader failure",
            Kind::Timeout,
        ),
        (
            "etcdserver: request timed out, possibly due to connection lost",
            Kind::Timeout,
        ),
        (
            "etcdserver: request timed out, waiting for the applied index took too long",
            Kind::Timeout,
        ),
        (
            "etcdserver: too many learner members in cluster",
            Kind::TooManyLearners,
        ),
        (
            "etcdserver: too many operations in txn request",
            Kind::TooManyOperations,
        ),
        ("etcdserver: too many requests", Kind::TooManyRequests),
        ("etcdserver: unhealthy cluster", Kind::UnhealthyCluster),
        ("etcdserver: user name is empty", Kind::UserEmpty),
        ("etcdserver: user name already exists", Kind::UserExists),
        ("etcdserver: user name not found", Kind::UserNotFound),
        ("etcdserver: value is provided", Kind::ValueProvided),
        ("etcdserver: watch canceled", Kind::WatchCanceled),
    ]
};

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
    fn a_refused_connection_is_certainly_not_executed() {
        let refused = tonic::ConnectError("refused".into());
        let error = Error::from_status("a", Status::from_error(Box::new(refused)));
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        assert!(error.certainly_not_executed() && error.is_transient());
        let lost = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let error = Error::from_status("a", Status::from_error(Box::new(lost)));
        assert!(matches!(error, Error::Connection { .. }), "{error:?}");
        assert!(!error.certainly_not_executed() && error.is_transient());
    }

    #[test]
    fn a_timeout_reports_the_refusal_in_its_chain() {
        let refusal = ServerError::new(Code::Unavailable, "etcdserver: no leader");
        let error = Error::Timeout {
            limit: Duration::from_secs(1),
            source: Some(Box::new(Error::Server(refusal))),
        };
        assert_eq!(error.server_kind(), Some(ServerErrorKind::NoLeader));
        assert!(!error.certainly_not_executed());
    }
}
