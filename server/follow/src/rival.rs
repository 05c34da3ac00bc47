//! Reports a promoted standby that takes writes beside this cluster, its source or its heir.
//!
//! A promotion deposes a primary once. It does not depose a cluster that follows another itself,
//! that an operator has opened since, or that has taken its source's place. The promoted cluster
//! then calls every second.

use std::time::Duration;

use quoin_proto::quoinapipb::{AnnounceRequest, MovePhase, MoveStatusResponse, finding::Kind};
use quoin_state::moving::MoveMark;
use tokio::time::Instant;

use crate::member::{Concern, Local};

/// Longer than the rival needs for an election and a new connection.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Other clusters match this in the status, so the text cannot change.
const PROMOTED: &str = "was promoted, and takes writes too";
const ADVICE: &str = "decide which side keeps the clients, stop the other, and restart its clients";

/// A rival's last announcement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    standby: AnnounceRequest,
    heard: Instant,
    /// A promoted cluster calls a rebuilt source once, before it looks whom that follows.
    is_first_to_stranger: bool,
}

/// The leader calls this with each announcement, once that has had its effect or was refused.
pub(crate) fn hear(local: &Local, standby: AnnounceRequest) {
    let mark = local.mark();
    if local.phase() == MovePhase::Seeding || !is_rival(&mark, &standby) {
        return;
    }
    let mut last = local.rival.lock();
    let is_first = last.is_none_or(|it| it.heard.elapsed() >= SILENCE_MAX);
    *last = Some(Call {
        standby,
        heard: Instant::now(),
        is_first_to_stranger: is_first && standby.source_instance != mark.instance,
    });
}

/// Names the rival for as long as it calls.
pub(crate) fn problem(local: &Local) -> Option<String> {
    let call = (*local.rival.lock())?;
    let is_calling = !call.is_first_to_stranger && call.heard.elapsed() < SILENCE_MAX;
    let id = call.standby.cluster_id;
    (is_calling && is_rival(&local.mark(), &call.standby))
        .then(|| format!("the standby {id:x} {PROMOTED}; {ADVICE}"))
}

/// Whether a cluster's `problem` reports a rival, which that cluster or another has heard.
pub(crate) fn is_named_in(problem: &str) -> bool {
    problem.contains(PROMOTED)
}

/// What stands against opening this cluster. A rival that is silent may only be cut off.
pub(crate) fn finding(local: &Local) -> Option<(Kind, String)> {
    if let Some(text) = problem(local) {
        return Some((Kind::Obstacle, text));
    }
    let mark = local.mark();
    // A standby that was rebuilt on the same hosts has announced itself since.
    let is_latest = |it: &&AnnounceRequest| {
        let mut all = mark.standbys.iter();
        all.find(|other| other.cluster_id == it.cluster_id) == Some(it)
    };
    let mut latest = mark.standbys.iter().filter(is_latest);
    let id = latest.find(|it| is_rival(&mark, it))?.cluster_id;
    let text = format!(
        "the standby {id:x} was promoted, and has fallen silent; unless you have stopped or \
         rebuilt it, stop it, and restart its clients"
    );
    Some((Kind::Warning, text))
}

/// Repeats the report of the cluster in `--follow`, if that follows this one or is deposed.
pub(crate) fn relay(local: &Local, other: Option<&MoveStatusResponse>) {
    let is_concerned = |it: &MoveStatusResponse| match it.phase() {
        MovePhase::Following => it.source_cluster_id == local.cluster_id,
        phase => phase == MovePhase::Deposed,
    };
    let report = other.filter(|it| is_concerned(it) && is_named_in(&it.problem));
    let text = report.map(|it| {
        // A deposed source hears only the second of two promoted standbys.
        let is_second = it
            .problem
            .contains(&format!("standby {:x} ", local.cluster_id));
        let doubt = if is_second { ", unless it is lost" } else { "" };
        format!("a standby of the cluster in --follow {PROMOTED}{doubt}; {ADVICE}")
    });
    local.set_concern(Concern::Rival, text);
}

/// The standby that has deposed the cluster of `mark`.
pub(crate) fn heir(mark: &MoveMark) -> Option<&AnnounceRequest> {
    let mut standbys = mark.standbys.iter();
    let opened = standbys.find(|it| it.phase() == MovePhase::Open);
    opened.filter(|_| mark.phase() == MovePhase::Deposed)
}

fn is_rival(mark: &MoveMark, standby: &AnnounceRequest) -> bool {
    let is_accepted = match mark.phase() {
        MovePhase::Deposed => heir(mark).is_none_or(|it| it.instance == standby.instance),
        _ => mark.follows() && mark.source.instance == standby.instance,
    };
    standby.is_promoted && !is_accepted
}
