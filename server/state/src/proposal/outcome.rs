//! What applying a command came to.

use prost::Message;
use quoin_proto::{etcdserverpb::AlarmMember, raw::response_op::Response};
use quoin_store::mvcc::change_set::Position;

use super::KeysReply;

/// The outcome of a command, ready to be sent: headers are complete.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// A put, a deletion or a transaction.
    Keys(KeysReply),
    /// The compact revision moved; `revision` is the store's revision.
    Compaction {
        /// Current revision of the store.
        revision: i64,
    },
    /// A lease was granted.
    LeaseGrant {
        /// Its id.
        id: i64,
        /// Time to live granted, seconds.
        ttl: i64,
        /// Current revision of the store.
        revision: i64,
    },
    /// A lease was revoked; `revision` is the one after its keys were deleted.
    LeaseRevoke {
        /// Current revision of the store.
        revision: i64,
    },
    /// Alarms listed, raised or cleared.
    Alarm {
        /// The alarms the request is about.
        alarms: Vec<AlarmMember>,
        /// Current revision of the store.
        revision: i64,
    },
    /// An auth command was applied.
    Auth {
        /// Log index of its entry.
        index: u64,
        /// Current revision of the store.
        revision: i64,
    },
    /// A revert was made; the counts are those of its reply.
    Revert {
        /// Current revision of the store.
        revision: i64,
        /// Keys written.
        put: i64,
        /// Keys deleted.
        deleted: i64,
        /// Keys whose lease has ended.
        lease_gone: i64,
    },
    /// A command without a reply of its own.
    Done,
}

impl Outcome {
    /// Bytes of the reply's message without its pairs, 0 where there is none yet.
    pub fn encoded_len(&self) -> usize {
        let Self::Keys(reply) = self else { return 0 };
        match &reply.response {
            Response::ResponseRange(response) => response.encoded_len(),
            Response::ResponsePut(response) => response.encoded_len(),
            Response::ResponseDeleteRange(response) => response.encoded_len(),
            Response::ResponseTxn(response) => response.encoded_len(),
        }
    }
}

/// Why a command had no effect. The log position is consumed all the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The revision is below the compact revision.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is above the current one.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// No such lease.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease id is in use.
    #[error("lease already exists")]
    LeaseExists,
    /// The time to live is above the maximum.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// An `ignore_*` put on a key that does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// The NOSPACE alarm is active, or this command went over the quota.
    #[error("database space exceeded")]
    NoSpace,
    /// The CORRUPT alarm is active.
    #[error("corrupt cluster")]
    Corrupt,
    /// A key of a revert changed after its caller had looked.
    #[error("a key changed at revision {revision}")]
    Changed {
        /// The key.
        key: bytes::Bytes,
        /// The revision that changed it.
        revision: i64,
    },
    /// A revert is over its limits.
    #[error("the revert is too large")]
    RevertTooLarge,
    /// Another cluster takes the writes in this phase of a move.
    #[error("this cluster takes no changes in this phase of a move")]
    Moved,
    /// The old etcd would not get a change of users or roles.
    #[error("users and roles cannot change while the way back to etcd is open")]
    WayBackOpen,
    /// A command of the archive or of a move is from an earlier term, timeline or phase.
    #[error("the leader, the timeline or the phase has changed")]
    Superseded,
    /// Foreign changes do not begin where the store is.
    #[error("the changes do not continue from revision {}", reached.revision)]
    ForeignGap {
        /// The next command must have the changes after this position.
        reached: Position,
    },
    /// A foreign change is malformed, or follows from another state than this one.
    #[error("revision {revision} cannot be applied: {reason}")]
    ForeignMismatch {
        /// The source's revision.
        revision: i64,
        /// The check that failed.
        reason: &'static str,
    },
    /// The caller lacks a permission, or an auth command breaks a rule.
    #[error(transparent)]
    Auth(#[from] crate::auth::Error),
    /// The store failed; the member stops.
    #[error("store: {reason}")]
    Store {
        /// What it said.
        reason: String,
    },
    /// A read that must not wait for the disk would have to.
    #[error("not in memory")]
    NotInMemory,
    /// This build does not know the command.
    #[error("the command is of a kind this build does not know")]
    Unknown,
}

/// What a waiting request is told.
pub type Reply = Result<Outcome, ApplyError>;
