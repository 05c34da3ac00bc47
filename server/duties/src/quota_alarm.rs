//! A member that the puts of other members' clients take over its quota raises NOSPACE.
//!
//! A member refuses only its own clients by its quota, and the others may have larger volumes.
//! As in etcd 3.7, deletes raise no alarm.

use std::{sync::Arc, time::Duration};

use quoin_base::telemetry::metrics::Metrics;
use quoin_proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use quoin_proto::quoinpb::command::Request;
use quoin_state::replica::Replica;
use tokio::time::sleep;

/// The room for a checkpoint, which a volume has beyond the quota, takes the writes of this long.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until dropped; returns at once without a quota.
pub(super) async fn run(replica: Replica, metrics: Arc<Metrics>) {
    let Some(quota_bytes) = replica.quota_bytes else {
        return;
    };
    // The source's quota applies to a cluster that follows, and an alarm would stop its changes.
    let is_due = || {
        replica.backend.charged_bytes() >= quota_bytes
            && replica.moving.takes_writes()
            && !replica.alarms.no_space()
    };
    let mut seen_count = metrics.mvcc.put_total.get();
    loop {
        sleep(LOOK_INTERVAL).await;
        let puts_count = metrics.mvcc.put_total.get();
        if std::mem::replace(&mut seen_count, puts_count) == puts_count || !is_due() {
            continue;
        }
        // A member that lags may not have carried out the compaction that made room.
        if replica.gate.pass().await.is_err() {
            continue;
        }
        let compacted = replica.store.compact_revision();
        replica.compaction.finished(compacted).await;
        if is_due() {
            let used_bytes = replica.backend.charged_bytes();
            tracing::warn!(
                quota_bytes,
                used_bytes,
                "exceeded backend quota; raising alarm"
            );
            let raise = Request::Alarm(AlarmRequest {
                action: AlarmAction::Activate.into(),
                member_id: replica.member_id,
                alarm: AlarmType::Nospace.into(),
            });
            // After a failure, the next put leads here again.
            let _ = replica.proposer.propose(raise).await;
        }
    }
}
