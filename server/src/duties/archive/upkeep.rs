//! Periodic bases and expiry, which the leader runs concurrently with its uploads of segments.

use std::time::Duration;

use quoin_archive::{Kind, Object};
use quoin_store::mvcc::Feed;
use tokio::{sync::watch, time::sleep};

use super::{chain::Chain, error::Error, worker::Worker};

/// The pause after a failure, unless the base interval is shorter.
const RETRY_PAUSE: Duration = Duration::from_secs(120);

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, chain: &watch::Sender<Option<Chain>>) {
    tokio::join!(renew_bases(worker, chain), expire(worker, chain));
}

async fn renew_bases(worker: &Worker, chain: &watch::Sender<Option<Chain>>) {
    let interval = worker.archive.config.base_interval;
    let is_due = |chain: Option<&Chain>| chain.is_some_and(|chain| chain.needs_base(interval));
    while let Some(due) = wait_for(chain, is_due).await {
        if let Err(error) = renew_base(worker, chain, due).await {
            let error = worker.archive.count_failure(&error);
            tracing::warn!(error, "cannot renew the archive's base; it is retried");
            sleep(RETRY_PAUSE.min(interval)).await;
        }
    }
}

async fn renew_base(
    worker: &Worker,
    chain: &watch::Sender<Option<Chain>>,
    due: Chain,
) -> Result<(), Error> {
    let Worker {
        member, archive, ..
    } = worker;
    let view = member.store.read();
    let end = Feed::open(&member.store, &view, due.last.to).map(|feed| feed.end());
    let (to, time) = (end.map_err(quoin_archive::Error::from)?, archive.now());
    archive.wake.notify_one();
    let measured = worker.measure(view).await?;

    // The segments must reach the base before it appears, because the next leader continues from
    // the newest base and would leave a hole before it. Their intent covers the base too.
    let is_same = |chain: &Chain| chain.base.to == due.base.to;
    let is_behind = |chain: &Chain| is_same(chain) && chain.last.to < to;
    let reached = wait_for(chain, |chain| !chain.is_some_and(is_behind)).await;
    let reached = reached.filter(is_same).ok_or(Error::Interrupted)?;

    let base = Object {
        to,
        from: to,
        time,
        kind: Kind::Base,
        bytes: 0,
    };
    let base = worker
        .upload_base(due.timeline.clone(), base, measured)
        .await?;
    chain.send_modify(|chain| {
        if let Some(chain) = chain.as_mut().filter(|it| is_same(it) && !is_behind(it)) {
            chain.base = base;
            chain.segments_bytes = chain.segments_bytes.saturating_sub(reached.segments_bytes);
        }
    });
    Ok(())
}

/// Deletes the objects before the chain's horizon, whenever a survey has moved that.
async fn expire(worker: &Worker, chain: &watch::Sender<Option<Chain>>) {
    let config = &worker.archive.config;
    let mut expired = None;
    while config.retention.is_some()
        && let Some(Chain {
            timeline, horizon, ..
        }) = wait_for(chain, |chain| {
            chain.is_some_and(|chain| chain.horizon > expired)
        })
        .await
    {
        let start = horizon.unwrap_or_default();
        match worker.run(move |_| Ok(timeline.expire(start)?)).await {
            Ok(objects) => {
                expired = horizon;
                if objects > 0 {
                    let oldest_revision = start.revision;
                    tracing::info!(objects, oldest_revision, "expired objects of the archive");
                }
            }
            Err(error) => {
                let error = worker.archive.count_failure(&error);
                tracing::warn!(
                    error,
                    "cannot expire; --archive-retention=0 stops the attempts"
                );
                sleep(RETRY_PAUSE.min(config.base_interval)).await;
            }
        }
    }
}

/// Returns the first value of `chain` that meets `condition`.
async fn wait_for(
    chain: &watch::Sender<Option<Chain>>,
    condition: impl Fn(Option<&Chain>) -> bool,
) -> Option<Chain> {
    let mut changes = chain.subscribe();
    changes
        .wait_for(|chain| condition(chain.as_ref()))
        .await
        .ok()?
        .clone()
}
