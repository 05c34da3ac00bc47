//! The destinations of reports on calls: load statistics, audit log and tracer.

use std::sync::Arc;

use quoin_base::{
    config::ServerConfig,
    telemetry::{audit::AuditLog, traces::Tracer},
};
use quoin_state::{auth::AuthStore, top::Recorder};
use quoin_store::encryption::Keyring;

/// Where calls are reported. The default keeps statistics alone.
#[derive(Debug, Default)]
pub(crate) struct Observers {
    pub(crate) top: Recorder,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) tracer: Option<Tracer>,
    /// Its key is part of the member's report in `Top`.
    pub(crate) keyring: Option<Arc<Keyring>>,
}

impl Observers {
    /// Opens the audit log and the tracer, if they are configured.
    ///
    /// # Errors
    /// The flag that cannot be followed, and why.
    pub(crate) fn open(
        config: &ServerConfig,
        keyring: Option<Arc<Keyring>>,
    ) -> Result<Self, String> {
        let audit = config.audit_log.as_deref().map(|path| {
            let failed = |error| format!("--audit-log: cannot open {}: {error}", path.display());
            AuditLog::open(path).map_err(failed)
        });
        let tracer = config.traces.as_ref().map(Tracer::open).transpose();
        Ok(Self {
            top: Recorder::default(),
            audit: audit.transpose()?,
            tracer: tracer.map_err(|error| format!("--enable-distributed-tracing: {error}"))?,
            keyring,
        })
    }

    /// Writes out what is queued. Blocks.
    pub(crate) fn close(&self) {
        self.audit.iter().for_each(AuditLog::close);
        self.tracer.iter().for_each(Tracer::close);
    }
}

/// The parts of a member that are needed to report its calls.
#[derive(Clone, Copy)]
pub(crate) struct Observed<'a> {
    pub(crate) observers: &'a Observers,
    pub(crate) auth: &'a AuthStore,
    pub(crate) member_id: u64,
}
