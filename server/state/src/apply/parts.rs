//! The applier's outputs and local settings.

use std::{sync::Arc, time::Duration};

use quoin_base::telemetry::metrics::Metrics;
use quoin_store::backend;

use super::{CompactionWatch, State};
use crate::agreement::Quarantine;
use crate::proposal::{Applied, Registry};
use crate::watch::{self, Hub};

/// The applier's outputs and local settings; the services share them.
#[derive(Debug, Clone)]
pub struct Parts {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of this member.
    pub member_id: u64,
    /// Receives the events.
    pub hub: Hub,
    /// Receives the outcomes of this member's proposals.
    pub registry: Registry,
    /// Publishes the applied position.
    pub applied: Applied,
    /// Publishes the progress of compactions.
    pub compaction: CompactionWatch,
    /// `None` where no member runs.
    pub quarantine: Option<Quarantine>,
    /// `--quota-backend-bytes` resolved; decides answers and alarms only.
    pub quota_bytes: Option<u64>,
    /// The member's metrics.
    pub metrics: Arc<Metrics>,
    /// `--warning-apply-duration`.
    pub warn_apply_above: Duration,
}

impl Parts {
    /// Parts at the position of `state`, with default limits, no quota and no warnings.
    pub fn new(state: &State, owner: backend::Identity, metrics: Arc<Metrics>) -> Self {
        let applied = state.backend.read().applied();
        let (index, term) = applied.map_or((0, 0), |at| (at.index, at.term));
        Self {
            cluster_id: owner.cluster_id,
            member_id: owner.member_id,
            hub: Hub::new(Arc::new(state.store.clone()), watch::Config::new(1 << 20)),
            registry: Registry::new(owner.member_id, 1, Duration::MAX),
            applied: Applied::new(index, term),
            compaction: CompactionWatch::new(state.store.compact_revision()),
            quarantine: None,
            quota_bytes: None,
            metrics,
            warn_apply_above: Duration::MAX,
        }
    }
}
