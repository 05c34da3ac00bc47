//! Why a move does not advance, and why a client's call is not served.

use quoin_proto::reason::Reason;
use quoin_state::proposal::{ApplyError, ProposalError, ReadError};
use quoin_store::{etcd_file::ImportError, mvcc};
use tonic::Status;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// A recovery gives the cluster a new id. Its standby then seems to follow a third cluster, and
/// only the operator knows whether the old members still run.
pub(crate) const SPLIT_ADVICE: &str = "decide which side keeps the clients, and stop the other. \
    If it only follows this cluster's lost members from before a recovery, save its snapshot, and \
    start it again from empty data directories";

pub(crate) const STRANGER_ADVICE: &str = "if it was recovered or restored from the source, it may \
    have later writes, so stop one of the two; otherwise correct --follow";

/// The leader looks for these words in the other members' reports, so they cannot change.
pub(crate) const TWO_CLUSTERS: &str = "two clusters with one id";

/// A standby matches this in its source's status, so the text cannot change.
pub(crate) const LEADERLESS: &str =
    "no leader of this release answers, so the phase may have changed";

pub(crate) const FENCED_SOURCE: &str =
    "the source is fenced for a switchover to another standby, which may have later writes";

/// A failure of the leader's work. The operator reads these texts in `quoinctl move status`.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's text describes it")]
pub enum Error {
    #[error("the leader has no --follow; restart the members with it, one at a time")]
    NoSource,
    #[error(
        "member {0:x} has no --follow, so it cannot reach the source; restart it with the flag"
    )]
    Unconfigured(u64),
    #[error("the source follows another cluster, and has a problem: {0}")]
    Upstream(String),
    #[error("member {0:x} runs a release without moves; upgrade or remove it")]
    Outdated(u64),
    #[error("{endpoint}: {reason}")]
    NotSent { endpoint: String, reason: String },
    /// The host is off, or something on the way to it has failed.
    #[error("{endpoint}: {reason}")]
    Silent { endpoint: String, reason: String },
    /// A member is there, but one side rejects the other's TLS.
    #[error("{endpoint}: {reason}")]
    Handshake { endpoint: String, reason: String },
    #[error(
        "{0}: it closed the connection; check the scheme, the port and --follow-cert, which may be \
         revoked or outside its dates; that member's log has the reason"
    )]
    Closed(String),
    #[error(
        "{0}: it has this cluster's id; correct --follow, or create this cluster with another \
         --initial-cluster-token"
    )]
    OwnCluster(String),
    #[error("{endpoint}: {}", status.message())]
    Call { endpoint: String, status: Status },
    #[error(
        "{endpoint}: {reason}; --follow-user or --follow-cert must name a user with the role root"
    )]
    Denied { endpoint: String, reason: String },
    #[error("{endpoint} belongs to cluster {found:x}, not to the source")]
    OtherCluster { endpoint: String, found: u64 },
    #[error("no member of the source answers: {0}")]
    Unreachable(String),
    #[error("the source sent a malformed reply")]
    Malformed(#[from] prost::DecodeError),
    #[error("the history after revision {0} is compacted")]
    Compacted(i64),
    #[error("the source has another history than this cluster: {0}")]
    Diverged(String),
    #[error(
        "{0} in --follow are {TWO_CLUSTERS}, as after --force-new-cluster, and both may \
         take writes; save a snapshot of each, and stop the one that you give up"
    )]
    SplitSource(String),
    #[error("the two sides have no revision at which their hashes can be compared")]
    NotCompared,
    #[error(
        "revision {0} has more than 256 MiB; write its keys again at the source, and compact \
         beyond it"
    )]
    TooLarge(i64),
    #[error("revision {revision} is too large for the release of member {member_id:x}; upgrade it")]
    NeedsParts { revision: i64, member_id: u64 },
    #[error("{0} stands still, while other members of etcd answer")]
    Stalled(String),
    #[error("the rollback has stopped: {0}")]
    RollbackStopped(String),
    #[error("the replay would fill etcd; restart its members with a larger --quota-backend-bytes")]
    EtcdFull,
    #[error(
        "etcd has the alarm NOSPACE, so it refuses puts; raise its quota, or compact and \
         defragment it, and then run `etcdctl alarm disarm`"
    )]
    NoSpace,
    #[error(
        "etcd has the alarm NOSPACE beside this cluster's fence; restart its members with a \
         larger quota or stop its writers, run `etcdctl alarm disarm`, and then make room"
    )]
    FencedAndFull,
    #[error(
        "etcd cannot take revision {revision}: {reason}; raise its --max-request-bytes or \
         --max-txn-ops, or stop and use `quoinctl export --to-etcd`"
    )]
    NotReplayable { revision: i64, reason: String },
    #[error(
        "etcd has the alarm CORRUPT, so its data is damaged or was moved; see `etcdctl alarm list`"
    )]
    Corrupt,
    #[error(
        "etcd has the alarm CORRUPT from a cutover whose end these members have missed, so this \
         cluster may lack later writes; leave the alarm. If neither its archive nor a copy of this \
         cluster has them, stop etcd and run `quoinctl move promote`"
    )]
    MissedCut,
    #[error("the fence did not hold: {0}")]
    Fence(&'static str),
    #[error(
        "the source ignored the cutover, and still takes the writes; see `quoinctl move status` \
         there, and repeat the cutover"
    )]
    Ignored,
    #[error("etcd cannot take a replay now: {0}")]
    HeldBack(&'static str),
    #[error(
        "etcd cannot take a replay now: its member {0:x} hangs, is down or is missing from \
         --follow, and may still hold an earlier write; bring it back, add it to --follow, or run \
         `etcdctl member remove {0:x}`"
    )]
    Unsettled(u64),
    #[error("lease {0:x} has a shorter TTL in etcd; revoke it, or wait until it has ended")]
    ShortLease(i64),
    #[error(
        "{0} has no metric etcd_debugging_auth_revision, so changes of users go unnoticed; \
         upgrade it to the last 3.4"
    )]
    NoAuthRevision(String),
    #[error(
        "{0} reports another auth revision than its snapshot has; if this lasts, restart that \
         member or leave it out of --follow"
    )]
    AuthMismatch(String),
    #[error("timed out waiting for {0}")]
    TimedOut(&'static str),
    #[error(
        "the leader or the phase has changed, or the leader has lost its quorum for a moment; see \
         `quoinctl move status`"
    )]
    Superseded,
    #[error("ended by `quoinctl move {0}`")]
    EndedBy(&'static str),
    #[error("another verb is under way; wait for it, or run `quoinctl move abort`")]
    Busy,
    #[error("this cluster has no whole copy of its own source yet")]
    NoCopy,
    #[error(
        "this cluster was restored or founded anew since the standby copied it; start the \
         standby again from empty data directories, or promote it"
    )]
    Refounded,
    #[error(
        "the old source is not deposed, so it, or the cluster that it follows, takes writes \
         too; {SPLIT_ADVICE}"
    )]
    NotDeposed,
    #[error(
        "the cluster at {0} was restored or recovered, and takes writes too; if it has replaced \
         this one, stop this one now, and otherwise stop that one"
    )]
    Replaced(String),
    #[error(
        "the source is deposed, because its standby {0:x} has taken its writes over; unless that \
         is lost too, follow it from empty data directories"
    )]
    DeposedBy(u64),
    #[error(
        "this cluster and its source follow each other, as after the return of an old volume; \
         promote the one with the later revision, unless the source follows a copy of this cluster"
    )]
    Ring,
    #[error("loading the snapshot needs {0} bytes free on the members' volumes; make room")]
    NoRoomToLoad(u64),
    #[error(
        "the old source does not know yet that this cluster has opened; if it is gone for good, \
         remove --follow, but after a promotion run `quoinctl move finish` first"
    )]
    NotReleased(#[source] Box<Self>),
    #[error("cannot store the source's snapshot in the data directory")]
    Io(#[from] std::io::Error),
    #[error(
        "the source's snapshot has {total_bytes} bytes, and the leader's volume can spare \
         {room_bytes} beyond a reserve of {} MiB; make room",
        reserve_bytes >> 20
    )]
    NoRoom {
        total_bytes: u64,
        room_bytes: u64,
        reserve_bytes: u64,
    },
    #[error("cannot read the source's snapshot")]
    Snapshot(#[from] ImportError),
    #[error(transparent)]
    Key(#[from] quoin_store::encryption::Error),
    #[error("this cluster did not commit a step")]
    Proposal(#[from] ProposalError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Store(#[from] mvcc::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Why a member does not serve a call. Only after `Unknown` and `Source` may a write have had an
/// effect.
#[derive(Debug)]
pub enum Refusal {
    /// The cluster has no whole copy of its source.
    Seeding,
    /// Only a standby's source serves this call.
    Standby,
    /// A standby has opened without this cluster.
    Deposed,
    /// A cut or a return did not end in time.
    Held,
    /// The source, or this cluster's quorum, did not answer.
    Unreachable,
    /// The copy of etcd's users and roles is too old to decide who may make the call.
    StaleUsers,
    /// etcd's reply to the write could exceed [`crate::MESSAGE_BYTES_MAX`].
    ReplyTooLarge,
    /// The write was sent, and its outcome is unknown.
    Unknown,
    /// The caller lacks a permission.
    Auth(quoin_state::auth::Error),
    /// The source's own refusal.
    Source(Status),
    /// The leader refused a call of the Move service, with this text.
    Leader(Option<Reason>, String),
}

impl Error {
    /// The stable name of this error, for the programs that act on it.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Busy => Some(Reason::MoveBusy),
            Self::Refounded => Some(Reason::Refounded),
            Self::Superseded => Some(Reason::Moving),
            _ => None,
        }
    }

    /// Whether the source answered with an error that ends in `text`, as etcd's clients tell
    /// errors.
    pub(crate) fn says(&self, text: &str) -> bool {
        self.status()
            .is_some_and(|status| status.message().ends_with(text))
    }

    pub(crate) fn status(&self) -> Option<&Status> {
        match self {
            Self::Call { status, .. } => Some(status),
            _ => None,
        }
    }

    pub(crate) fn code(&self) -> Option<tonic::Code> {
        self.status().map(Status::code)
    }

    /// Whether one of the calls that were sent together with the failed one may still arrive.
    pub(crate) fn may_leave_calls(&self) -> bool {
        matches!(
            self,
            Self::Call { .. }
                | Self::NotSent { .. }
                | Self::Silent { .. }
                | Self::Handshake { .. }
                | Self::Denied { .. }
                | Self::Fence(_)
        )
    }

    /// Whether a member is there, but does not accept this one's login or TLS.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Denied { .. } | Self::Handshake { .. } | Self::Closed(_)
        )
    }

    /// Whether a dial that failed like this leaves open if the member still runs.
    pub(crate) fn is_inconclusive(&self) -> bool {
        matches!(self, Self::Silent { .. } | Self::Call { .. })
    }

    /// Whether the log has voided a step, because a later session or phase had begun.
    pub(crate) fn is_void(&self) -> bool {
        matches!(
            self,
            Self::Proposal(ProposalError::Apply(ApplyError::Superseded))
        )
    }

    pub(crate) fn is_compacted(&self) -> bool {
        matches!(self, Self::Compacted(_)) || self.says("has been compacted")
    }
}

impl From<mvcc::FeedError> for Error {
    fn from(error: mvcc::FeedError) -> Self {
        match error {
            mvcc::FeedError::Compacted(revision) => Self::Compacted(revision),
            mvcc::FeedError::Store(error) => Self::Store(error),
        }
    }
}

/// Runs `work`, which waits for `what`, for `limit` at most.
pub(crate) async fn within<T>(
    limit: std::time::Duration,
    what: &'static str,
    work: impl Future<Output = T>,
) -> Result<T> {
    tokio::time::timeout(limit, work)
        .await
        .map_err(|_| Error::TimedOut(what))
}
