//! Runs `member repair` for a member that is in quarantine because it cannot read its own data.

use std::{error::Error, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quoin_base::telemetry::metrics::SourceKind;
use quoin_base::{backoff::Backoff, blocking, config::ServerConfig};
use tokio::time::sleep;

use super::damage::Cause;
use super::record::{Phase, Record};
use crate::service::{Context, RepairService};

/// Each attempt may copy the whole state.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// Also exports the time of the last repair of either kind.
pub(crate) fn spawn(config: Arc<ServerConfig>, context: Context, service: Arc<RepairService>) {
    let last = Arc::new(Mutex::new(Record::read(&config).ok().flatten()));
    for (cause, name) in Cause::NAMED {
        let last = Arc::clone(&last);
        context.metrics.add_source(
            SourceKind::Gauge,
            "quoin_self_repair_timestamp_seconds",
            "When the member last repaired itself, by what was damaged; 0 for the other causes.",
            &[("cause", name)],
            move || {
                last.lock()
                    .filter(|it| it.cause == cause)
                    .map_or(0.0, |it| it.time as f64)
            },
        );
    }
    context
        .tasks
        .clone()
        .spawn_until_stopped("self-repair", async move {
            let mut pauses = PAUSES;
            loop {
                sleep(pauses.next_pause()).await;
                match repair(&config, &context, &service, &last).await {
                    Ok(()) => pauses.reset(),
                    Err(reason) => tracing::warn!(%reason, "this member cannot repair itself"),
                }
            }
        });
}

/// `Ok` if there is nothing to do, or no leader to ask.
async fn repair(
    config: &Arc<ServerConfig>,
    context: &Context,
    service: &RepairService,
    last: &Mutex<Option<Record>>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let is_unreadable = (context.quarantine.divergence()).is_some_and(|it| it.is_unreadable);
    if !is_unreadable || !context.has_leader() {
        return Ok(());
    }
    let (read, written) = (Arc::clone(config), Arc::clone(config));
    blocking::spawn(move || Record::unfinished(&read)).await??;
    (service.run(true).await).map_err(|it| it.message().to_owned())?;
    let mut record = Record::new(context.cluster_id, context.member_id, Cause::State);
    record.member_id = context.member_id;
    let note = move || record.enter(&written, Phase::Done).map(|()| record);
    let record = blocking::spawn(note).await??;
    *last.lock() = Some(record);
    Ok(())
}
