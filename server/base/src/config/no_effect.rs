//! The one warning that names every setting which is accepted and has no effect.
//!
//! The warning holds names and reasons, never values: an unknown key may hold a secret.

use super::feature_gates::{FeatureGate, FeatureGates};
use super::flags::Values;
use super::go_values::{parse_bool, parse_duration, parse_signed};
use super::load::Notice;
use super::table::{self, Flag, Kind, Support};
use super::url::Url;

const MESSAGE: &str = "these settings have no effect in quoin";

/// Adds a setting to the warning among `notices`, which the first call creates.
pub fn note_no_effect(notices: &mut Vec<Notice>, setting: &str, reason: &str) {
    let reason = format!("{setting}: {}", reason.trim_end_matches('.'));
    match notices.iter_mut().find(|notice| notice.message == MESSAGE) {
        Some(warning) => {
            let additions = [format!(",{setting}"), format!(" | {reason}")];
            for ((_, text), addition) in warning.fields.iter_mut().zip(additions) {
                text.push_str(&addition);
            }
        }
        None => {
            let fields = [("settings", setting), ("reasons", reason.as_str())];
            notices.push(Notice::warn(MESSAGE, &fields));
        }
    }
}

/// Names the flags and gates that differ from their defaults and do not act.
pub(super) fn note_flags(values: &Values, gates: &FeatureGates, notices: &mut Vec<Notice>) {
    for (name, value) in values.given() {
        let reason = match table::find(name) {
            Some(flag) if is_default(flag, value) => None,
            Some(flag) if flag.support == Support::Ineffective => Some(flag.help),
            _ => missing_prerequisite(name, values, gates),
        };
        if let Some(reason) = reason {
            note_no_effect(notices, name, reason);
        }
    }
    for gate in FeatureGate::ALL {
        if let Some(reason) = gate.why_ineffective()
            && gates.is_enabled(gate) != gate.default()
        {
            note_no_effect(notices, gate.name(), reason);
        }
    }
}

fn is_default(flag: &Flag, value: &str) -> bool {
    match flag.kind {
        Kind::Ignored => false,
        Kind::Bool => parse_bool(value) == parse_bool(flag.default),
        Kind::Duration => parse_duration(value) == parse_duration(flag.default),
        Kind::Unsigned | Kind::Signed => parse_signed(value) == parse_signed(flag.default),
        _ => value.is_empty() || value == flag.default,
    }
}

/// Why a flag that can act does not with these values.
fn missing_prerequisite(name: &str, values: &Values, gates: &FeatureGates) -> Option<&'static str> {
    let has = |name| !values.text(name).is_empty();
    let (acts, reason) = match name {
        _ if name.starts_with("archive-") => (has("archive"), "needs archive"),
        _ if name.starts_with("follow-") => (has("follow"), "needs follow"),
        "auth-token" => (
            !values.text(name).starts_with("simple,"),
            "simple tokens have no options",
        ),
        "auth-token-ttl" => (
            values.text("auth-token").starts_with("simple"),
            "applies to simple tokens only",
        ),
        "auto-compaction-mode" => (
            !matches!(values.text("auto-compaction-retention"), "" | "0"),
            "needs auto-compaction-retention",
        ),
        "cert-file"
        | "key-file"
        | "trusted-ca-file"
        | "auto-tls"
        | "client-cert-auth"
        | "client-crl-file"
        | "client-cert-allowed-cn"
        | "client-cert-allowed-hostname" => (has_tls_clients(values), "no client URL uses TLS"),
        "compact-hash-check-time" => (
            gates.is_enabled(FeatureGate::CompactHashCheck),
            "needs the gate CompactHashCheck",
        ),
        "discovery-srv" => return None,
        "discovery-srv-name" => (has("discovery-srv"), "needs discovery-srv"),
        _ if name.starts_with("discovery-") => (has("discovery-token"), "needs discovery-token"),
        _ if name.starts_with("distributed-tracing-") => (
            values.bool("enable-distributed-tracing"),
            "needs enable-distributed-tracing",
        ),
        "initial-cluster-token" => (!has("discovery-token"), "discovery-token replaces it"),
        "log-rotation-config-json" => (
            values.bool("enable-log-rotation"),
            "needs enable-log-rotation",
        ),
        "metrics" => (
            values.text(name) == "extensive",
            "neither basic nor extensive",
        ),
        "self-signed-cert-validity" => (
            values.bool("auto-tls") || values.bool("peer-auto-tls"),
            "needs auto-tls or peer-auto-tls",
        ),
        _ => return None,
    };
    (!acts).then_some(reason)
}

fn has_tls_clients(values: &Values) -> bool {
    let listeners = [
        "listen-client-urls",
        "listen-client-http-urls",
        "listen-metrics-urls",
    ];
    let has_tls = |flag| values.urls(flag).iter().any(Url::is_tls);
    listeners.into_iter().any(has_tls)
}

#[cfg(test)]
#[path = "no_effect_tests.rs"]
pub(super) mod tests;
