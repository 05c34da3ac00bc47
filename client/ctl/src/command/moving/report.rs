//! A move's status and a verb's outcome, as text or JSON.

use quoin_client::proto::quoinapipb::finding::Kind;
use quoin_client::proto::quoinapipb::move_request::Verb;
use quoin_client::proto::quoinapipb::{
    Finding, MovePhase, MoveResponse, MoveStatusResponse, SourceKind,
};
use quoin_client::proto::reason::NO_TIME_LIMIT;
use serde_json::{Value, json};

use super::status::LAG_MILLIS_MAX;
use crate::failure::Failure;
use crate::output::{self, plain};
use crate::past::moment::time_text;

pub(super) fn print_status(is_json: bool, status: &MoveStatusResponse) -> Result<(), Failure> {
    match is_json {
        true => output::write_json(&status_json(status)),
        false => output::write(status_text(status).as_bytes()),
    }
}

pub(super) fn print_outcome(
    is_json: bool,
    sent: Verb,
    reply: &MoveResponse,
) -> Result<(), Failure> {
    let status = reply.status.clone().unwrap_or_default();
    if !is_json {
        let text = format!("{}\n{}", findings(sent, reply), status_text(&status));
        return output::write(text.as_bytes());
    }
    let finding =
        |it: &Finding| json!({ "kind": it.kind().as_str_name().to_lowercase(), "text": it.text });
    output::write_json(&json!({
        "verb": verb(sent),
        "is_done": reply.is_done,
        "findings": reply.findings.iter().map(finding).collect::<Value>(),
        "pause_micros": reply.pause_micros,
        "is_pause_measured": is_pause_measured(sent, reply),
        "status": status_json(&status),
    }))
}

/// A line for each finding, and one for the pause.
pub(super) fn findings(sent: Verb, reply: &MoveResponse) -> String {
    let label = |finding: &Finding| match finding.kind() {
        Kind::Ok => "OK",
        Kind::Warning => "Warning",
        Kind::Obstacle => "Obstacle",
        Kind::Failure => "Failure",
    };
    let mut text: String = reply
        .findings
        .iter()
        .map(|it| line(label(it), &it.text))
        .collect();
    if reply.pause_micros > 0 {
        let how = if is_pause_measured(sent, reply) {
            "measured"
        } else {
            "estimated"
        };
        text += &format!(
            "Pause of writes: {:.1} ms, {how}\n",
            reply.pause_micros as f64 / 1000.0
        );
    }
    text
}

pub(super) fn verb(verb: Verb) -> String {
    verb.as_str_name().to_lowercase()
}

/// A phase of a later release appears as its number.
pub(super) fn phase(status: &MoveStatusResponse) -> String {
    match MovePhase::try_from(status.phase) {
        Ok(phase) => phase
            .as_str_name()
            .trim_start_matches("MOVE_PHASE_")
            .to_lowercase(),
        Err(_) => status.phase.to_string(),
    }
}

/// `None` if neither side receives changes.
pub(super) fn lag(status: &MoveStatusResponse) -> Option<String> {
    let revisions = status.lag_revisions;
    let receives = status.phase() == MovePhase::Following || status.way_back_until != 0;
    // A source that is unreachable, or has another history, takes writes that nobody here counts.
    let is_blind = status.phase() == MovePhase::Following
        && status
            .lag_millis
            .map_or(!status.problem.is_empty(), |it| it > LAG_MILLIS_MAX);
    let bound = if is_blind { " or more" } else { "" };
    match status.lag_millis {
        Some(millis) => Some(format!(
            "{revisions} revisions{bound}, seen current {:.1} s ago",
            millis as f64 / 1000.0
        )),
        None if revisions > 0 => Some(format!("{revisions} revisions{bound}")),
        None => receives.then(|| "unknown".to_owned()),
    }
}

/// A cut or a return that stops at its checks reports their estimate.
fn is_pause_measured(sent: Verb, reply: &MoveResponse) -> bool {
    let fell_back = reply
        .findings
        .iter()
        .any(|it| it.text.contains(quoin_client::proto::reason::FELL_BACK));
    matches!(sent, Verb::Cut | Verb::Back) && (reply.is_done || fell_back)
}

fn source_kind(status: &MoveStatusResponse) -> &'static str {
    match status.source_kind() {
        SourceKind::None => "none",
        SourceKind::Etcd => "etcd",
        SourceKind::Quoin => "quoin",
    }
}

fn status_text(status: &MoveStatusResponse) -> String {
    let endpoints = status.source_endpoints.join(",");
    let source = match status.source_kind() {
        SourceKind::None => endpoints,
        _ => format!(
            "{} {:x} {endpoints}",
            source_kind(status),
            status.source_cluster_id
        ),
    };
    let nonzero = |number: i64, text: fn(i64) -> String| match number {
        0 => String::new(),
        _ => text(number),
    };
    let way_back = match status.next.contains(NO_TIME_LIMIT) {
        true => "`quoinctl move finish`".to_owned(),
        false => nonzero(status.way_back_until, time_text),
    };
    let lag_label = if status.way_back_until == 0 {
        "Lag"
    } else {
        "Lag of etcd"
    };
    [
        line("Phase", &phase(status)),
        line("Source", source.trim_end()),
        line("Revision", &status.revision.to_string()),
        line(lag_label, &lag(status).unwrap_or_default()),
        line(
            "Last cut at revision",
            &nonzero(status.cut_revision, |it| it.to_string()),
        ),
        line("Way back until", &way_back),
        line(
            "Stray revisions",
            &nonzero(status.stray_revisions, |it| it.to_string()),
        ),
        line("Activity", &status.activity),
        line("Problem", &status.problem),
        line("Next", &status.next),
    ]
    .concat()
}

/// Empty for an empty text.
fn line(label: &str, text: &str) -> String {
    match text {
        "" => String::new(),
        _ => format!("{label}: {}\n", plain(text.as_bytes())),
    }
}

fn status_json(status: &MoveStatusResponse) -> Value {
    json!({
        "phase": phase(status),
        "source_kind": source_kind(status),
        "source_cluster_id": status.source_cluster_id,
        "source_endpoints": status.source_endpoints,
        "revision": status.revision,
        "source_revision": status.source_revision,
        "lag_revisions": status.lag_revisions,
        "lag_millis": status.lag_millis,
        "cut_revision": status.cut_revision,
        "way_back_until": status.way_back_until,
        "stray_revisions": status.stray_revisions,
        "activity": status.activity,
        "problem": status.problem,
        "next": status.next,
    })
}
