//! The etcd v3 API and Quoin's own replicated command as Rust types.
//!
//! Modules are named as the protobuf packages on the wire. Messages and
//! clients are generated once, structured ([`etcdserverpb`]). Servers
//! ([`server`]) are generated over the same requests, but their replies that
//! carry stored pairs use [`raw`]: there a pair is its stored encoding, sent
//! without being decoded. Both forms have the same bytes on the wire.
//!
//! `generated/` is committed and never edited; tests/tidy rewrites it.

mod codec;
pub mod raw;
pub mod reason;
mod redacted;
mod text;

/// The metadata key under which a reply to `Maintenance.Status` names the member's release of
/// Quoin. The reply's field `version` names etcd's API, from which clients derive features.
pub const VERSION_KEY: &str = "quoin-version";

/// The metadata key that a reply to `Maintenance.Status` has while an upgrade is not finalized.
pub const UPGRADE_PENDING_KEY: &str = "quoin-upgrade-pending";

/// The metadata key under which a reply to `Ancestry.Check` names the cluster's present point, as
/// `TERM.NONCE.REVISION` in decimal. It is absent while an upgrade is not finalized.
pub const POINT_KEY: &str = "quoin-point";

/// The metadata key under which that reply names the log index of the point, in decimal.
pub const POINT_INDEX_KEY: &str = "quoin-point-index";

/// Reads the value of [`POINT_KEY`].
#[must_use]
pub fn parse_point(text: &str) -> Option<quoinapipb::HistoryPoint> {
    let mut numbers = text.split('.');
    Some(quoinapipb::HistoryPoint {
        term: numbers.next()?.parse().ok()?,
        nonce: numbers.next()?.parse().ok()?,
        revision: numbers.next()?.parse().ok()?,
        index: 0,
    })
}

/// The metadata key under which a reply to `Ancestry.Check` names the other side of a move, by its
/// cluster id in decimal.
pub const SOURCE_ID_KEY: &str = "quoin-source-id";

/// The metadata key under which a reply to `Ancestry.Check` tells what a standby has last copied:
/// its source's timeline in the archive, and a [point](parse_point) for each of the last epochs,
/// newest first and separated by spaces. Term 0 is unknown.
pub const FOLLOWED_KEY: &str = "quoin-followed";

/// The metadata key under which a reply to `Ancestry.Check` tells from which timelines a cluster
/// was restored or recovered, nearest first. Each has the form of [`FOLLOWED_KEY`], and commas
/// separate them.
pub const SOURCES_KEY: &str = "quoin-sources";

/// Under [`FOLLOWED_KEY`] and [`SOURCES_KEY`], the nearest source if it had no timeline.
#[doc(hidden)]
pub const NAMELESS_SOURCE: &str = "- 0.0.0";

/// In the refusal of a time before all marks, if the cluster may have served by then all the same.
#[doc(hidden)]
pub const FIRST_MARKS_LOST: &str = "a leader was lost before it could date the first changes";

/// The metadata key under which a reply to `Maintenance.Status` repeats the member's metrics of its
/// quota, volumes and stalls, as `name=value` separated by spaces. Its port may lack `/metrics`.
pub const SPACE_KEY: &str = "quoin-space";

/// One more name under [`SPACE_KEY`]: 1 if the member would enable authentication, which is off.
#[doc(hidden)]
pub const AUTH_PENDING: &str = "auth_pending";

/// The metadata key that a reply to `Ancestry.Check` has if no cut has compared the cluster with
/// its source. Its value is `standby` or `promoted`.
pub const UNCOMPARED_KEY: &str = "quoin-uncompared";

/// The metadata key of a call of `Move.Act` that cuts from etcd. With the value `true`, the caller
/// confirms that only Quoin can write to etcd, and Quoin lifts its fence to keep etcd current.
pub const REVERSE_REPLICATION_KEY: &str = "quoin-reverse-replication";

/// The metadata key of a call of `Move.Act` with the milliseconds since the operator gave the
/// command. If the leader has received an `ABORT` in that time, it ends the command at once.
pub const COMMAND_AGE_KEY: &str = "quoin-command-age";

/// A member that does not serve yet answers only a connection that is marked as an inspection. In
/// plain text, the mark is this value of SETTINGS_MAX_CONCURRENT_STREAMS in the client's first
/// frame. Other servers lose nothing by it, because it limits only their pushes.
pub const INSPECTION_SETTING: u32 = u32::from_be_bytes(*b"QUOI");

/// Over TLS, the mark is this protocol beside `h2` in the client's ALPN list. No server selects it.
pub const INSPECTION_PROTOCOL: &str = "quoin-inspection";

/// Package mvccpb: key-value pairs and events.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    missing_debug_implementations,
    clippy::all,
    reason = "generated from proto/definitions/kv.proto, which carries the documentation"
)]
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// Package authpb: users, roles and permissions.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    reason = "generated from proto/definitions/auth.proto, which carries the documentation"
)]
pub mod authpb {
    include!("generated/authpb.rs");
}

/// Package etcdserverpb: the client API.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    missing_debug_implementations,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_imports,
    clippy::use_self,
    clippy::too_many_lines,
    reason = "generated from proto/definitions/rpc.proto, which carries the documentation"
)]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Package v3lockpb: server-side locks.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_imports,
    clippy::use_self,
    clippy::too_many_lines,
    reason = "generated from proto/definitions/lock.proto, which carries the documentation"
)]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// Package v3electionpb: server-side elections.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_imports,
    clippy::use_self,
    clippy::too_many_lines,
    reason = "generated from proto/definitions/election.proto, which carries the documentation"
)]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// Package grpc: the standard health service.
pub mod grpc {
    /// Package grpc.health.
    pub mod health {
        /// Package grpc.health.v1.
        #[allow(
            missing_docs,
            unreachable_pub,
            unused_qualifications,
            clippy::all,
            clippy::allow_attributes_without_reason,
            clippy::wildcard_imports,
            clippy::use_self,
            clippy::too_many_lines,
            reason = "generated from proto/definitions/health.proto"
        )]
        pub mod v1 {
            include!("generated/grpc.health.v1.rs");
        }
    }
}

/// Package quoinpb: what is replicated and stored, not part of the client API.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    reason = "generated from proto/definitions/internal.proto, which carries the documentation"
)]
pub mod quoinpb {
    include!("generated/quoinpb.rs");
}

/// Package quoinrepairpb: calls that etcd does not have.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_imports,
    clippy::use_self,
    clippy::too_many_lines,
    reason = "generated from proto/definitions/repair.proto, which carries the documentation"
)]
pub mod quoinrepairpb {
    include!("generated/quoinrepairpb.rs");
}

/// Package quoinapipb: history, revert and load statistics.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_imports,
    clippy::use_self,
    clippy::too_many_lines,
    reason = "generated from proto/definitions/quoin.proto, which carries the documentation"
)]
pub mod quoinapipb {
    include!("generated/quoinapipb.rs");
}

/// Server sides of the services, one module per package.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    missing_debug_implementations,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_imports,
    clippy::use_self,
    clippy::too_many_lines,
    reason = "generated from proto/definitions, which carry the documentation"
)]
pub mod server {
    /// Services of package etcdserverpb.
    pub mod etcdserverpb {
        include!("generated/server/etcdserverpb.rs");
    }
    /// Service of package v3lockpb.
    pub mod v3lockpb {
        include!("generated/server/v3lockpb.rs");
    }
    /// Service of package v3electionpb.
    pub mod v3electionpb {
        include!("generated/server/v3electionpb.rs");
    }
    /// Service of package quoinrepairpb.
    pub mod quoinrepairpb {
        include!("generated/server/quoinrepairpb.rs");
    }
    /// Service of package quoinapipb.
    pub mod quoinapipb {
        include!("generated/server/quoinapipb.rs");
    }

    /// Service of package grpc.health.v1.
    pub mod health {
        include!("generated/server/grpc.health.v1.rs");
    }
}
