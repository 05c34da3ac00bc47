//! Flags of etcd 3.4 to 3.6 that 3.7 lacks, so that their command lines start Quoin.
//!
//! A renamed flag sets its successor (`config::older_etcd`). A dropped one has no default, so the
//! warning names it with any value. `--help` lists neither.
//! Source: the flags of etcd 3.4.23, 3.5.16 and 3.6.18.

use super::Kind::{Bool, Duration, Signed, Text, Unsigned};
use super::{Flag, Kind, honoured, ineffective};
use crate::config::FeatureGate;

/// A flag that has another name in etcd 3.7.
pub(crate) struct Renamed {
    pub(crate) flag: Flag,
    pub(crate) successor: Successor,
}

/// What a renamed flag sets.
pub(crate) enum Successor {
    /// The flag of this name, to the same value.
    Flag(&'static str),
    /// This feature gate.
    Gate(FeatureGate),
    /// `--log-level=debug`, if the value is true.
    DebugLevel,
}

pub(crate) const RENAMED: &[Renamed] = &[
    renamed("debug", Bool, Successor::DebugLevel),
    renamed("log-output", Text, Successor::Flag("log-outputs")),
    gate(
        "experimental-compact-hash-check-enabled",
        FeatureGate::CompactHashCheck,
    ),
    gate(
        "experimental-enable-lease-checkpoint",
        FeatureGate::LeaseCheckpoint,
    ),
    gate(
        "experimental-initial-corrupt-check",
        FeatureGate::InitialCorruptCheck,
    ),
    gate(
        "experimental-stop-grpc-service-on-defrag",
        FeatureGate::StopGrpcServiceOnDefrag,
    ),
    graduated(
        "experimental-bootstrap-defrag-threshold-megabytes",
        Unsigned,
    ),
    graduated("experimental-compact-hash-check-time", Duration),
    graduated("experimental-compaction-batch-limit", Signed),
    graduated("experimental-compaction-sleep-interval", Duration),
    graduated("experimental-corrupt-check-time", Duration),
    graduated("experimental-distributed-tracing-address", Text),
    graduated("experimental-distributed-tracing-instance-id", Text),
    graduated("experimental-distributed-tracing-sampling-rate", Signed),
    graduated("experimental-distributed-tracing-service-name", Text),
    graduated("experimental-enable-distributed-tracing", Bool),
    graduated("experimental-memory-mlock", Bool),
    graduated("experimental-peer-skip-client-san-verification", Bool),
    graduated("experimental-snapshot-catchup-entries", Unsigned),
    graduated("experimental-warning-apply-duration", Duration),
    graduated("experimental-warning-unary-request-duration", Duration),
    graduated("experimental-watch-progress-notify-interval", Duration),
];

pub(super) const DROPPED: &[Flag] = &[
    dropped("discovery", Text, NO_V2_DISCOVERY),
    dropped("discovery-proxy", Text, NO_V2_DISCOVERY),
    dropped("enable-v2", Bool, NO_V2_API),
    dropped("experimental-enable-v2v3", Text, NO_V2_API),
    dropped("experimental-backend-bbolt-freelist-type", Text, NO_BBOLT),
    dropped(
        "experimental-txn-mode-write-with-shared-buffer",
        Bool,
        NO_BBOLT,
    ),
    dropped("experimental-downgrade-check-time", Duration, NO_DOWNGRADE),
    dropped("next-cluster-version-compatible", Bool, NO_DOWNGRADE),
    dropped(
        "experimental-enable-lease-checkpoint-persist",
        Bool,
        "quoin always persists lease checkpoints",
    ),
    dropped("log-package-levels", Text, "log-level applies to all lines"),
    dropped("proxy", Text, NO_V2_PROXY),
    dropped("proxy-dial-timeout", Unsigned, NO_V2_PROXY),
    dropped("proxy-failure-wait", Unsigned, NO_V2_PROXY),
    dropped("proxy-read-timeout", Unsigned, NO_V2_PROXY),
    dropped("proxy-refresh-interval", Unsigned, NO_V2_PROXY),
    dropped("proxy-write-timeout", Unsigned, NO_V2_PROXY),
];

const NO_BBOLT: &str = "tunes bbolt, which quoin does not use";
const NO_DOWNGRADE: &str = "quoin does not take part in etcd's downgrades";
const NO_V2_API: &str = "quoin does not serve the v2 API";
const NO_V2_DISCOVERY: &str = "quoin has no v2 discovery";
const NO_V2_PROXY: &str = "quoin has no v2 proxy";

const fn renamed(name: &'static str, kind: Kind, successor: Successor) -> Renamed {
    let flag = honoured(name, kind, "", "");
    Renamed { flag, successor }
}

/// A flag whose successor lacks the prefix `experimental-`.
const fn graduated(name: &'static str, kind: Kind) -> Renamed {
    let (_, successor) = name.split_at("experimental-".len());
    renamed(name, kind, Successor::Flag(successor))
}

const fn gate(name: &'static str, gate: FeatureGate) -> Renamed {
    renamed(name, Bool, Successor::Gate(gate))
}

const fn dropped(name: &'static str, kind: Kind, reason: &'static str) -> Flag {
    ineffective(name, kind, "", reason)
}
