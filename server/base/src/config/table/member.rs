//! Flags of the member itself, its storage and its limits.

use super::Kind::{Bool, Duration, Signed, Text, Unsigned, Unsigned32, Urls, Word};
use super::{Flag, honoured, ineffective, quoin_only};

pub(super) const MEMBER: &[Flag] = &[
    honoured(
        "name",
        Text,
        "default",
        "Name of this member, unique in the cluster.",
    ),
    honoured(
        "data-dir",
        Text,
        "",
        "Directory of this member's data; '<name>.etcd' if empty.",
    ),
    honoured(
        "wal-dir",
        Text,
        "",
        "Directory of the write-ahead log, if not below the data-dir.",
    ),
    quoin_only(
        "adopt-etcd-data",
        Bool,
        "false",
        "convert the data-dir of a single etcd in place, keeping etcd's files.",
    ),
    honoured(
        "listen-peer-urls",
        Urls,
        "http://localhost:2380",
        "Where members are accepted.",
    ),
    honoured(
        "listen-client-urls",
        Urls,
        "http://localhost:2379",
        "Where clients are accepted.",
    ),
    honoured(
        "listen-client-http-urls",
        Urls,
        "",
        "HTTP-only client listeners; others: gRPC only.",
    ),
    honoured(
        "heartbeat-interval",
        Unsigned,
        "100",
        "Milliseconds between a leader's heartbeats.",
    ),
    honoured(
        "election-timeout",
        Unsigned,
        "1000",
        "Milliseconds of silence before an election.",
    ),
    ineffective(
        "initial-election-tick-advance",
        Bool,
        "true",
        "Shortens etcd's first election wait.",
    ),
    honoured(
        "snapshot-count",
        Unsigned,
        "10000",
        "Applied entries between two checkpoints that let the log shrink.",
    ),
    honoured(
        "snapshot-catchup-entries",
        Unsigned,
        "5000",
        "Log entries kept behind a checkpoint for slow followers.",
    ),
    ineffective(
        "max-snapshots",
        Unsigned,
        "5",
        "Snapshot files kept; quoin keeps one (deprecated).",
    ),
    ineffective(
        "max-wals",
        Unsigned,
        "5",
        "Log files kept; see --wal-kept-bytes.",
    ),
    honoured(
        "config-file",
        Text,
        "",
        "YAML file; every other flag and variable is then ignored.",
    ),
    honoured("version", Bool, "false", "Print the version and exit."),
];

pub(super) const STORAGE: &[Flag] = &[
    quoin_only(
        "manage-space",
        Bool,
        "false",
        "Compact early when the store nears its quota, and clear NOSPACE once it has room.",
    ),
    honoured(
        "quota-backend-bytes",
        Signed,
        "0",
        "Database bound; 0 is 2 GiB, negative is none.",
    ),
    quoin_only(
        "backend-engine",
        Word(&["auto", "redb", "sled", "memory"]),
        "auto",
        "engine that stores the data (auto: that of the data directory, redb in a \
         new one; redb, sled; memory for tests).",
    ),
    quoin_only(
        "memory-limit",
        Text,
        "auto",
        "memory that caches and budgets are sized for, such as 512MiB (auto: the limit \
         of the cgroup, else the machine's memory).",
    ),
    quoin_only(
        "backend-hot-bytes",
        Unsigned,
        "134217728",
        "not yet checkpointed bytes in memory, past which writes are slowed (by \
         default at most 1/8 of --memory-limit).",
    ),
    quoin_only(
        "backend-cache-bytes",
        Unsigned,
        "67108864",
        "stored blocks cached for reads (by default at most 1/16 of --memory-limit).",
    ),
    quoin_only(
        "backend-scrub-interval",
        Duration,
        "6h",
        "pause between two background checks of all stored data; 0: no checks.",
    ),
    quoin_only(
        "backend-scrub-rate",
        Unsigned,
        "4194304",
        "bytes per second that such a check reads at most; 0: no checks.",
    ),
    quoin_only(
        "wal-kept-bytes",
        Unsigned,
        "268435456",
        "log bytes kept at most behind a checkpoint for slow followers.",
    ),
    quoin_only(
        "wal-segment-bytes",
        Unsigned,
        "67108864",
        "greatest length of a file of the log, 8192 to 1073741824.",
    ),
    quoin_only(
        "state-digest-interval",
        Duration,
        "5s",
        "how often the leader lets all members compare their states, if anything was applied; \
         0: only every 1024 entries.",
    ),
    ineffective(
        "backend-bbolt-freelist-type",
        Text,
        "map",
        "Tunes bbolt, which quoin does not use.",
    ),
    ineffective(
        "backend-batch-interval",
        Duration,
        "0s",
        "Tunes bbolt, which quoin does not use.",
    ),
    ineffective(
        "backend-batch-limit",
        Signed,
        "0",
        "Tunes bbolt, which quoin does not use.",
    ),
    honoured(
        "memory-mlock",
        Bool,
        "false",
        "Keep the process out of swap; needs CAP_IPC_LOCK or no limit on locked memory.",
    ),
    honoured(
        "bootstrap-defrag-threshold-megabytes",
        Unsigned,
        "0",
        "Defragment at start if at least this much would be freed; 0: never.",
    ),
];

pub(super) const REQUESTS: &[Flag] = &[
    honoured(
        "max-txn-ops",
        Unsigned,
        "128",
        "Operations in one branch of a transaction.",
    ),
    honoured(
        "max-request-bytes",
        Unsigned,
        "1572864",
        "Bytes of one request.",
    ),
    honoured(
        "max-concurrent-streams",
        Unsigned32,
        "4294967295",
        "Streams at a time on one client connection.",
    ),
    quoin_only(
        "client-stall-timeout",
        Duration,
        "30s",
        "how long a client may stall in the middle of a request or a reply.",
    ),
    quoin_only(
        "rpc-threads",
        Text,
        "auto",
        "threads that serve clients beside the Raft thread, 'auto' or a number; 0: the Raft \
         thread serves them. 'auto' is 0 on up to two processors, and otherwise two fewer than \
         the processors, from 2 to 16.",
    ),
    ineffective(
        "grpc-keepalive-min-time",
        Duration,
        "5s",
        "Clients pinging faster are sent away by etcd; quoin answers every ping.",
    ),
    honoured(
        "grpc-keepalive-interval",
        Duration,
        "2h",
        "Silence before the server pings.",
    ),
    honoured(
        "grpc-keepalive-timeout",
        Duration,
        "20s",
        "Wait for the answer to a ping.",
    ),
    honoured(
        "socket-reuse-port",
        Bool,
        "false",
        "Share listen ports between processes.",
    ),
    honoured(
        "socket-reuse-address",
        Bool,
        "false",
        "Rebind ports in TIME_WAIT; always on.",
    ),
    ineffective(
        "raft-read-timeout",
        Duration,
        "5s",
        "Read timeout of etcd's peer connections.",
    ),
    ineffective(
        "raft-write-timeout",
        Duration,
        "5s",
        "Write timeout of etcd's peer connections.",
    ),
    honoured(
        "enable-grpc-gateway",
        Bool,
        "true",
        "Serve the JSON gateway.",
    ),
];

pub(super) const ARCHIVE: &[Flag] = &[
    quoin_only(
        "archive",
        Text,
        "",
        "Back up continuously to file:///PATH or s3://BUCKET/PREFIX, the same on all members.",
    ),
    quoin_only(
        "archive-interval",
        Duration,
        "10s",
        "How often the leader uploads changes; a disaster loses about this much.",
    ),
    quoin_only(
        "archive-base-interval",
        Duration,
        "24h",
        "How often the leader uploads the whole state.",
    ),
    quoin_only(
        "archive-retention",
        Duration,
        "336h",
        "How far back the archive reaches, such as 36h or 14d; 0 deletes nothing.",
    ),
    quoin_only(
        "archive-check-interval",
        Duration,
        "6h",
        "How often the leader reads back what a restore would read; 0: never.",
    ),
    quoin_only(
        "archive-check-rate",
        Unsigned,
        "8388608",
        "Bytes per second that the leader reads back at most.",
    ),
];

pub(super) const FOLLOW: &[Flag] = &[
    quoin_only(
        "follow",
        Text,
        "",
        "Client URLs of all members of the etcd or Quoin that this cluster copies and follows.",
    ),
    quoin_only(
        "follow-cacert",
        Text,
        "",
        "CA bundle that verifies the followed cluster; the system's if empty.",
    ),
    quoin_only(
        "follow-cert",
        Text,
        "",
        "Client certificate for the followed cluster.",
    ),
    quoin_only("follow-key", Text, "", "Key of that certificate."),
    quoin_only(
        "follow-user",
        Text,
        "",
        "User with the role root there, as name or name:password.",
    ),
    quoin_only(
        "follow-password",
        Text,
        "",
        "Password of that user; its variable keeps it out of the process list.",
    ),
];
