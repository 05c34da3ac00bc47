//! A member whose volume is filled by the puts of other members' clients raises NOSPACE.
//!
//! A member refuses only its own clients by its quota, and the others may have larger volumes. An
//! alarm stops the whole cluster's writes, so the quota alone is no reason: a member exceeds that
//! for a moment when it catches up, and when other files crowd its volume. Deletes raise no alarm,
//! nor does a learner, which the quorum can do without.

use std::{sync::Arc, time::Duration};

use quoin_base::telemetry::metrics::Metrics;
use quoin_proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use quoin_proto::quoinpb::command::Request;
use quoin_state::replica::Replica;
use tokio::time::{sleep, timeout};

/// The room for a checkpoint, which a volume has beyond the quota, takes the writes of this long.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
const COMPACTION_WAIT: Duration = Duration::from_secs(1);

/// Runs until dropped; returns at once without a quota.
pub(super) async fn run(replica: Replica, metrics: Arc<Metrics>) {
    let Some(quota_bytes) = replica.quota_bytes else {
        return;
    };
    // The source's quota applies to a cluster that follows, and an alarm would stop its changes.
    let is_due = || {
        replica.backend.charged_bytes() >= quota_bytes
            && replica.backend.fills_volume()
            && replica.moving.takes_writes()
            && !replica.node.is_learner()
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
        // The archive or a rollback may hold it up until there is an alarm.
        let _ = timeout(COMPACTION_WAIT, replica.compaction.finished(compacted)).await;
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
