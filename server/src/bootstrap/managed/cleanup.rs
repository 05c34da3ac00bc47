//! Deletes a removed member's old data once the cluster is proven to have it, and reports the rest.
//!
//! The old data is read before the member opens its own, when the volume and the memory have room
//! for a working copy. It is compared once the member has caught up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_base::{blocking, config::ServerConfig, error_chain::error_chain, task_set::TaskSet};
use quoin_offline::redundancy::{Contents, KeepReason};
use quoin_offline::{KeyFile, Progress, Source};
use quoin_store::backend::disk_bytes;

use super::{directory::Directory, waiting::Waiting};
use crate::{bootstrap::volumes::sampled, service::Context};

/// How often progress is reported, and how often kept data is measured.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// What `member.removed` holds.
pub(crate) type Examined = Result<Contents, KeepReason>;

/// Reads the data of the last removal.
pub(crate) async fn examine(
    config: &Arc<ServerConfig>,
    mut removed: Source,
    waiting: &Arc<Waiting>,
) -> Examined {
    let (config, waiting) = (Arc::clone(config), Arc::clone(waiting));
    let read = blocking::spawn(move || {
        let key = config
            .encryption_key_file
            .as_deref()
            .map(KeyFile::read)
            .transpose();
        removed.key = key.map_err(|error| KeepReason::Unreadable(error_chain(&error)))?;
        let mut reported = Instant::now();
        Contents::read(&removed, &config.data_directory, &mut |it: &Progress| {
            if reported.elapsed() >= REPORT_INTERVAL {
                waiting.report(format!(
                    "{}: {} of {} {}",
                    it.step, it.done, it.total, it.unit
                ));
                reported = Instant::now();
            }
        })
    });
    read.await
        .map_err(|error| KeepReason::Unreadable(error.to_string()))?
}

/// Deletes or keeps the examined data, and reports all that stays. Follows a read barrier.
pub(crate) async fn run(
    config: &ServerConfig,
    examined: Option<Examined>,
    context: &Context,
    tasks: &TaskSet,
) {
    let proof = examined.map(|contents| match context.quarantine.is_active() {
        true => Err(KeepReason::Quarantined),
        false => contents?.check_redundant(context.header.cluster_id, &context.store.read()),
    });
    let directory = Directory::of(config);
    let kept = blocking::spawn(move || {
        let done = match proof {
            Some(Ok(())) => {
                tracing::info!("deleting member.removed: the cluster has everything in it");
                directory.delete_removed()
            }
            Some(Err(reason)) => {
                tracing::warn!(%reason, "keeping the data from before this member's removal");
                directory.keep_removed()
            }
            None => directory.finish_deletion(),
        };
        if let Err(error) = done {
            tracing::warn!(%error, "the data from before this member's removal stays");
        }
        directory.all_set_aside()
    });
    for source in kept.await.unwrap_or_default() {
        warn_of(config, &source);
        export_size(source, &context.metrics, tasks);
    }
}

/// The command that reads `source`.
pub(crate) fn plan_command(config: &ServerConfig, source: &Source) -> String {
    let mut command = format!(
        "quoinctl recover --plan {}",
        source.data_directory.display()
    );
    let log = source.wal_directory.iter();
    command.extend(log.map(|it| format!("={}", it.display())));
    let key_file = config.encryption_key_file.iter();
    command.extend(key_file.map(|it| format!(" --encryption-key-file={}", it.display())));
    command
}

/// Logs where the data is, and the command that reads it.
pub(crate) fn warn_of(config: &ServerConfig, source: &Source) {
    let (path, command) = (
        source.data_directory.display(),
        plan_command(config, source),
    );
    tracing::warn!(
        %path,
        command,
        "data is set aside, and may hold the last copy of acknowledged writes; inspect it with \
         this command before you delete it (docs/recovery.md)"
    );
}

fn export_size(source: Source, metrics: &Metrics, tasks: &TaskSet) {
    let log = source
        .wal_directory
        .filter(|it| !it.starts_with(&source.data_directory));
    let paths = Vec::from_iter(log.into_iter().chain([source.data_directory.clone()]));
    let measure = move || paths.iter().map(|path| disk_bytes(path) as f64).sum();
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_set_aside_bytes",
        "Size of data that the cluster may lack; inspect it with quoinctl recover --plan PATH.",
        &[("path", &source.data_directory.to_string_lossy())],
        sampled(tasks, "set-aside data", REPORT_INTERVAL, 0.0, measure),
    );
}
