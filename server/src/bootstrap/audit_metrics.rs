//! Exports whether the audit log loses lines.

use std::sync::Arc;

use quoin_base::telemetry::audit::AuditLog;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};

use crate::service::Observers;

pub(super) fn export(metrics: &Metrics, observers: &Arc<Observers>) {
    if observers.audit.is_some() {
        let watched = Arc::clone(observers);
        metrics.add_source(
            SourceKind::Gauge,
            "quoin_audit_failing",
            "1 while the audit log's file takes no lines, else 0.",
            &[],
            move || f64::from(watched.audit.as_ref().is_some_and(AuditLog::is_failing)),
        );
        let observers = Arc::clone(observers);
        metrics.add_source(
            SourceKind::Counter,
            "quoin_audit_lost_lines_total",
            "Lines that the audit log dropped because its file took no more.",
            &[],
            move || observers.audit.as_ref().map_or(0, AuditLog::lost_total) as f64,
        );
    }
}
