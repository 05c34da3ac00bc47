//! The items of the lower crates that are part of this crate's public interface.
//!
//! They are listed by name: whatever else those crates make public serves only the next layer,
//! and may change in any release.

/// Parts without domain knowledge that two or more layers use.
pub mod base {
    pub use quoin_base::{
        atomic_file, blocking, budget, connection, error_chain, interval_map, key_range, revision,
        sharded_map, task_set, version,
    };
}

/// Everything an operator can set, resolved once at start.
pub mod config {
    pub use quoin_base::config::{
        ADVERTISE_CLIENT_URLS_UNSET, API_VERSION, ArchiveConfig, ArchiveUrl, ArchiveUrlError,
        AuthToken, AutoCompaction, BackendConfig, BootstrapMember, ClusterState, CorsOrigins,
        Engine, ExtendedConfig, FeatureGate, FeatureGates, FollowConfig, FollowLogin,
        InitialMember, JwtOptions, Keepalive, LoadError, Loaded, LogFormat, LogLevel, LogOutput,
        LogRotation, LogsConfig, MemoryConfig, Notice, NoticeLevel, Quota, RegistryConfig,
        RegistryLogin, Scheme, ServerConfig, Stage, TlsConfig, TlsEndpoint, TracesConfig, Url,
        UrlError, cluster_id, format_duration, help_text, load, member_id, note_no_effect,
        shown_arguments, start_line, usage_text, version_text,
    };
}

/// Log lines and metrics.
pub mod telemetry {
    pub use quoin_base::telemetry::{logs, metrics};
}

/// The store below MVCC: records by revision, and small tables.
pub mod backend {
    pub use quoin_store::backend::{
        Applied, Backend, BatchTransaction, Config, Digest, Durability, EngineKind, Error, Ground,
        Identity, Pump, ReadTransaction, RecordInfo, Recovered, ScrubCounters, SimulatedDisk,
        SimulatedEngine, Sizes, Snapshot, Staging, StreamWriter, Table, Unlogged, fuzzing,
    };
}

/// Multi-version keys: the rules of revisions over a backend of records.
pub mod mvcc {
    pub use quoin_store::mvcc::{
        Changes, ChangesQuery, Commit, CompactionProgress, Deleted, Difference, Error, Event,
        EventKind, HashKv, HistoryPin, KeyInfo, Previous, REVISION_EVENTS_MAX, RangeQuery,
        RangeResult, ReadTransaction, RevisionFilter, Scan, SortOrder, SortTarget, Store, Totals,
        VisitEntry, WriteTransaction, compacted_row, record,
    };
}

/// Encryption at rest: key files, a member's data keys, and sealed backups.
pub mod encryption {
    pub use quoin_store::encryption::{
        BackupWriter, Error, KeyFile, Keyring, create_key_file, rotate_key_file,
    };
}

/// The file format of bbolt, the store below etcd: read and written.
pub mod bbolt {
    pub use quoin_store::bbolt::{
        Bucket, Builder, Database, Layout, ReadError, Source, WriteError, measure, write,
    };
}

/// etcd's database file: the state of a store, out and in.
pub mod etcd_file {
    pub use quoin_store::etcd_file::{
        Changes, EtcdFile, EtcdWal, Export, ExportError, FileStatus, Import, ImportError,
        TRAILER_BYTES, WalCheck,
    };
}

/// Watch: changes of keys as they happen, and as they happened.
pub mod watch {
    pub use quoin_state::watch::{
        Body, Changes, ChangesLimits, Config, Create, History, HistoryError, Hub, MetricsSnapshot,
        Published, Refusal, Response, StreamError, WatchStream,
    };
}

/// Leases: keys that die with their owner.
pub mod lease {
    pub use quoin_state::lease::{
        Config, DueCheckpoint, GrantError, Granted, LeaseInfo, LeaseNotFound, LeaseRow, Lessor,
        RecoverError, Remaining, RenewError, Renewal, Revoked, TTL_SECONDS_MAX,
    };
}

/// Load statistics: the hottest keys, prefixes, clients and users, in fixed memory.
#[doc(hidden)]
pub mod top {
    pub use quoin_state::top::measure_recording;
}

/// Work on data directories while no member runs on them.
pub mod offline {
    pub use quoin_offline::{
        BackupWriter, Changes, Electorate, EtcdError, EtcdFile, EtcdPlan, EtcdSource, ExportError,
        FileStatus, Founder, HashCheck, HashKv, Import, ImportError, KeyFile, NewDirectory,
        OfflineError, Plan, Position, Progress, Recovery, Report, Restarted, Source, StateExport,
        Unfinished, Verdict, WalCheck, adopt_etcd_data, create_key_file, defragment_directory,
        discard_unfinished_on_signal, etcd_file_hash, etcd_file_status, rotate_key_file,
    };
}
