//! Reports a promoted standby that takes writes beside this cluster, or beside its source.
//!
//! A promotion deposes a primary once. It does not depose a cluster that follows another itself,
//! or one that an operator has opened since. The promoted cluster then calls every second.

use std::time::Duration;

use quoin_proto::quoinapipb::{AnnounceRequest, MovePhase, MoveStatusResponse, finding::Kind};
use quoin_state::moving::MoveMark;
use tokio::time::Instant;

use crate::member::{Concern, Local};

/// Longer than the rival needs for an election and a new connection.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The primary matches this in its standby's status, so the text cannot change.
const PROMOTED: &str = "was promoted, and takes writes too";
const ADVICE: &str = "decide which side keeps the clients, stop the other, and restart its clients";

/// The leader calls this with each announcement, once that has had its effect.
pub(crate) fn hear(local: &Local, standby: &AnnounceRequest) {
    if is_rival(&local.mark(), standby) {
        *local.rival.lock() = Some((standby.cluster_id, Instant::now()));
    }
}

/// Names the rival for as long as it calls.
pub(crate) fn problem(local: &Local) -> Option<String> {
    let (id, heard) = local
        .rival
        .lock()
        .filter(|_| local.phase() != MovePhase::Deposed)?;
    (heard.elapsed() < SILENCE_MAX).then(|| format!("the standby {id:x} {PROMOTED}; {ADVICE}"))
}

/// What stands against opening this cluster. A rival that is silent may only be cut off.
pub(crate) fn finding(local: &Local) -> Option<(Kind, String)> {
    let mark = local.mark();
    // A standby that was rebuilt on the same hosts has announced itself since.
    let is_latest = |it: &&AnnounceRequest| {
        let mut all = mark.standbys.iter();
        all.find(|other| other.cluster_id == it.cluster_id) == Some(it)
    };
    let mut latest = mark.standbys.iter().filter(is_latest);
    let id = latest.find(|it| is_rival(&mark, it))?.cluster_id;
    let silent = format!("the standby {id:x} was promoted; stop it, and restart its clients");
    Some(problem(local).map_or((Kind::Warning, silent), |text| (Kind::Obstacle, text)))
}

/// Repeats the report of the cluster in `--follow`, if that answers and follows this one.
pub(crate) fn relay(local: &Local, other: Option<&MoveStatusResponse>) {
    let has_rival = other.is_some_and(|it| {
        it.phase() == MovePhase::Following
            && it.source_cluster_id == local.cluster_id
            && it.problem.contains(PROMOTED)
    });
    let text = || format!("a standby of the cluster in --follow {PROMOTED}; {ADVICE}");
    local.set_concern(Concern::Rival, has_rival.then(text));
}

fn is_rival(mark: &MoveMark, standby: &AnnounceRequest) -> bool {
    let is_followed = mark.follows() && mark.source.instance == standby.instance;
    standby.is_promoted && mark.phase() != MovePhase::Deposed && !is_followed
}
