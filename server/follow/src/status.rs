//! Describes the move to an operator: where it stands, what is wrong, and what comes next.

use quoin_proto::quoinapipb::{MovePhase, MoveStatusResponse, SourceKind};
use quoin_proto::reason::NO_TIME_LIMIT;
use quoin_state::moving::{MoveMark, Unrecorded};

use crate::error::FENCED_SOURCE;
use crate::inbound::{old_copy, room};
use crate::member::{Concern, Figures, Freshness, Local};
use crate::{notes::Note, outbound::is_fence_unconfirmed, release, rival};

const LOST_SOURCE: &str = "correct the problem; if the source is lost for good, and no other \
    cluster takes the writes, run `quoinctl move promote`";
const PAUSED: &str = "point the clients at the source, and enlarge the full volumes; if history \
    fills them, a compaction of the source is enough. If the source is lost for good, run \
    `quoinctl move promote`";
const RIVAL: &str = "save a snapshot of the side that you give up, and stop it; if that is this \
    cluster, stop any source that it follows too. It can follow the other from empty directories";
const DRILL: &str = "this cluster was promoted without --follow, as in a drill, and lacks the \
    source's writes since; point the clients at it only if the source and its archive are lost";
const UNDEPOSED: &str = "the old source was never deposed, so it takes writes too if it returns or \
    restores its archive; name it in --follow, or dismantle it and run `quoinctl move finish`";
const TIE: &str = "this cluster refuses writes under a CORRUPT alarm; run `quoinctl status`";
const BEHIND: &str = "the reverse replication has not caught up since this cluster's start";
/// A standby matches this in its source's activity and problem, so the text cannot change.
pub(crate) const RECORDING: &str = "recording the standby in the archive";
const UNFENCE: &str = "see `quoinctl move status` at the source; if it and that standby are lost \
    for good, run `quoinctl move promote`";
const UNCHECKED: &str =
    "etcd has not answered since the last start or election, so its fence is not confirmed";
const SILENT: &str =
    "etcd does not answer, so it may still take writes; stop it, and remove --follow";
const UNRECORDED: &str = "is not confirmed, so an unattended restore could take writes beside \
    that standby; repair the archive's storage, or wait for its first base";

pub(crate) fn of(local: &Local) -> MoveStatusResponse {
    let (mark, mut figures) = (local.mark(), local.figures.borrow().clone());
    if figures.problem.is_empty()
        && !Note::Drill.is_set(local)
        && let Err(error) = local.check_flags()
    {
        figures.problem = error.to_string();
    }
    let (phase, revision) = (local.phase(), local.revision());
    let lag_revisions = match phase {
        MovePhase::Seeding | MovePhase::Following | MovePhase::Cutting => {
            Some(figures.source_revision - revision)
        }
        _ => mark
            .has_way_back()
            .then(|| revision - mark.mirrored_revision),
    };
    // A fenced etcd is meant to stay behind, so an alert on the time must not fire.
    let stays_behind = mark.has_way_back() && !Note::ReverseReplication.is_set(local);
    let lag = lag_revisions
        .filter(|count| *count == 0 || !stays_behind)
        .and(figures.current_at)
        .map(|at| at.elapsed().as_millis());
    let endpoints = local
        .link
        .as_ref()
        .map(|link| link.source.endpoints.clone());
    let unrecorded = (local.moving.standby_record().unrecorded()).filter(|_| mark.takes_writes());
    if unrecorded == Some(Unrecorded::Pending) {
        RECORDING.clone_into(&mut figures.activity);
    } else if unrecorded.is_some() {
        let text = format!("{RECORDING} {UNRECORDED}");
        figures.concerns.insert(Concern::Unrecorded, text);
    }
    let problem = problem(local, &mark, &figures);
    MoveStatusResponse {
        header: None,
        phase: phase.into(),
        source_kind: mark.source.kind,
        source_cluster_id: mark.source.cluster_id,
        next: match phase {
            _ if phase != MovePhase::Deposed && rival::is_named_in(&problem) => RIVAL.to_owned(),
            MovePhase::Open if mark.has_way_back() => next_with_way_back(local, &figures),
            _ if local.has_diverged() && figures.source_revision > 0 => format!(
                "{}. The source was last seen at revision {}",
                next(local, &mark, phase, true),
                figures.source_revision
            ),
            MovePhase::Following if problem.contains(FENCED_SOURCE) => UNFENCE.to_owned(),
            MovePhase::Following if problem.contains(room::PAUSED) => PAUSED.to_owned(),
            _ => next(local, &mark, phase, !figures.problem.is_empty()).to_owned(),
        },
        source_endpoints: endpoints.unwrap_or_default(),
        revision,
        source_revision: figures.source_revision,
        lag_revisions: lag_revisions.unwrap_or(0).max(0),
        lag_millis: lag.and_then(|lag| lag.try_into().ok()),
        cut_revision: local.cut_revision(),
        way_back_until: mark.way_back_until,
        stray_revisions: stray_revisions(local, &mark),
        problem,
        activity: figures.activity,
    }
}

fn problem(local: &Local, mark: &MoveMark, figures: &Figures) -> String {
    let lasting = if mark.takes_writes() && release::is_source_unwatched(local) {
        UNDEPOSED.to_owned()
    } else if !local.names_source() && mark.takes_writes() && !is_fence_unconfirmed(mark) {
        String::new()
    } else if stray_revisions(local, mark) > 0 && mark.problem.is_empty() {
        format!(
            "etcd has taken writes that this cluster does not have; `etcdctl watch --prefix '' \
             --rev={}` there lists them, among ended leases and this cluster's own writes, so \
             check each before you repeat it",
            local.shared_revision() + 1
        )
    } else {
        mark.problem.clone()
    };
    let difference = Some(Note::Difference.read(local))
        .filter(|it| !it.is_empty() && (local.names_source() || !mark.takes_writes()))
        .map(|it| format!("this copy may differ from its source: {it}"));
    let stale = "the copy of etcd's users is too old, so clients' calls are refused".to_owned();
    let stale = (mark.follows() && *local.users.borrow() == Freshness::Stale).then_some(&stale);
    // The age of the lag is not stored, so no metric shows it after a restart.
    let is_behind = figures.current_at.is_none()
        && mark.has_way_back()
        && local.revision() > mark.mirrored_revision
        && Note::ReverseReplication.is_set(local);
    let behind = is_behind.then(|| BEHIND.to_owned());
    let unchecked = if mark.has_way_back() {
        UNCHECKED
    } else {
        SILENT
    };
    let unchecked = is_fence_unchecked(local, figures).then(|| unchecked.to_owned());
    let tie = (local.alarms.is_tied() && mark.phase() != MovePhase::None).then(|| TIE.to_owned());
    let (rival, redial) = (rival::problem(local), local.redial_problem());
    // The leader's text, which other members copy, has the rest already.
    let others = [&lasting]
        .into_iter()
        .chain(&tie)
        .chain(&difference)
        .chain(&rival)
        .chain(stale)
        .chain(&behind)
        .chain(&unchecked)
        .chain(&redial)
        .chain(figures.concerns.values());
    let others = others.filter(|it| !figures.problem.contains(it.as_str()));
    let all = others.chain([&figures.problem]).filter(|it| !it.is_empty());
    Vec::from_iter(all.map(String::as_str)).join(". Also: ")
}

/// Anything may have happened to etcd while this cluster was stopped, or had no leader. False if
/// another problem says why the leader cannot look.
pub(crate) fn is_fence_unchecked(local: &Local, figures: &Figures) -> bool {
    !figures.has_checked_fence
        && figures.problem.is_empty()
        && local.guards_etcd()
        && local.own_redial_problem().is_none()
}

/// The next step while the rollback window is open.
fn next_with_way_back(local: &Local, figures: &Figures) -> String {
    let time = figures.rollback_time.as_ref();
    let time = time.map(|time| format!(", in {time} at the present rate of writes"));
    let limit = match Note::RollbackBegun.is_set(local) {
        true => format!("a rollback has begun, so {NO_TIME_LIMIT}; "),
        false => String::new(),
    };
    let fence = match Note::ReverseReplication.is_set(local) {
        true => "etcd has no fence meanwhile; ",
        false => "",
    };
    let alarm = match local.alarms.list(0).is_empty() {
        true => "",
        false => "once `quoinctl status` shows no alarm, ",
    };
    format!(
        "{limit}{fence}{alarm}`quoinctl move back` returns to etcd{}; to stay, run `quoinctl \
         move finish`, then stop etcd",
        time.unwrap_or_default()
    )
}

/// Taking etcd out of `--follow` acknowledges them.
fn stray_revisions(local: &Local, mark: &MoveMark) -> i64 {
    match local.names_source() {
        true => (mark.stray_revision - local.shared_revision()).max(0),
        false => 0,
    }
}

fn next(local: &Local, mark: &MoveMark, phase: MovePhase, has_problem: bool) -> &'static str {
    use MovePhase::{Cutting, Deposed, Fenced, Following, Open, Returning, Seeding};
    let has_source = local.names_source();
    let is_unsettled = mark.unsettled() != MovePhase::None;
    match (phase, mark.source.kind()) {
        (MovePhase::None, _) if has_source => {
            "this cluster had data, so it follows only after a switch to its standby; a move \
             needs empty data directories"
        }
        (MovePhase::None, _) => {
            "to move from etcd or to keep a standby, start a new cluster with --follow"
        }
        _ if mark.follows() && Note::KeptRevision.is_set(local) => {
            "if no promotion is under way, `quoinctl move promote` finishes it"
        }
        _ if local.has_diverged() => {
            "the source may have lost writes that only this cluster has. If no client has written \
             there since, none of its members was corrupt, and it is not itself the standby of a \
             running primary, keep this copy with `quoinctl move promote`. Otherwise that would \
             lose their writes: save this cluster's snapshot, point the clients at the source, and \
             start this cluster again from empty data directories, with a new --archive if any"
        }
        (Seeding, _) if !has_problem || old_copy::whole_revision(local).is_none() => {
            "correct any problem shown; `quoinctl move status --wait` waits for the copy"
        }
        (Following, SourceKind::Etcd) if is_unsettled => {
            "the leader lifts its fence from etcd; if it cannot, `etcdctl alarm \
             disarm` lifts it, with every other alarm"
        }
        (Following, _) if is_unsettled => {
            "the leader lifts its fence from the source; if it cannot reach it, run `quoinctl \
             move abort --force` there"
        }
        (Seeding, _) => LOST_SOURCE,
        (Following, _) if has_problem => LOST_SOURCE,
        (Following, _) if Note::Difference.is_set(local) => {
            "point the clients at the source. If one of its members differs from the others, replace \
             that and repeat `quoinctl move rehearse`. Otherwise save this cluster's snapshot, and \
             start it again from empty data directories"
        }
        (Following, _) if local.split_problem().is_some() => "correct the problem before a cutover",
        // A cutover with reverse replication leaves no fence by which they could tell.
        (Following, SourceKind::Etcd) if local.may_have_missed_cut(mark) => {
            "if this cluster's lost members had made the cutover, restart the clients that watch, \
             because etcd gives their last revisions to other writes; then run `quoinctl move \
             rehearse`"
        }
        (Following, SourceKind::Etcd) if mark.cuts_count > 0 => {
            "point the clients at etcd and stop this cluster, or run `quoinctl move cut` again"
        }
        (Following, SourceKind::Etcd) => {
            "point etcd's clients at this cluster, then run `quoinctl move rehearse` and \
             `quoinctl move cut`"
        }
        (Following, _) => {
            "`quoinctl move cut` switches to this standby; if the source is lost, `quoinctl \
             move promote` does"
        }
        (Cutting | Returning, _) => {
            "writes are held until the leader finishes or falls back; if there is no leader, \
             start this cluster's members, and do not lift the fence by hand"
        }
        (Open, _) => next_when_open(local, mark, has_problem),
        (Fenced, _) => {
            "the standby ends this; if `quoinctl move status` there shows that it follows this \
             cluster, or if it is lost for good, run `quoinctl move abort --force` here. If it \
             takes the writes and this lasts, follow it from empty data directories"
        }
        (Deposed, _) => {
            "point the clients at the old standby; `quoinctl snapshot save` keeps this \
             cluster's last writes, and it can follow again from empty data directories. If you \
             had given that standby up, stop it instead, and run `quoinctl move abort --force` here"
        }
    }
}

fn next_when_open(local: &Local, mark: &MoveMark, has_problem: bool) -> &'static str {
    let has_source = local.names_source();
    match mark.source.kind() {
        _ if is_fence_unconfirmed(mark) => "stop etcd, and run `quoinctl move finish`",
        _ if has_source && mark.stray_revision != 0 => {
            "save any writes that only etcd has; then stop etcd, and remove --follow. If these \
             volumes are from before a `quoinctl move back`, save this cluster's snapshot and stop \
             it instead, run `etcdctl alarm disarm`, and restart the clients, which may know \
             revisions of a later cutover"
        }
        SourceKind::Etcd if has_source && (mark.is_halted || Note::Difference.is_set(local)) => {
            "save etcd's snapshot, or what only etcd has; then stop etcd, and remove --follow"
        }
        SourceKind::Etcd if has_source && !mark.standbys.is_empty() => {
            "stop etcd, and name the standby in --follow instead, as a switchover needs"
        }
        SourceKind::Etcd if has_source => {
            "stop etcd, and remove --follow at the members' next restart"
        }
        SourceKind::Quoin if release::is_drill(local) => DRILL,
        SourceKind::Quoin if has_problem && release::was_settled(local) => {
            "correct the problem before you point more clients at this cluster"
        }
        SourceKind::Quoin if mark.is_promoted && release::is_settled(local) => {
            "point the clients at this cluster; the old source can follow it from empty data \
             directories"
        }
        SourceKind::Quoin if mark.is_promoted => {
            "point the clients at this cluster; the old source can follow it from empty data \
             directories, and `quoinctl move finish` gives it up"
        }
        SourceKind::Quoin if has_problem => {
            "correct the problem before the next switchover; after a drill, start the standby \
             again from empty data directories"
        }
        _ if !mark.standbys.is_empty() || !mark.is_of_etcd() => {
            "clients write to this cluster; `quoinctl move cut` on a standby switches over"
        }
        _ => "the move is complete",
    }
}
