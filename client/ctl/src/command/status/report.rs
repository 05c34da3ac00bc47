//! A survey and its findings, as text or JSON.

use quoin_client::proto::quoinapipb::MovePhase;
use serde_json::{Value, json};

use super::problems::{is_problem, move_phase};
use super::space::quota_percent;
use super::survey::{Answer, Member, Survey};
use crate::link_findings::{Finding, time};
use crate::output::{Printer, plain, size};
use crate::past::moment::time_text;

const HEADER: [&str; 8] = [
    "MEMBER",
    "STATE",
    "VERSION",
    "REVISION",
    "SIZE",
    "QUOTA",
    "DISK SYNC",
    "SLOWEST LINK",
];

pub(super) fn text(printer: Printer, survey: &Survey, findings: &[Finding]) -> String {
    let rows = Vec::from_iter(survey.members.iter().map(row));
    let mut text = format!(
        "{}\n\n{}\n",
        verdict(survey, findings),
        printer.rows(&HEADER, &rows)
    );
    text += &format!("Backup: {}\n", backup_text(survey));
    if let Some(phase) = phase(survey) {
        text += &format!("Move: {phase}\n");
    }
    if let Some(days) = certificate_days(survey).filter(|it| *it >= 0.0) {
        text += &format!("Certificates: the first expires in {days:.0} days\n");
    }
    for finding in findings {
        let label = if is_problem(finding) {
            "Problem"
        } else {
            "Note"
        };
        text += &format!("\n{label}: {}\nNext: {}\n", finding.problem, finding.next);
    }
    text
}

pub(super) fn json(survey: &Survey, findings: &[Finding]) -> Value {
    let finding = |it: &Finding| {
        json!({
            "kind": it.kind,
            "is_problem": is_problem(it),
            "problem": it.problem,
            "next": it.next,
        })
    };
    let backup = backup(survey).map(|(revision, lag, checked_at)| {
        json!({"revision": revision, "lag_seconds": lag, "checked_at": checked_at})
    });
    json!({
        "is_well": survey.has_quorum() && !findings.iter().any(is_problem),
        "has_quorum": survey.has_quorum(),
        "failures_tolerated": survey.tolerance(),
        "members": survey.members.iter().map(member_json).collect::<Value>(),
        "sides": survey.sides,
        "backup": backup,
        "move_phase": phase(survey),
        "certificate_days": certificate_days(survey),
        "findings": findings.iter().map(finding).collect::<Value>(),
    })
}

fn verdict(survey: &Survey, findings: &[Finding]) -> String {
    if survey.is_split() {
        return format!("The cluster is split.\n{}", survey.sides.join("\n"));
    }
    if !survey.has_quorum() {
        return "No member was seen to serve with a quorum.".to_owned();
    }
    let state = match findings.iter().filter(|it| is_problem(it)).count() {
        0 => "is well".to_owned(),
        1 => "has a quorum, and a problem".to_owned(),
        count => format!("has a quorum, and {count} problems"),
    };
    format!(
        "The cluster {state}.\nVoters seen to serve: {} of {}. Failures that it can still take: {}.",
        survey.voters().filter(|it| it.serves()).count(),
        survey.voters().count(),
        survey.tolerance()
    )
}

fn state(member: &Member) -> &'static str {
    match &member.answer {
        None => "no answer",
        Some(it) if it.status.is_none() && it.metrics.0.is_empty() => "unknown",
        Some(it) if it.is_quarantined() => "quarantined",
        Some(it) if !it.has_leader() => "no leader",
        Some(it) if it.is_learner() => "learner",
        Some(it) if it.status.is_some() && !it.has_quorum => "not serving",
        Some(it) if it.is_leader() => "leader",
        Some(_) => "follower",
    }
}

fn version(answer: &Answer) -> Option<String> {
    let of_etcd = || Some(format!("etcd {}", answer.status.as_ref()?.version));
    answer.quoin_version.clone().or_else(of_etcd)
}

fn row(member: &Member) -> Vec<String> {
    let answer = member.answer.as_ref();
    let status = answer.and_then(|it| it.status.as_ref());
    let links = answer.and_then(|it| it.links.as_ref());
    let trips = links
        .iter()
        .flat_map(|it| &it.peers)
        .filter_map(|it| it.round_trip_micros);
    let cells = [
        Some(member.name()),
        Some(state(member).to_owned()),
        answer.and_then(version).map(|it| plain(it.as_bytes())),
        status
            .and_then(|it| it.header)
            .map(|it| it.revision.to_string()),
        status.map(|it| size(it.db_size.unsigned_abs())),
        answer
            .and_then(quota_percent)
            .map(|it| format!("{it:.0} %")),
        links.and_then(|it| it.sync_micros).map(time),
        trips.max().map(time),
    ];
    cells.map(|it| it.unwrap_or_else(|| "-".to_owned())).into()
}

fn member_json(member: &Member) -> Value {
    let status = member.answer.as_ref().and_then(|it| it.status.as_ref());
    json!({
        "id": member.id().map(|it| format!("{it:x}")),
        "name": member.listed.as_ref().map(|it| &it.name),
        "endpoint": member.endpoint,
        "state": state(member),
        "version": member.answer.as_ref().and_then(version),
        "revision": status.and_then(|it| it.header).map(|it| it.revision),
        "size_bytes": status.map(|it| it.db_size),
        "quota_bytes": status.map(|it| it.db_size_quota).filter(|it| *it > 0),
    })
}

/// The archived revision, the lag in seconds, and the time of the last successful check.
fn backup(survey: &Survey) -> Option<(i64, f64, Option<String>)> {
    let highest = |name| {
        survey
            .answers()
            .filter(|it| it.has_leader() || !survey.has_quorum())
            .filter_map(|it| it.metrics.value(name))
            .reduce(f64::max)
    };
    let checked_at = highest("quoin_archive_check_last_success_timestamp_seconds");
    Some((
        highest("quoin_archive_revision")? as i64,
        highest("quoin_archive_lag_seconds")?,
        checked_at
            .filter(|it| *it > 0.0)
            .map(|it| time_text((it * 1000.0) as i64)),
    ))
}

fn backup_text(survey: &Survey) -> String {
    let is_known = |it: &Answer| it.metrics.value("quoin_state_digest_quarantined").is_some();
    match backup(survey) {
        // The members that are lost may have uploaded more.
        Some((revision, ..)) if !survey.has_quorum() => {
            format!("at least up to revision {revision}; see 'quoinctl archive list URL'")
        }
        Some((revision, lag, checked_at)) => {
            let check = checked_at.map_or("never read back".to_owned(), |at| {
                format!("read back at {at}")
            });
            format!("up to revision {revision}, {lag:.0} s behind, {check}")
        }
        None if survey.answers().any(is_known) => "no --archive".to_owned(),
        None => "not checked".to_owned(),
    }
}

fn phase(survey: &Survey) -> Option<String> {
    let phase = move_phase(&survey.freshest()?.metrics).filter(|it| *it != MovePhase::None)?;
    Some(
        phase
            .as_str_name()
            .trim_start_matches("MOVE_PHASE_")
            .to_lowercase(),
    )
}

fn certificate_days(survey: &Survey) -> Option<f64> {
    let samples = survey
        .answers()
        .flat_map(|it| it.metrics.samples("quoin_tls_certificate_expiry_days"));
    samples.map(|(_, days)| days).reduce(f64::min)
}
