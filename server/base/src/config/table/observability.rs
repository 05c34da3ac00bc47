//! Flags of logs, metrics, warnings, checks and the unsafe ones.

use super::Kind::{Bool, Duration, Gates, Ignored, Level, Text, Unsigned, Urls};
use super::{Flag, honoured, ineffective, quoin_only};

pub(super) const OBSERVABILITY: &[Flag] = &[
    honoured(
        "listen-metrics-urls",
        Urls,
        "",
        "Extra listeners for /metrics and health.",
    ),
    honoured(
        "metrics",
        Text,
        "basic",
        "'extensive' adds latency histograms of gRPC calls.",
    ),
    honoured(
        "enable-pprof",
        Bool,
        "false",
        "Serve profiles below /debug/pprof/ on client ports.",
    ),
    honoured(
        "logger",
        Text,
        "zap",
        "Only 'zap', the JSON line format, exists.",
    ),
    honoured(
        "log-outputs",
        Text,
        "default",
        "'stderr', 'stdout', 'systemd/journal', paths or file:// URLs, comma separated.",
    ),
    honoured(
        "log-level",
        Level,
        "info",
        "debug, info, warn, error, panic or fatal.",
    ),
    honoured("log-format", Text, "json", "'json' or 'console'."),
    honoured(
        "enable-log-rotation",
        Bool,
        "false",
        "Rotate a single log file.",
    ),
    honoured(
        "log-rotation-config-json",
        Text,
        "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}",
        "Limits of the rotation: maxsize in MiB, maxage in days; 0 keeps all backups.",
    ),
    honoured(
        "warning-unary-request-duration",
        Duration,
        "300ms",
        "Log a unary call that takes longer.",
    ),
    honoured(
        "warning-apply-duration",
        Duration,
        "100ms",
        "Log an apply that takes longer.",
    ),
    quoin_only(
        "audit-log",
        Text,
        "",
        "file for a JSON line per write, administrative call and refusal.",
    ),
    quoin_only(
        "enable-console",
        Bool,
        "false",
        "serve the web console at /console on client ports.",
    ),
    honoured(
        "enable-distributed-tracing",
        Bool,
        "false",
        "Export spans of calls by OTLP over gRPC.",
    ),
    honoured(
        "distributed-tracing-address",
        Text,
        "localhost:4317",
        "The receiver of spans, without TLS.",
    ),
    honoured(
        "distributed-tracing-service-name",
        Text,
        "etcd",
        "service.name of the spans.",
    ),
    honoured(
        "distributed-tracing-instance-id",
        Text,
        "",
        "service.instance.id of the spans; --name by default.",
    ),
    honoured(
        "distributed-tracing-sampling-rate",
        super::Kind::Signed,
        "0",
        "Calls per million that are traced; one with a traceparent follows that.",
    ),
];

pub(super) const FEATURES: &[Flag] = &[
    honoured(
        "watch-progress-notify-interval",
        Duration,
        "0s",
        "Progress of silent watches; 0: 10m.",
    ),
    honoured(
        "feature-gates",
        Gates,
        "",
        "Name=bool,... switches of features.",
    ),
    honoured(
        "corrupt-check-time",
        Duration,
        "0s",
        "Period of comparing what members have stored.",
    ),
    honoured(
        "compact-hash-check-time",
        Duration,
        "1m",
        "Only with gate CompactHashCheck.",
    ),
    ineffective(
        "downgrade-check-time",
        Duration,
        "5s",
        "Period of a check that only etcd makes.",
    ),
];

pub(super) const UNSAFE: &[Flag] = &[
    honoured(
        "force-new-cluster",
        Bool,
        "false",
        "Make a one-member cluster of old data, at every start with it.",
    ),
    quoin_only(
        "force-new-cluster-bump-amount",
        Unsigned,
        "0",
        "Revisions that --force-new-cluster skips and compacts, so that watchers list again.",
    ),
    honoured(
        "unsafe-no-fsync",
        Bool,
        "false",
        "Never sync to disk: loses data in a crash.",
    ),
];

/// No-ops that etcd still accepts and does not list.
pub(super) const HIDDEN: &[Flag] = &[
    obsolete("cluster-active-size"),
    obsolete("cluster-remove-delay"),
    obsolete("cluster-sync-interval"),
    obsolete("config"),
    obsolete("force"),
    obsolete("max-result-buffer"),
    obsolete("max-retry-attempts"),
    obsolete("peer-heartbeat-interval"),
    obsolete("peer-election-timeout"),
    obsolete("retry-interval"),
    obsolete("snapshot"),
    obsolete("v"),
    obsolete("vv"),
    obsolete("test.coverprofile"),
    obsolete("test.outputdir"),
];

const fn obsolete(name: &'static str) -> Flag {
    ineffective(name, Ignored, "", "etcd ignores it too.")
}
