//! `--manage-space`: history gives way to writes, and NOSPACE ends with its cause.
//!
//! Every member samples its store, so a new leader goes on at once. `plan` decides; the commands
//! are those that an operator would send.

mod plan;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use quoin_proto::quoinpb::command::Request;
use quoin_state::replica::{Phases, Replica};
use tokio::time::sleep;

use crate::{archive::Archive, auto_compaction::compact};
use plan::{LOOK_INTERVAL, Plan, Sample};

/// The leader clears the alarm of a member that has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);

struct Duty {
    replica: Replica,
    archive: Option<Arc<Archive>>,
    plan: Mutex<Plan>,
    compactions_count: Arc<AtomicU64>,
}

/// Runs until dropped; returns at once without a quota.
pub(super) async fn run(replica: Replica, archive: Option<Arc<Archive>>, metrics: Arc<Metrics>) {
    let Some(quota_bytes) = replica.quota_bytes else {
        return;
    };
    let duty = Duty {
        replica,
        archive,
        plan: Plan::new(quota_bytes).into(),
        compactions_count: Arc::default(),
    };
    let count = Arc::clone(&duty.compactions_count);
    metrics.add_source(
        SourceKind::Counter,
        "quoin_space_compactions_total",
        "Compactions with which --manage-space has cut the history short.",
        &[],
        move || count.load(Ordering::Relaxed) as f64,
    );
    let terms = duty.replica.terms(Phases::Writable);
    tokio::join!(
        duty.sample(),
        duty.clear_alarms(),
        terms.under_each_leader(|leader, _term| duty.make_room(leader))
    );
}

impl Duty {
    async fn sample(&self) {
        loop {
            let sample = Sample {
                revision: self.replica.store.revision(),
                used_bytes: self.replica.backend.charged_bytes(),
                is_refusing: !self.alarmed_members().is_empty(),
            };
            self.plan.lock().sample(sample);
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// An alarm without a member is an operator's, and stays.
    fn alarmed_members(&self) -> Vec<u64> {
        let alarms = self.replica.alarms.list(AlarmType::Nospace.into());
        Vec::from_iter(alarms.iter().map(|it| it.member_id).filter(|id| *id != 0))
    }

    async fn make_room(&self, leader: Option<u64>) {
        let Replica {
            state, compaction, ..
        } = &self.replica;
        let Some(leader) = leader else { return };
        self.plan.lock().leads = leader == self.replica.member_id;
        loop {
            sleep(LOOK_INTERVAL).await;
            let compacted = state.store.compact_revision();
            if self.plan.lock().target(compacted, i64::MAX).is_none() {
                continue;
            }
            let held = state.store.read().held_revision();
            if let Some(archive) = self
                .archive
                .as_ref()
                .filter(|_| held < state.store.revision())
            {
                archive.wake.notify_one();
            }
            // An earlier compaction may still free enough.
            compaction.finished(compacted).await;
            let Some(revision) = self.plan.lock().target(compacted, held) else {
                continue;
            };
            let before_bytes = state.backend.charged_bytes();
            if compact(&self.replica, revision).await {
                self.compactions_count.fetch_add(1, Ordering::Relaxed);
                compaction.finished(revision).await;
                let used_bytes = state.backend.charged_bytes();
                self.plan.lock().compacted(before_bytes, used_bytes);
                let ages = state
                    .cluster
                    .timeline()
                    .ages(self.replica.clock.now(), Duration::MAX);
                let kept = ages
                    .iter()
                    .filter(|it| it.0 >= revision)
                    .map(|it| it.1)
                    .max();
                tracing::warn!(
                    revision,
                    used_bytes,
                    history_seconds = kept.unwrap_or_default().as_secs(),
                    "compacted early to make room; for more history raise --quota-backend-bytes, \
                     on volumes of three times that size"
                );
            }
        }
    }

    async fn clear_alarms(&self) {
        let replica = &self.replica;
        loop {
            sleep(LOOK_INTERVAL).await;
            for member_id in self.alarmed_members() {
                // A member that returns with a full store raises its alarm again.
                let heard = replica.node.members_heard(SILENCE_MAX);
                let is_gone = !heard.is_empty() && !heard.contains(&member_id);
                if !((member_id == replica.member_id || is_gone) && self.plan.lock().has_room()) {
                    continue;
                }
                let clear = Request::Alarm(AlarmRequest {
                    action: AlarmAction::Deactivate.into(),
                    member_id,
                    alarm: AlarmType::Nospace.into(),
                });
                if replica.proposer.propose(clear).await.is_ok() {
                    let member = format!("{member_id:x}");
                    tracing::info!(
                        member,
                        "the store has room again; cleared the alarm NOSPACE"
                    );
                }
            }
        }
    }
}
