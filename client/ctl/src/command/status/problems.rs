//! Derives problems and their remedies from a survey.

use quoin_client::proto::quoinapipb::MovePhase;
use quoin_client::{Error, ServerError, ServerErrorKind};

use super::space::{self, QUOTA_PERCENT_MAX, quota_percent};
use super::survey::{Answer, Member, Survey};
use crate::failure::describe;
use crate::link_findings::{self, Finding};
use crate::metrics::Metrics;
use crate::output::plain;

const STALL_SECONDS_MAX: f64 = 10.0;
const CERTIFICATE_DAYS_MIN: f64 = 30.0;
const ARCHIVE_LAG_SECONDS_MAX: f64 = 60.0;
const MOVE_LAG_SECONDS_MAX: f64 = 30.0;

/// These rest on one measurement, or may be intended, so they leave the exit status alone.
const NOTES: [&str; 7] = [
    "disks-untried",
    "slow-disk",
    "far-leader",
    "zero-priorities",
    "mixed-versions",
    "upgrade-pending",
    "learner",
];

const LOG_IN: &str = "give --user, or --cert and --key";

pub(super) fn is_problem(finding: &Finding) -> bool {
    !NOTES.contains(&finding.kind)
}

/// The loss of the quorum comes first, and the notes last.
pub(super) fn of(survey: &Survey) -> Vec<Finding> {
    let mut found = Findings::default();
    if survey.is_split() {
        let problem = "members with one cluster id serve from different quorums (split brain)";
        let next =
            "do not reconnect them; save a snapshot of each side, and see docs/corruption.md";
        found.add("split-brain", problem, next);
        return found.0;
    }
    found.of_cluster(survey);
    for member in &survey.members {
        found.of_service(survey, member);
        if let Some(answer) = &member.answer {
            found.of_member(survey, &member.name(), answer);
        }
    }
    found.of_links(survey);
    // A member without a leader knows neither the archive's lag nor that of a move.
    for answer in survey.answers().filter(|it| it.has_leader()) {
        found.of_archive(&answer.metrics, survey.time);
        found.of_move(answer);
    }
    found.0.sort_by_key(|it| !is_problem(it));
    found.0
}

pub(super) fn move_phase(metrics: &Metrics) -> Option<MovePhase> {
    MovePhase::try_from(metrics.value("quoin_move_phase")? as i32).ok()
}

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    /// Several members may report one problem.
    fn add(&mut self, kind: &'static str, problem: impl Into<String>, next: &str) {
        let (problem, next) = (problem.into(), next.to_owned());
        if self.0.iter().all(|it| it.problem != problem) {
            self.0.push(Finding {
                kind,
                problem,
                next,
            });
        }
    }

    fn of_cluster(&mut self, survey: &Survey) {
        if survey.are_disks_untried && survey.has_quorum() {
            let problem = "no write was tried, because a member is silent or may lack room for one";
            self.add(
                "disks-untried",
                problem,
                "run 'quoinctl endpoint health --cluster' if the volumes have room",
            );
        }
        if survey.has_stalled_commit() {
            let problem =
                "writes do not commit, because the quorum needs a member that stores none";
            let next = "start the members that are down; read the log of any that is behind, and \
                        check its disk";
            self.add("commits-stall", problem, next);
        }
        for page in &survey.unread_pages {
            self.add(
                "unchecked",
                format!("no /metrics at {page}"),
                "check --metrics-endpoints",
            );
        }
        let tells = |it: &&Answer| it.status.is_some() || !it.metrics.0.is_empty();
        if survey.answers().filter(tells).map(Answer::has_leader).max() == Some(false) {
            let next = "start or reconnect members until a majority is together; if they run, \
                        their logs say why they refuse each other; if the majority \
                        is lost for good, see 'quoinctl recover --help'";
            self.add("no-quorum", "no member that answers has a leader", next);
        }
        if survey.voters().next().is_none()
            && survey
                .answers()
                .any(|it| it.status.is_some() && it.has_leader())
        {
            let next = "put a voter into --endpoints; a learner or a proxy lists no members";
            self.add("unchecked", "no endpoint has listed the members", next);
        }
        let pages = survey
            .answers()
            .map(|it| &it.metrics)
            .filter(|it| !it.0.is_empty());
        let archives = Vec::from_iter(pages.map(|it| it.value("quoin_archive_revision").is_some()));
        if archives.contains(&true) && archives.contains(&false) {
            let problem = "the backup stops while a member without --archive leads";
            self.add(
                "backup-partial",
                problem,
                "give all members the same --archive",
            );
        }
        let versions = Vec::from_iter(survey.answers().filter_map(|it| it.quoin_version.as_ref()));
        let next = "run 'quoinctl upgrade status'";
        if versions.iter().any(|it| *it != versions[0]) {
            self.add("mixed-versions", "the members run different releases", next);
        }
        let mut serving = survey.answers().filter(|it| it.has_quorum);
        if serving.any(|it| it.metrics.value("quoin_upgrade_finalized") == Some(0.0)) {
            self.add("upgrade-pending", "the upgrade is not finalized", next);
        }
    }

    /// Why the member does not count as serving, if it does not.
    fn of_service(&mut self, survey: &Survey, member: &Member) {
        let (name, id) = (member.name(), member.id().unwrap_or_default());
        let error = plain(cause(member).as_bytes());
        let Some(answer) = &member.answer else {
            let next = match member.error {
                Some(Error::Handshake { .. }) => "check the scheme, --cacert, --cert and --key",
                _ if survey.is_stranger(member) => {
                    "if it was removed, keep it stopped and take it out of --endpoints; otherwise \
                     check its address, and start it"
                }
                _ if member.listed.as_ref().is_some_and(|it| it.name.is_empty()) => {
                    "it was added and has never started: start it, or run 'quoinctl member remove' \
                     with its id"
                }
                _ => {
                    "start it if it is down; otherwise read its log, and give its address from \
                      here in --endpoints, or a longer --dial-timeout"
                }
            };
            let unlisted = match survey.is_stranger(member) {
                true => ", which this cluster does not list,",
                false => "",
            };
            return self.add(
                "no-answer",
                format!("{name}{unlisted} does not answer: {error}"),
                next,
            );
        };
        let is_anonymous =
            member.error.as_ref().and_then(Error::server_kind) == Some(ServerErrorKind::UserEmpty);
        // The metrics show this also where the member has refused the login.
        if answer.is_quarantined() && !survey.is_stranger(member) {
            let id = answer.metrics.member_id().unwrap_or(id);
            let next = repair_advice(survey, id);
            self.add(
                "quarantined",
                format!("{name} is quarantined, and serves no keys"),
                &next,
            );
        } else if is_anonymous
            || answer.id().is_none()
            || answer.status.is_none() && member.error.is_none()
        {
            let (error, next) = match survey.no_login {
                Some(reason) => (
                    reason,
                    "mend the other problems, or give --cert and --key; --endpoints must list all",
                ),
                None if member.error.is_none() => ("it serves only /metrics", LOG_IN),
                None => (&*error, LOG_IN),
            };
            self.add(
                "unchecked",
                format!("{name} cannot be checked: {error}"),
                next,
            );
        } else if survey.is_stranger(member) {
            let next = "run 'quoinctl status' on it alone; either side may have the right data";
            self.add(
                "stranger",
                format!("{name} is no member of this cluster"),
                next,
            );
        } else if !answer.has_leader() {
            if self.0.iter().all(|it| it.kind != "no-quorum") {
                let next = "check the network to its peers, and read its log";
                self.add("no-leader", format!("{name} has no leader"), next);
            }
        } else if answer.is_learner() {
            let next = format!("if it is to vote, run 'quoinctl member promote {id:x}'");
            self.add("learner", format!("{name} is a learner"), &next);
        } else if !answer.has_quorum {
            let problem = format!("{name} has a leader, but does not serve: {error}");
            self.add(
                "not-serving",
                problem,
                "read its log, and ask its /readyz?verbose for the reason",
            );
        }
    }

    fn of_member(&mut self, survey: &Survey, name: &str, answer: &Answer) {
        let metrics = &answer.metrics;
        if metrics.is_set("quoin_backend_damaged") && !answer.is_quarantined() {
            self.add(
                "damaged",
                format!("{name} cannot read all its data"),
                "check its disk, and aim 'quoinctl endpoint hashkv' at it, which reads its data. \
                 If that succeeds, run 'quoinctl defrag' at it. \
                 If it is quarantined instead, repair it; if none can take over, restore a backup. \
                 docs/corruption.md says when you can give up only the unreadable keys instead",
            );
        }
        if metrics.has_room() == Some(false) {
            let next = "enlarge the volume or delete other files; a member with a full one stops";
            self.add(
                "volume-full",
                format!("the volume of {name}'s data or log has under 128 MiB, or no inodes, free"),
                next,
            );
        }
        if metrics.has_stalled_backend() {
            let problem =
                format!("the volume of {name}'s data does not answer, so it will stop serving");
            self.add(
                "backend-stalls",
                problem,
                "read the kernel's log on its machine",
            );
        }
        for text in answer.status.iter().flat_map(|it| &it.errors) {
            self.of_error(survey, name, answer, text);
        }
        if let Some(percent @ QUOTA_PERCENT_MAX..) = quota_percent(answer) {
            self.add(
                "quota",
                format!("{name} uses {percent:.0} % of its quota"),
                &space::member_advice(survey, answer),
            );
        }
        if answer
            .status
            .as_ref()
            .is_some_and(|it| it.db_size_quota == 0)
        {
            let next = "compare its size with its --quota-backend-bytes";
            self.add("unchecked", format!("{name} does not tell its quota"), next);
        }
        if answer.quoin_version.is_some() && metrics.0.is_empty() {
            let problem = format!(
                "{name} has shown no /metrics, so its volumes, its certificates, the backup and a \
                 move are not checked"
            );
            let next = "give each member's HTTP URL in --metrics-endpoints; check --host-whitelist";
            self.add("unchecked", problem, next);
        }
        self.of_next_start(name, answer);
        self.of_upkeep(name, answer);
    }

    /// What lets a member serve now, but would stop its next start, snapshot or restore.
    fn of_next_start(&mut self, name: &str, answer: &Answer) {
        let metrics = &answer.metrics;
        if let Some(bytes @ 1.0..) = metrics.value("quoin_volume_shortfall_bytes") {
            let problem = format!(
                "the volume of {name}'s data cannot hold that data twice, or beside the archive's \
                 newest base, so a snapshot from the leader or a restore may not fit"
            );
            // The log may take its share of a larger volume.
            let mebibytes = (2.0 * bytes / f64::from(1 << 20)).ceil();
            let next = format!(
                "enlarge the volume by at least {mebibytes} MiB, or compact. An archive's base \
                 keeps its size until the next one"
            );
            self.add("volume-small", problem, &next);
        }
        if metrics.is_set("quoin_tls_reload_failing") {
            let problem = format!("{name} cannot load a TLS file, and would not start again");
            self.add("tls-reload", problem, "replace the file that its log names");
        }
        if metrics.is_set("quoin_encryption_key_file_failing") {
            let problem = format!("{name} cannot use its key file, and would not start again");
            let next = "restart no member, and read its log; if the file is lost, put it back, \
                        with the key that 'quoinctl encryption status' names";
            self.add("key-file", problem, next);
        }
        let files = metrics.samples("quoin_start_file_failing");
        for (labels, _) in files.filter(|it| it.1 > 0.0) {
            if labels == r#"flag="initial-cluster""# {
                let problem =
                    format!("{name} could not replace a lost disk, or restore itself safely");
                let next = "give every member the present names and peer URLs in \
                            --initial-cluster, and restart them one at a time; if 'quoinctl member \
                            list' has an old URL, run 'quoinctl member update'";
                self.add("initial-cluster", problem, next);
                continue;
            }
            if labels == r#"flag="force-new-cluster""# {
                let problem = format!(
                    "{name} still has --force-new-cluster; its next start would remove the other \
                     members, and may lose writes"
                );
                self.add("forced", problem, "restart it now without that flag");
                continue;
            }
            let flag = shown(labels);
            let problem = format!("{name} cannot use a file ({flag}), and would not start again");
            self.add(
                "start-file",
                problem,
                "put back the file that its log names, or correct its owner and mode",
            );
        }
    }

    /// Certificates, the clock, stalls and data set aside, which only the member's metrics show.
    fn of_upkeep(&mut self, name: &str, answer: &Answer) {
        let metrics = &answer.metrics;
        if metrics.is_set("quoin_audit_failing") {
            let next = "make room for it, or see the member's log; a restart loses the last lines";
            self.add(
                "audit-log",
                format!("{name} cannot write its audit log"),
                next,
            );
        }
        let offset = metrics.value("quoin_clock_offset_seconds");
        if let Some(offset) = offset.filter(|it| *it != 0.0) {
            let side = if offset > 0.0 { "ahead of" } else { "behind" };
            let problem = format!("{name}'s clock is {:.0} s {side} its peers'", offset.abs());
            self.add(
                "clock",
                problem,
                "check the time service (NTP) on all machines",
            );
        }
        for (labels, days) in metrics.samples("quoin_tls_certificate_expiry_days") {
            let when = match days {
                ..0.0 => "has expired".to_owned(),
                0.0..CERTIFICATE_DAYS_MIN => format!("expires in {days:.1} days"),
                _ => continue,
            };
            let problem = format!("a certificate of {name} ({}) {when}", shown(labels));
            self.add(
                "certificate",
                problem,
                "replace the file; the member needs no restart",
            );
        }
        for (labels, seconds) in metrics.samples("quoin_stall_seconds") {
            // The backend has a finding of its own.
            if seconds >= STALL_SECONDS_MAX && !labels.contains("backend") {
                let problem = format!(
                    "{name} has stood still for {seconds:.0} s ({})",
                    shown(labels)
                );
                self.add(
                    "stall",
                    problem,
                    "check its disks, and restart it if this lasts",
                );
            }
        }
        for (labels, _) in metrics
            .samples("quoin_set_aside_bytes")
            .filter(|it| it.1 > 0.0)
        {
            let problem = format!("{name} has set data aside ({})", shown(labels));
            let next =
                "it may have writes that the cluster lacks; run 'quoinctl recover --plan' on it";
            self.add("set-aside", problem, next);
        }
    }

    /// etcd's `Status` has its alarms only as texts, and the call that lists them needs a quorum.
    fn of_error(&mut self, survey: &Survey, name: &str, answer: &Answer, text: &str) {
        if text.contains("alarm:NOSPACE") {
            let next = space::alarm_advice(survey);
            self.add(
                "alarm",
                "the alarm NOSPACE is raised, so writes are refused",
                &next,
            );
        } else if text.contains("alarm:") {
            let problem = format!("an alarm is raised: {}", plain(text.trim().as_bytes()));
            let next = match text.trim() {
                // Without an id, as no majority could name a member.
                "alarm:CORRUPT" => {
                    "the members' states have differed; start any that is down, and compare their \
                     keys. If they still differ, make the right one the leader, and replace the \
                     others. Then run 'quoinctl alarm disarm'"
                }
                _ => "run 'quoinctl alarm list', and read that member's log",
            };
            self.add("alarm", problem, next);
        } else if ServerError::new(tonic::Code::Unknown, text).kind != ServerErrorKind::NoLeader
            && !answer.is_quarantined()
        {
            let problem = format!("{name} reports: {}", plain(text.as_bytes()));
            self.add("member-error", problem, "read its log");
        }
    }

    fn of_links(&mut self, survey: &Survey) {
        let mut links = Vec::from_iter(survey.answers().filter_map(|it| it.links.clone()));
        // A member that is down has its finding, which every other one would repeat.
        let is_down = |id| {
            survey
                .members
                .iter()
                .any(|it| it.id() == Some(id) && it.answer.is_none())
        };
        for peer in links
            .iter_mut()
            .flat_map(|it| &mut it.peers)
            .filter(|it| is_down(it.id))
        {
            peer.error.clear();
            peer.dial_error.clear();
        }
        self.0.extend(link_findings::findings(&links));
    }

    fn of_archive(&mut self, metrics: &Metrics, now: f64) {
        let value = |name| metrics.value(name).unwrap_or_default();
        let next = "read the leader's log, and run 'quoinctl archive verify URL'";
        if metrics.is_set("quoin_archive_check_failing") {
            let problem = "an unattended restore would not bring this cluster back";
            let next = match metrics.value("quoin_archive_owner") {
                Some(0.0) if metrics.value("quoin_archive_revision") == Some(0.0) => {
                    "wait for the first base of this cluster's timeline. If it does not come, \
                     read the leader's log"
                }
                Some(0.0) => {
                    "this cluster does not own the archive; find its timeline with 'quoinctl \
                     archive list URL', and run 'quoinctl archive take-over URL --timeline=ID' if \
                     it replaces the owner. A rival there may have writes that this cluster lacks. \
                     Otherwise run 'quoinctl archive verify URL'"
                }
                _ => "read each member's log, and run 'quoinctl archive verify URL'",
            };
            self.add("backup-unusable", problem, next);
        }
        if metrics.is_set("quoin_archive_gap_open") {
            self.add(
                "backup-gap",
                "the archive has a gap, and waits for a new base",
                next,
            );
        }
        if value("quoin_archive_lag_seconds")
            > ARCHIVE_LAG_SECONDS_MAX.max(2.0 * value("quoin_archive_interval_seconds"))
        {
            self.add(
                "backup-lags",
                "the archive is more than a minute behind",
                next,
            );
        }
        let interval = value("quoin_archive_check_interval_seconds");
        let age = now - value("quoin_archive_check_last_success_timestamp_seconds");
        // A check counts only at the owner, and the first problem says how to become that.
        let is_told = metrics.is_set("quoin_archive_check_failing")
            && metrics.value("quoin_archive_owner") == Some(0.0);
        if interval > 0.0 && age.abs() > 2.0 * interval && !is_told {
            self.add(
                "backup-unchecked",
                "no recent check has read the archive back",
                &format!("if this lasts, compare the leader's clock with this host's, {next}"),
            );
        }
    }

    fn of_move(&mut self, answer: &Answer) {
        let (metrics, next) = (&answer.metrics, "run 'quoinctl move status'");
        let phase = move_phase(metrics).unwrap_or_default();
        if !matches!(
            phase,
            MovePhase::None | MovePhase::Following | MovePhase::Open
        ) {
            self.add(
                "move-blocks",
                "a move keeps the cluster from taking writes",
                next,
            );
        }
        if metrics.is_set("quoin_move_has_problem") || metrics.is_set("quoin_move_stray_revisions")
        {
            self.add("move-problem", "the move or standby has a problem", next);
        }
        let lag = metrics.value("quoin_move_lag_seconds");
        if phase == MovePhase::Following
            && metrics.is_set("etcd_server_is_leader")
            && lag == Some(0.0)
        {
            let problem = "the copy has not caught up with its source since its leader began";
            self.add("unchecked", problem, next);
        }
        if lag > Some(MOVE_LAG_SECONDS_MAX) {
            self.add(
                "move-lags",
                "the copy is more than half a minute behind",
                next,
            );
        }
    }
}

/// A repair copies the leader's state, so it needs one member that can read its own.
fn repair_advice(survey: &Survey, id: u64) -> String {
    let is_damaged =
        |it: &Answer| it.is_quarantined() || it.metrics.is_set("quoin_backend_damaged");
    let mut answers = survey.voters().map(|it| it.answer.as_ref()).peekable();
    if answers.peek().is_some() && answers.all(|it| it.is_some_and(is_damaged)) {
        // The leader's read error may have passed, and a repair that fails changes nothing.
        return format!(
            "no voter is known to have a sound copy; keep the data directories, and try 'quoinctl \
             member repair {id:x}'. If that fails, promote a standby or restore a backup"
        );
    }
    format!("read its log, and run 'quoinctl member repair {id:x}' with all members in --endpoints")
}

fn cause(member: &Member) -> String {
    match &member.error {
        Some(error @ Error::Timeout { .. }) => error.to_string(),
        Some(error) => describe(error),
        None if member.endpoint.is_empty() => "it has published no client URL yet".to_owned(),
        None => "only other members answer at its client URL".to_owned(),
    }
}

fn shown(labels: &str) -> String {
    plain(labels.replace('"', "").as_bytes())
}
