//! Every error a client can see: its gRPC code and its exact text.
//!
//! Clients of etcd recognise errors by their message alone, so the texts are
//! part of the wire format. Source: etcd 3.7 error table, and the two cases
//! in which its server answers `Unknown` where the table says otherwise.
//! Nothing below `service/` names `tonic::Status`; typed errors are turned
//! into one here.

mod moving;
mod times;

use quoin_base::error_chain::error_chain;
use quoin_proto::quoinapipb::MemberRelease;
use quoin_raft::ReplaceError;
use quoin_state::{
    agreement::Divergence,
    auth,
    cluster::ReconfigurationError,
    proposal::{ApplyError, Outcome, ProposalError, REVERT_BYTES_MAX, REVERT_KEYS_MAX, ReadError},
};
use quoin_store::mvcc;
use tonic::{Code, Status};

use super::methods::METHODS;
pub(crate) use moving::{feed, moving, probed};
pub(crate) use times::{ambiguous_time, clock_behind, future_time, undated_time, unmarked_time};

macro_rules! statuses {
    ($($(#[$meta:meta])* $name:ident = $code:ident $text:literal;)*) => {
        $($(#[$meta])* pub(crate) fn $name() -> Status { Status::new(Code::$code, $text) })*

        /// Every fixed text with its code, for the table test.
        #[cfg(test)]
        const TABLE: &[(&str, Code)] = &[$(($text, Code::$code)),*];
    };
}

statuses! {
    /// A request names no key.
    empty_key = InvalidArgument "etcdserver: key is not provided";
    /// An `ignore_*` put on a key that does not exist, or an operation without kind.
    key_not_found = InvalidArgument "etcdserver: key not found";
    /// `ignore_value` together with a value.
    value_provided = InvalidArgument "etcdserver: value is provided";
    /// `ignore_lease` together with a lease.
    lease_provided = InvalidArgument "etcdserver: lease is provided";
    /// More operations than `--max-txn-ops`.
    too_many_operations = InvalidArgument "etcdserver: too many operations in txn request";
    /// The same key is changed twice in one transaction.
    duplicate_key = InvalidArgument "etcdserver: duplicate key given in txn request";
    /// An unknown sort order or target.
    invalid_sort_option = InvalidArgument "etcdserver: invalid sort option";
    /// The client-api-version header is not UTF-8.
    invalid_client_api_version = InvalidArgument "etcdserver: invalid client api version";
    /// The revision asked for was compacted.
    compacted = OutOfRange "etcdserver: mvcc: required revision has been compacted";
    /// The revision asked for does not exist yet.
    future_revision = OutOfRange "etcdserver: mvcc: required revision is a future revision";
    /// The quota is used up.
    no_space = ResourceExhausted "etcdserver: mvcc: database space exceeded";
    /// The CORRUPT alarm is active.
    corrupt = DataLoss "etcdserver: corrupt cluster";
    /// No lease of this id.
    lease_not_found = NotFound "etcdserver: requested lease not found";
    /// A lease of this id exists.
    lease_exists = FailedPrecondition "etcdserver: lease already exists";
    /// The time to live is above the maximum.
    lease_ttl_too_large = OutOfRange "etcdserver: too large lease TTL";
    /// The encoded request is larger than `--max-request-bytes`.
    request_too_large = InvalidArgument "etcdserver: request is too large";
    /// The proposal queue is full. etcd answers `Unknown` here.
    too_many_requests = Unknown "etcdserver: too many requests";
    /// No leader is known, and the request insists on one.
    no_leader = Unavailable "etcdserver: no leader";
    /// The leader changed while a read waited.
    leader_changed = Unavailable "etcdserver: leader changed";
    /// The member is shutting down.
    stopped = Unavailable "etcdserver: server stopped";
    /// The request was not answered in time.
    timed_out = Unavailable "etcdserver: request timed out";
    /// Not answered in time, and a new leader was elected meanwhile.
    timed_out_leader_failure =
        Unavailable "etcdserver: request timed out, possibly due to previous leader failure";
    /// The deadline passed before the proposal reached a leader.
    deadline_exceeded = DeadlineExceeded "context deadline exceeded";
    /// The watch stream was cancelled.
    watch_canceled = Cancelled "etcdserver: watch canceled";
    /// Leadership can be moved by the leader only.
    not_leader = FailedPrecondition "etcdserver: not leader";
    /// The member named cannot lead.
    bad_leader_transferee = FailedPrecondition "etcdserver: bad leader transferee";
    /// Leadership did not move in time.
    leader_transfer_timed_out =
        Unknown "etcdserver: request timed out, leader transfer took too long";
    /// Too few voters have started. etcd answers `Unknown` here.
    not_enough_started =
        Unknown "etcdserver: re-configuration failed due to not enough started members";
    /// Too few voters answer for a change of the membership.
    unhealthy_cluster = Unavailable "etcdserver: unhealthy cluster";
    /// Another member uses one of the peer URLs.
    peer_url_exists = FailedPrecondition "etcdserver: Peer URLs already exists";
    /// Another member has this id.
    member_exists = FailedPrecondition "etcdserver: member ID already exist";
    /// There is no such member.
    member_not_found = NotFound "etcdserver: member not found";
    /// `--max-learners` is reached.
    too_many_learners = FailedPrecondition "etcdserver: too many learner members in cluster";
    /// The member to be promoted is a voter.
    member_not_learner = FailedPrecondition "etcdserver: can only promote a learner member";
    /// The learner to be promoted is too far behind.
    learner_not_ready = FailedPrecondition
        "etcdserver: can only promote a learner member which is in sync with leader";
    /// Peer URLs that are none.
    member_urls_invalid = InvalidArgument "etcdserver: given member URLs are invalid";
    /// What to go back to is not "X.Y" or "X.Y.Z".
    downgrade_version_malformed =
        InvalidArgument "etcdserver: wrong downgrade target version format";
    /// What to go back to is not one minor release below.
    downgrade_version_invalid = InvalidArgument "etcdserver: invalid downgrade target version";
    /// The members have not agreed on a feature level yet.
    cluster_version_unknown =
        FailedPrecondition "etcdserver: cluster version not found during downgrade";
    /// An action that is none of the three. etcd answers `Unknown` here.
    downgrade_action_unknown = Unknown "etcdserver: unknown method";
    /// Nobody has to sign in. Clients with a user and a password go on without a token.
    authentication_not_enabled =
        FailedPrecondition "etcdserver: authentication is not enabled";
    /// A learner serves few calls.
    not_supported_for_learner = FailedPrecondition "etcdserver: rpc not supported for learner";
    /// RangeStream answers in key order only.
    range_stream_sort = Unimplemented "RangeStream does not support custom sort orders";
    /// RangeStream takes no revision filters.
    range_stream_filter = Unimplemented "RangeStream does not support revision filters";
    /// A call that ends before its message begins. Source: etcd 3.7.
    message_missing = Unknown "EOF";
    /// A call that ends inside its message. Source: etcd 3.7.
    message_cut_off = Unknown "unexpected EOF";
    /// A message that is not what the method takes. Source: etcd 3.7.
    message_malformed = Internal
        "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data";
    /// The connection or the call was given up by the client.
    client_gone = Cancelled "context canceled";
    /// A snapshot that the client did not take, or that was broken off.
    snapshot_stalled = Aborted "quoin: the snapshot is not complete: \
        nothing of it was taken for too long";
    /// A lock waiter's key is gone, usually with its lease.
    session_expired = Unknown "mutex: session is expired";
    /// The candidate's key is gone.
    election_not_leader = Unknown "election: not leader";
    /// An election has no candidate.
    election_no_leader = Unknown "election: no leader";
    /// Proclaim or Resign without the key that Campaign returned.
    leader_key_missing = Unknown "\"leader\" field must be provided";
    /// A follower would serve anonymous clients against its flags.
    source_lacks_auth = FailedPrecondition "quoin: --root-password-file requires authentication, \
        but the source has none; enable it there, or drop the flag (the chart's auth.enabled) \
        until the migration is finished";
    /// Clients of all hosts would otherwise write to two clusters.
    outnumbered = Unavailable "quoin: a larger cluster runs on the other hosts in \
        --initial-cluster; empty the volumes of the one that you do not want, or correct the list";
    /// The health service knows the server as a whole only.
    unknown_service = NotFound "unknown service";
}

/// A message larger than the transport takes, in grpc-go's words.
pub(crate) fn message_too_large(found_bytes: usize, max_bytes: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({found_bytes} vs. {max_bytes})"
    ))
}

/// A message that exceeds the limit once it is decompressed, in grpc-go's words.
pub(crate) fn decompressed_too_large(max_bytes: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message after decompression larger than max {max_bytes}"
    ))
}

/// A compressed message that cannot be decompressed.
pub(crate) fn not_gzip(cause: &std::io::Error) -> Status {
    Status::internal(format!("grpc: failed to decompress the message: {cause}"))
}

/// A compressed message, or one with an unknown flag, in grpc-go's words.
pub(crate) fn message_encoding(flag: u8, encoding: Option<&http::HeaderValue>) -> Status {
    let named = encoding.map(|name| String::from_utf8_lossy(name.as_bytes()));
    match (flag, named.as_deref()) {
        (1, None | Some("identity")) => {
            Status::internal("grpc: compressed flag set with identity or empty encoding")
        }
        (1, Some(name)) => Status::unimplemented(format!(
            "grpc: Decompressor is not installed for grpc-encoding {name:?}"
        )),
        _ => Status::internal(format!("grpc: received unexpected payload format {flag}")),
    }
}

/// A request that is not gRPC, in grpc-go's words.
pub(crate) fn content_type(found: &[u8]) -> Status {
    let found = found.escape_ascii();
    Status::invalid_argument(format!("invalid gRPC request content-type \"{found}\""))
}

/// This member's state is wrong, and it knows that. Other members serve, and `Unavailable`
/// is the code after which etcd's clients ask one: for reads, and to go on with watches,
/// which any other code but `Internal` ends. Source: clientv3 3.7.
pub(crate) fn quarantined(divergence: Option<Divergence>) -> Status {
    let since = divergence.map_or(0, |divergence| divergence.differed_index);
    Status::unavailable(format!(
        "quoin: the state of this member differs from that of the other members since log index \
         {since}: it is wrong or unreadable, so ask another member, and run 'quoinctl member \
         repair' for this one"
    ))
}

/// A repair was asked of a member that is not the one meant.
pub(crate) fn other_member(id: u64) -> Status {
    Status::failed_precondition(format!(
        "quoin: this is member {id:x}, not the one to repair"
    ))
}

/// A repair was asked of a member in good order.
pub(crate) fn nothing_to_repair() -> Status {
    Status::failed_precondition(
        "quoin: the state of this member is not known to differ: nothing to repair",
    )
}

/// The state of the leader was not taken over; the old one is still there.
pub(crate) fn not_replaced(error: &ReplaceError) -> Status {
    Status::unavailable(format!("quoin: not repaired: {error}; try again"))
}

/// A repair would overwrite a state that may be of another history.
pub(crate) fn history_unproven() -> Status {
    Status::failed_precondition(
        "quoin: not repaired: this member may hold the last copy of another history; stop it, move its data directory aside, where 'quoinctl recover' reads it, and replace the member",
    )
}

/// The state that came from the leader is not its state.
pub(crate) fn repaired_state_differs(index: u64) -> Status {
    Status::data_loss(format!(
        "quoin: the repaired state differs again since log index {index}: replace this member"
    ))
}

/// The state came, and nothing was there to compare it with.
pub(crate) fn repaired_state_not_compared(index: u64) -> Status {
    Status::unavailable(format!(
        "quoin: the new state, of log index {index}, could not be compared with the leader's yet: \
         try again"
    ))
}

/// A `grpc-timeout` header that is no duration, in grpc-go's words.
pub(crate) fn malformed_timeout(found: &[u8]) -> Status {
    let found = found[..found.len().min(32)].escape_ascii();
    Status::internal(format!("malformed grpc-timeout: \"{found}\""))
}

/// An error of the Lock and Election services, which all have one code. Source: etcd 3.7.
pub(crate) fn unknown(error: &Status) -> Status {
    Status::unknown(error.message())
}

/// The server canceled the watch on which a Lock or Election call waits.
pub(crate) fn queue_watch_canceled(reason: String) -> Status {
    Status::unknown(reason)
}

/// An `AlarmRequest` whose action the API does not define.
pub(crate) fn unknown_alarm_action(action: i32) -> Status {
    Status::invalid_argument(format!("quoin: unknown alarm action {action}"))
}

/// The refusal of a path that has no row, in grpc-go's words.
pub(crate) fn unknown_method(path: &str) -> Status {
    let Some((service, name)) = path.strip_prefix('/').and_then(|path| path.split_once('/')) else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    let prefix = format!("/{service}/");
    if METHODS.iter().any(|known| known.path.starts_with(&prefix)) {
        Status::unimplemented(format!("unknown method {name} for service {service}"))
    } else {
        Status::unimplemented(format!("unknown service {service}"))
    }
}

/// There is no older release that reads what this one keeps.
pub(crate) fn no_release_below(target: &str) -> Status {
    Status::failed_precondition(format!(
        "quoin: no release of Quoin keeps data as {target} does, so there is nothing to go back to; \
         to return to etcd, write its file with `quoinctl export --to-etcd FILE`"
    ))
}

/// Whether `status` is [`too_many_requests`].
pub(crate) fn is_too_many_requests(status: &Status) -> bool {
    status.message() == too_many_requests().message()
}

/// The method table sent a call to a generated service, though the router has its own handler.
pub(crate) fn not_generated() -> Status {
    Status::internal("quoin: the generated service does not answer this method")
}

/// A reply does not fit gRPC's length prefix. Source: grpc-go.
pub(crate) fn reply_too_large(bytes: usize) -> Status {
    let max = u32::MAX;
    Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max ({bytes} vs. {max})"
    ))
}

/// A reply would have to be held whole, and this member's memory is too small for that.
pub(crate) fn too_large_to_transcode(bytes: usize, bytes_max: usize) -> Status {
    Status::resource_exhausted(format!(
        "quoin: a reply of {bytes} bytes is too large for JSON under this member's \
         --memory-limit (at most {bytes_max}); set a limit on the range, or use gRPC"
    ))
}

/// Other replies fill the `transcoding` budget. As at a timeout, a write may have taken effect.
pub(crate) fn no_room_to_transcode() -> Status {
    Status::unavailable("quoin: no room to hold the reply as JSON; try again later")
}

/// A watch response cannot be completed. At `Unavailable`, etcd's clients resume their watchers.
pub(crate) fn watch_interrupted(reason: &dyn std::error::Error) -> Status {
    Status::unavailable(format!(
        "quoin: {reason}; watch again from behind the last revision received"
    ))
}

/// The client stopped in the middle of a request or a reply. Not `Unavailable`, at which etcd's
/// clients may send a write again.
pub(crate) fn client_stalled(time: std::time::Duration) -> Status {
    Status::resource_exhausted(format!(
        "quoin: the client stalled for {time:.1?} in the middle of a message; \
         see --client-stall-timeout"
    ))
}

/// The reply's revision is gone from this member. A write has taken effect.
pub(crate) fn state_replaced() -> Status {
    Status::unavailable("quoin: this member installed a snapshot while it read the reply")
}

/// The reply's pin was revoked. Only a Range gets `Unavailable`, at which clients repeat a call.
pub(crate) fn reply_held_up_compaction(is_range: bool) -> Status {
    let text = "quoin: the reply took so long that it held up a compaction";
    match is_range {
        true => Status::unavailable(format!("{text}; try again, or read it in pages")),
        false => Status::resource_exhausted(format!("{text}; the request has taken effect")),
    }
}

/// A backup keeps obsolete data on a volume that is running out of space.
pub(crate) fn snapshot_needs_room() -> Status {
    Status::resource_exhausted(
        "quoin: the snapshot took so long that this member needs its disk space back; \
         try again over a faster connection, or make room on the member's volume",
    )
}

/// This member sends as many snapshots as it may.
pub(crate) fn too_many_snapshots(max: usize) -> Status {
    Status::resource_exhausted(format!(
        "quoin: this member is sending {max} snapshots already; try again later, or ask another one"
    ))
}

/// A failure inside the member that the client can do nothing about.
pub(crate) fn internal(error: &dyn std::error::Error) -> Status {
    Status::internal(format!("quoin: {}", error_chain(error)))
}

/// A command was applied without effect.
pub(crate) fn apply(error: &ApplyError) -> Status {
    match error {
        ApplyError::Compacted => compacted(),
        ApplyError::FutureRevision => future_revision(),
        ApplyError::LeaseNotFound => lease_not_found(),
        ApplyError::LeaseExists => lease_exists(),
        ApplyError::LeaseTtlTooLarge => lease_ttl_too_large(),
        ApplyError::KeyNotFound => key_not_found(),
        ApplyError::NoSpace => no_space(),
        ApplyError::Corrupt => corrupt(),
        ApplyError::Auth(error) => auth(error),
        ApplyError::Changed { key, revision } => Status::failed_precondition(format!(
            "quoin: key {} changed at revision {revision}, after it was looked at; nothing was \
             reverted, look again",
            quoin_state::apply::Key(key)
        )),
        ApplyError::RevertTooLarge => revert_too_large(),
        ApplyError::Moved => moving::moved(),
        ApplyError::WayBackOpen => {
            Status::failed_precondition(format!("quoin: {error}; `quoinctl move finish` closes it"))
        }
        ApplyError::Superseded
        | ApplyError::ForeignGap { .. }
        | ApplyError::ForeignMismatch { .. }
        | ApplyError::Unknown
        | ApplyError::NotInMemory
        | ApplyError::Store { .. } => internal(error),
    }
}

/// Authentication or authorization refused a call.
pub(crate) fn auth(error: &auth::Error) -> Status {
    use auth::Error;
    let (code, source) = match error {
        Error::NotEnabled => return authentication_not_enabled(),
        Error::Busy => return too_many_requests(),
        Error::RootUserMissing
        | Error::RootRoleMissing
        | Error::UserExists
        | Error::UserNotFound
        | Error::RoleExists
        | Error::RoleNotFound
        | Error::RoleNotGranted
        | Error::PermissionNotGranted => (Code::FailedPrecondition, "etcdserver"),
        Error::UserEmpty
        | Error::RoleEmpty
        | Error::LoginFailed
        | Error::PermissionNotGiven
        | Error::InvalidManagement
        | Error::OldRevision => (Code::InvalidArgument, "etcdserver"),
        Error::PermissionDenied => (Code::PermissionDenied, "etcdserver"),
        Error::InvalidToken => (Code::Unauthenticated, "etcdserver"),
        Error::NoPasswordUser | Error::VerifyOnly => (Code::Unknown, "auth"),
        Error::PasswordTooLong => (Code::Unknown, "bcrypt"),
        Error::Limit { .. } => (Code::InvalidArgument, "quoin"),
        Error::Internal(_) => (Code::Internal, "quoin"),
    };
    Status::new(code, format!("{source}: {error}"))
}

/// The request would stop these members, which run a release without `feature`.
pub(crate) fn members_outdated(
    feature: quoin_state::cluster::Feature,
    members: &[quoin_proto::etcdserverpb::Member],
) -> Status {
    let names = members
        .iter()
        .map(|it| format!("{} ({:x})", it.name, it.id));
    Status::failed_precondition(format!(
        "quoin: {} need this release on every member; upgrade or remove first: {}",
        feature.description(),
        names.collect::<Vec<_>>().join(", ")
    ))
}

/// These members are not ready for the finalization of an upgrade.
pub(crate) fn not_finalized(members: &[MemberRelease]) -> Status {
    let line = |it: &MemberRelease| format!("; member {} ({:x}) {}", it.name, it.id, it.obstacle);
    let reasons: String = members.iter().map(line).collect();
    Status::failed_precondition(format!("quoin: the upgrade was not finalized{reasons}"))
}

/// A proposal has no outcome, or a bad one.
pub(crate) fn proposal(error: &ProposalError) -> Status {
    match error {
        ProposalError::TooLarge { .. } => request_too_large(),
        ProposalError::TooMany => too_many_requests(),
        ProposalError::Apply(error) => apply(error),
        ProposalError::NoLeader => deadline_exceeded(),
        ProposalError::TimedOut {
            leader_changed: true,
        } => timed_out_leader_failure(),
        ProposalError::TimedOut {
            leader_changed: false,
        } => timed_out(),
        ProposalError::Stopped => stopped(),
    }
}

/// A defragmentation has ended, but the key file may have a newer key than the member.
pub(crate) fn key_not_rotated() -> Status {
    Status::failed_precondition(
        "quoin: the state is defragmented, but may be under an old key, because the member could \
         not take up its --encryption-key-file; fix what its log says, and run `defrag` again",
    )
}

/// The membership was not changed.
pub(crate) fn reconfiguration(error: ReconfigurationError) -> Status {
    match error {
        ReconfigurationError::NotEnoughStarted => not_enough_started(),
        ReconfigurationError::Unhealthy => unhealthy_cluster(),
        ReconfigurationError::UrlInUse => peer_url_exists(),
        ReconfigurationError::NotFound => member_not_found(),
        ReconfigurationError::TooManyLearners => too_many_learners(),
        ReconfigurationError::NotLearner => member_not_learner(),
        ReconfigurationError::LearnerNotReady => learner_not_ready(),
        ReconfigurationError::IdInUse => member_exists(),
        ReconfigurationError::Elsewhere | ReconfigurationError::LastSound => {
            Status::failed_precondition(format!("quoin: {error}"))
        }
    }
}

/// The leader answered another member with bytes that say nothing: a bug, or
/// another version.
pub(crate) fn malformed_answer(reason: String) -> Status {
    Status::internal(format!("quoin: {reason}"))
}

/// A read could not be made linearizable.
pub(crate) fn read(error: ReadError) -> Status {
    match error {
        ReadError::LeaderChanged => leader_changed(),
        ReadError::Stopped => stopped(),
    }
}

/// A read of the store failed.
pub(crate) fn mvcc(error: &mvcc::Error) -> Status {
    match error {
        mvcc::Error::Compacted { .. } => compacted(),
        mvcc::Error::FutureRevision { .. } => future_revision(),
        other => internal(other),
    }
}

/// Apply answered with an outcome of another command: a bug, told as one.
pub(crate) fn unexpected_outcome(outcome: &Outcome) -> Status {
    Status::internal(format!("quoin: outcome of another command: {outcome:?}"))
}

/// A request of Quoin's own service breaks `rule`.
pub(crate) fn invalid(rule: &str) -> Status {
    Status::invalid_argument(format!("quoin: {rule}"))
}

/// A revert is over its limits.
pub(crate) fn revert_too_large() -> Status {
    let (keys, mebibytes) = (REVERT_KEYS_MAX, REVERT_BYTES_MAX >> 20);
    invalid(&format!(
        "a revert covers at most {keys} keys that were written since, and {mebibytes} MiB; \
         revert longer prefixes one by one, or use `quoinctl revert --in-parts`"
    ))
}

/// Whether a call was refused for its caller's identity or permissions.
pub(crate) fn is_auth_refusal(status: &Status) -> bool {
    use auth::Error::{LoginFailed, NoPasswordUser, OldRevision, UserEmpty};
    let is = |error| auth(&error).message() == status.message();
    match status.code() {
        Code::PermissionDenied | Code::Unauthenticated => true,
        Code::InvalidArgument | Code::Unknown => {
            [UserEmpty, LoginFailed, OldRevision, NoPasswordUser]
                .into_iter()
                .any(is)
        }
        _ => false,
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
