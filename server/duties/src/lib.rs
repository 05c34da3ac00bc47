//! What a member does by itself, besides answering requests.
//!
//! Leader only: expiring leases, compacting automatically, deciding the feature level, marking
//! time, archiving, asking for comparisons of the state. Every member: publishing its own
//! attributes, raising NOSPACE, reading its peers' clocks, and acting on comparisons. Every change
//! goes through the log like a client's request, so a duty carried out twice, or by a leader that
//! was just deposed, does no harm.

mod agreement;
pub mod archive;
mod auth_warning;
mod auto_compaction;
mod clocks;
mod finalization;
mod hashing;
mod initial_check;
mod lease_expiry;
mod publish;
mod quota_alarm;
mod space;
mod time_marks;

use std::sync::Arc;

use quoin_base::{config::ServerConfig, telemetry::metrics::Metrics};
use quoin_state::replica::Replica;

pub use initial_check::check_initial_state;
pub use publish::Publisher;

/// Starts every duty. `archive` is `None` without `--archive`.
pub fn spawn(
    replica: &Replica,
    config: &ServerConfig,
    metrics: &Arc<Metrics>,
    archive: Option<Arc<archive::Archive>>,
) {
    let (tasks, own, timeout) = (&replica.tasks, || replica.clone(), config.election_timeout);
    if config.extended().manages_space {
        let space = space::run(own(), archive.clone(), Arc::clone(metrics));
        tasks.spawn_until_stopped("space", space);
    }
    tasks.spawn_until_stopped("quota", quota_alarm::run(own(), Arc::clone(metrics)));
    let (metrics, mode) = (Arc::clone(metrics), config.auto_compaction);
    tasks.spawn_until_stopped("lease expiry", lease_expiry::run(own(), timeout, metrics));
    tasks.spawn_until_stopped("auth warning", auth_warning::run(replica.auth.clone()));
    tasks.spawn_until_stopped("auto compaction", auto_compaction::run(own(), mode));
    tasks.spawn_until_stopped("clocks", clocks::run(own()));
    tasks.spawn_until_stopped("time marks", time_marks::run(own()));
    tasks.spawn_until_stopped("finalization", Publisher(own()).await_finalization());
    tasks.spawn_until_stopped("cluster version", publish::decide_version(own()));
    tasks.spawn_until_stopped("agreement", agreement::run(own(), config));
    tasks.spawn_until_stopped("archive", archive::run(own(), archive));
}
