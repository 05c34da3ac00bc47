//! Errors of finding a member's identity: in its file, by discovery, or by joining.
//!
//! The server's `bootstrap` raises most of them. They are defined here because
//! [`crate::OfflineError`] carries the same public type.

use std::io;

use crate::identity::FORMAT;

/// Why it is not known who this member is.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The initial cluster does not describe this member.
    #[error("{0}")]
    FirstBoot(String),
    /// DNS does not tell the initial cluster.
    #[error("error setting up initial cluster: {0}")]
    Discovery(#[from] DiscoveryError),
    /// The cluster cannot be joined.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A running cluster knows this member: its data is gone. Text: etcd 3.7.
    #[error("member {member_id:x} has already been bootstrapped")]
    Bootstrapped {
        /// The id that the initial cluster gives it.
        member_id: u64,
    },
    /// A running cluster knows this member, and its log is gone: so are the votes given
    /// and the entries acknowledged in it.
    #[error(
        "{path} holds no log, but the cluster knows that member {member_id:x} has run; put the \
         log back, or remove the member and add it anew. First check the mount and --wal-dir"
    )]
    LogMissing {
        /// The directory of the log.
        path: String,
        /// Its id.
        member_id: u64,
    },
    /// The file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// The file is not one of ours.
    #[error(
        "{path} is damaged: {reason}; restore it from a backup, or move the data directory aside \
         and add the member anew"
    )]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A later build wrote it.
    #[error(
        "{path} has format {found}, this build reads {FORMAT}: start the version of quoin that \
         wrote it, or a later one"
    )]
    Newer {
        /// The file.
        path: String,
        /// Its format.
        found: u32,
    },
}

/// Why DNS does not tell the initial cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// Neither service is known.
    #[error("{}", .0.join("\n"))]
    NotFound(Vec<String>),
    /// No record has one of this member's addresses.
    #[error("cannot find local etcd member \"{name}\" in SRV records")]
    NotListed {
        /// `--name`.
        name: String,
    },
    /// This member is listed with another scheme than it advertises.
    #[error("bootstrap at {listed} from DNS has scheme mismatch with expected peer {advertised}")]
    Scheme {
        /// The URL that the record makes.
        listed: String,
        /// `--initial-advertise-peer-urls`.
        advertised: String,
    },
    /// A record does not make a URL.
    #[error("SRV record {target}:{port}: {reason}")]
    Target {
        /// Host name.
        target: String,
        /// TCP port.
        port: u16,
        /// What is wrong with it.
        reason: String,
    },
    /// The registry of v3 discovery refuses.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The lookup itself broke off.
    #[error("the lookup did not end: {0}")]
    Aborted(String),
}

/// Why a cluster cannot be joined.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The initial cluster names nobody else.
    #[error(
        "--initial-cluster names no other member to ask for the cluster; list the existing \
         members and their peer URLs too"
    )]
    Alone,
    /// Nobody answers.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from \
         the given URLs ({reason})"
    )]
    NoPeer {
        /// What became of the last question.
        reason: String,
    },
    /// The cluster to be joined is one of etcd.
    #[error("cannot join: the peer at {url} is an etcd; {MIGRATION_ADVICE}")]
    Etcd {
        /// Its peer URL.
        url: String,
    },
    /// Peers belong to different clusters.
    #[error(
        "peers of --initial-cluster belong to different clusters: {one} to {first:x}, {other} to \
         {second:x}; list the members of one cluster only"
    )]
    DifferentClusters {
        /// A peer.
        one: String,
        /// Its cluster.
        first: u64,
        /// Another peer.
        other: String,
        /// Its cluster.
        second: u64,
    },
    /// This member has run in this cluster before, and its data is gone: it has
    /// forgotten its votes. Text: etcd 3.7, which says so of a new cluster only.
    #[error("member {member_id:x} has already been bootstrapped")]
    Bootstrapped {
        /// Its id.
        member_id: u64,
    },
    /// The cluster has other members than the initial cluster names.
    #[error(
        "error validating peerURLs {roster}: {problem}; --initial-cluster must name the members \
         of cluster {cluster:x} and this one, which `member add` has to have added"
    )]
    Mismatch {
        /// The members as the cluster knows them.
        roster: String,
        /// What does not match.
        problem: String,
        /// The cluster.
        cluster: u64,
    },
}

/// Why the registry does not give this member an initial cluster. Trying again does not help.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// The token has no size.
    #[error(
        "failed to join discovery cluster (discovery: size key not found); put the number of \
         members into {0}"
    )]
    SizeNotFound(String),
    /// The size is not a number in range.
    #[error(
        "failed to join discovery cluster (discovery: size key is bad); {0} must hold a number \
         from 1 to {REGISTRY_SIZE_MAX}"
    )]
    BadSize(String),
    /// Enough other members have registered.
    #[error("failed to join discovery cluster (discovery: cluster is full)")]
    Full,
    /// An entry has a URL that does not parse.
    #[error("failed to join discovery cluster (discovery: invalid peer URL): {0}")]
    InvalidUrl(String),
    /// Two entries have one name.
    #[error(
        "failed to join discovery cluster: another member has registered the name {0:?}; give \
         each member its own --name"
    )]
    NameTaken(String),
    /// The TLS files or the credentials are wrong.
    #[error("failed to join discovery cluster ({0})")]
    Access(String),
    /// Discovery only forms new clusters.
    #[error("discovery URL should not be set when joining existing initial cluster")]
    Existing,
}

/// Why an etcd cannot be a peer, and what to do instead.
pub const MIGRATION_ADVICE: &str = "etcd and quoin members cannot form one cluster. To \
    migrate, stop the writers, run `etcdctl snapshot save`, make every member of a new cluster \
    from that file with `quoinctl import --from-etcd`, and move the clients there. To move \
    without a stop, start a separate cluster with --follow";

/// More members than a cluster can have.
pub const REGISTRY_SIZE_MAX: usize = 128;
