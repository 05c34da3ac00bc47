//! The refusals of a member, by kind, so that callers need not match texts.

use quoin_proto::reason::Reason;
use thiserror::Error;
use tonic::Code;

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

impl ServerError {
    /// Names the refusal that `message` stands for.
    pub fn new(code: Code, message: &str) -> Self {
        Self::of(code, message, Reason::of_text(message))
    }

    pub(crate) fn of(code: Code, message: &str, reason: Option<Reason>) -> Self {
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
    /// Whether the refused request has changed nothing, and never will. etcd may apply the write
    /// that exceeds its quota, and a move may end a write that it has forwarded.
    pub(crate) fn certainly_not_executed(self) -> bool {
        !matches!(
            self,
            Self::CorruptCluster
                | Self::DeadlineExceeded
                | Self::LeaderChanged
                | Self::Moving
                | Self::NoSpace
                | Self::Other
                | Self::Stopped
                | Self::Timeout
                | Self::WatchCanceled
        )
    }
}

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
