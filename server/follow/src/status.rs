//! Describes the move to an operator: where it stands, what is wrong, and what comes next.

use quoin_proto::quoinapipb::{MovePhase, MoveStatusResponse, SourceKind};
use quoin_state::moving::MoveMark;

use crate::member::Local;

pub(crate) fn of(local: &Local) -> MoveStatusResponse {
    let (mark, mut figures) = (local.mark(), local.figures.borrow().clone());
    if figures.problem.is_empty()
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
    let lag = lag_revisions
        .and(figures.current_at)
        .map(|at| at.elapsed().as_millis());
    let endpoints = local
        .link
        .as_ref()
        .map(|link| link.source.endpoints.clone());
    MoveStatusResponse {
        header: None,
        phase: phase.into(),
        source_kind: mark.source.kind,
        source_cluster_id: mark.source.cluster_id,
        next: next(
            &mark,
            phase,
            endpoints.is_some(),
            !figures.problem.is_empty(),
        )
        .to_owned(),
        source_endpoints: endpoints.unwrap_or_default(),
        revision,
        source_revision: figures.source_revision,
        lag_revisions: lag_revisions.unwrap_or(0).max(0),
        lag_millis: lag.and_then(|lag| lag.try_into().ok()),
        cut_revision: mark.cut_revision,
        way_back_until: mark.way_back_until,
        stray_revisions: stray_revisions(local, &mark),
        activity: figures.activity,
        problem: match stray_revisions(local, &mark) {
            0 if mark.problem.is_empty() || local.link.is_none() && mark.takes_writes() => {
                figures.problem
            }
            0 => mark.problem.clone(),
            _ => format!(
                "etcd has taken writes that this cluster does not have; `etcdctl watch --prefix \
                 '' --rev={}` there lists them",
                mark.mirrored_revision + 1
            ),
        },
    }
}

/// Removing `--follow` acknowledges them.
fn stray_revisions(local: &Local, mark: &MoveMark) -> i64 {
    match local.link {
        Some(_) => (mark.stray_revision - mark.mirrored_revision).max(0),
        None => 0,
    }
}

fn next(mark: &MoveMark, phase: MovePhase, has_source: bool, has_problem: bool) -> &'static str {
    use MovePhase::{Cutting, Deposed, Fenced, Following, Open, Returning, Seeding};
    let is_unsettled = mark.unsettled() != MovePhase::None;
    match (phase, mark.source.kind()) {
        (MovePhase::None, _) if has_source => {
            "this cluster had data, so it follows only after a switch to its standby; a move \
             needs empty data directories"
        }
        (MovePhase::None, _) => {
            "to move from etcd or to keep a standby, start a new cluster with --follow"
        }
        (Open, _) if has_source && mark.stray_revision != 0 => {
            "save the writes that only etcd has; then stop etcd, and remove --follow"
        }
        _ if mark.is_halted && mark.follows() => {
            "point the clients at the source, and start this cluster again from empty data \
             directories; or keep this copy with `quoinctl move promote`"
        }
        (Seeding, _) => {
            "correct any problem shown; `quoinctl move status --wait` waits for the copy"
        }
        (Following, SourceKind::Etcd) if is_unsettled => {
            "the leader lifts its fence from etcd; if it cannot reach etcd, `etcdctl alarm \
             disarm` lifts it, with every other alarm"
        }
        (Following, _) if is_unsettled => {
            "the leader lifts its fence from the source; if it cannot reach it, run `quoinctl \
             move abort --force` there"
        }
        (Following, _) if has_problem => {
            "correct the problem; if the source is lost for good, run `quoinctl move promote`"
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
        (Open, _) if mark.has_way_back() => {
            "`quoinctl move back` returns to etcd; to stay, run `quoinctl move finish`, then \
             stop etcd"
        }
        (Open, SourceKind::Etcd) if has_source => {
            "stop etcd, and remove --follow at the members' next restart"
        }
        (Open, SourceKind::Quoin) if mark.is_promoted => {
            "point the clients at this cluster; the old source can follow it from empty data \
             directories"
        }
        (Open, _) if !mark.standbys.is_empty() || !mark.is_of_etcd() => {
            "clients write to this cluster; `quoinctl move cut` on a standby switches over"
        }
        (Open, _) => "the move is complete",
        (Fenced, _) => {
            "the standby ends this; if `quoinctl move status` there shows that it follows this \
             cluster, or if it is lost for good, run `quoinctl move abort --force` here"
        }
        (Deposed, _) => {
            "point the clients at the old standby; `quoinctl snapshot save` keeps this \
             cluster's last writes, and it can follow again from empty data directories"
        }
    }
}
