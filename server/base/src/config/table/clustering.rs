//! Flags of membership, bootstrap and compaction.

use super::Kind::{Bool, Duration, QuotedWord, Signed, Text, Unsigned, Urls, Word};
use super::{Flag, honoured, ineffective, quoin_only};

pub(super) const CLUSTERING: &[Flag] = &[
    honoured(
        "initial-advertise-peer-urls",
        Urls,
        "http://localhost:2380",
        "Peer URLs told to the other members on first boot.",
    ),
    honoured(
        "advertise-client-urls",
        Urls,
        "http://localhost:2379",
        "Client URLs published to clients.",
    ),
    honoured(
        "initial-cluster",
        Text,
        "",
        "name=peer-url,... of all members, for first boot.",
    ),
    honoured(
        "initial-cluster-state",
        Word(&["new", "existing"]),
        "new",
        "First boot creates a cluster ('new') or joins one ('existing').",
    ),
    honoured(
        "initial-cluster-token",
        Text,
        "etcd-cluster",
        "Mixed into ids on first boot.",
    ),
    quoin_only(
        "manage-membership",
        Bool,
        "false",
        "With an empty data-dir, ask the peers whether to bootstrap, join or rejoin the cluster.",
    ),
    quoin_only(
        "self-repair",
        Bool,
        "false",
        "Replace damaged data by the other members', at most once a day.",
    ),
    quoin_only(
        "restore-from",
        Text,
        "",
        "Archive from which managed members bootstrap their cluster, if --archive has no history.",
    ),
    quoin_only(
        "forbid-empty-cluster",
        Bool,
        "false",
        "Managed members that have lost all volumes restore --archive, and otherwise wait.",
    ),
    honoured(
        "strict-reconfig-check",
        Bool,
        "true",
        "Refuse changes that endanger the quorum.",
    ),
    ineffective(
        "pre-vote",
        Bool,
        "true",
        "quoin always asks for pre-votes before it raises the term.",
    ),
    quoin_only(
        "leader-priority",
        Unsigned,
        "1",
        "0 to 255; the healthy voter with the highest leads, and 0 leads only to hand over.",
    ),
    honoured(
        "max-learners",
        Signed,
        "1",
        "Learners allowed in the cluster.",
    ),
    honoured(
        "auto-compaction-mode",
        Text,
        "periodic",
        "'periodic' or 'revision'.",
    ),
    honoured(
        "auto-compaction-retention",
        Text,
        "0",
        "Hours, duration or revisions kept; 0 is off.",
    ),
    honoured(
        "compaction-batch-limit",
        Signed,
        "0",
        "Keys per compaction step; 0 is 1000.",
    ),
    honoured(
        "compaction-sleep-interval",
        Duration,
        "0s",
        "Pause between steps; 0 is 10ms.",
    ),
    ineffective(
        "v2-deprecation",
        QuotedWord(&[
            "write-only",
            "write-only-skip-check",
            "write-only-drop-data",
            "gone",
        ]),
        "write-only",
        "Deprecated in etcd; there is no v2 store.",
    ),
];

pub(super) const DISCOVERY: &[Flag] = &[
    honoured(
        "discovery-token",
        Text,
        "",
        "Name of the new cluster in the registry of v3 discovery.",
    ),
    honoured(
        "discovery-endpoints",
        Text,
        "",
        "Client addresses of that registry: an etcd or quoin cluster.",
    ),
    honoured(
        "discovery-dial-timeout",
        Duration,
        "2s",
        "Limit of connecting to the registry; 0 is none.",
    ),
    honoured(
        "discovery-request-timeout",
        Duration,
        "5s",
        "Limit of one request to the registry; 0 is none.",
    ),
    honoured(
        "discovery-keepalive-time",
        Duration,
        "2s",
        "Interval of pings to the registry, at least 10s; 0 sends none.",
    ),
    honoured(
        "discovery-keepalive-timeout",
        Duration,
        "6s",
        "Time that the registry has to answer a ping.",
    ),
    honoured(
        "discovery-insecure-transport",
        Bool,
        "true",
        "False uses TLS for endpoints without a scheme.",
    ),
    honoured(
        "discovery-insecure-skip-tls-verify",
        Bool,
        "false",
        "Do not verify the registry's certificate.",
    ),
    honoured(
        "discovery-cert",
        Text,
        "",
        "Client certificate for the registry.",
    ),
    honoured("discovery-key", Text, "", "Key of that certificate."),
    honoured(
        "discovery-cacert",
        Text,
        "",
        "CA bundle that verifies the registry.",
    ),
    honoured(
        "discovery-user",
        Text,
        "",
        "user[:password] at the registry.",
    ),
    honoured("discovery-password", Text, "", "Password of that user."),
    ineffective(
        "discovery-fallback",
        Word(&["exit", "proxy"]),
        "exit",
        "Belongs to v2 discovery, which quoin does not have.",
    ),
    honoured(
        "discovery-srv",
        Text,
        "",
        "DNS domain whose SRV records list the initial cluster.",
    ),
    honoured(
        "discovery-srv-name",
        Text,
        "",
        "Suffix of that service: _etcd-server-NAME._tcp.",
    ),
];
