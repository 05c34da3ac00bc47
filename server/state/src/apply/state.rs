//! Assembles the replicated state over a backend: for a member, an offline replay or a test.

use quoin_store::{backend::Backend, mvcc::Store};

use super::snapshot::{SmallStateError, reload_small_state};
use crate::{
    agreement::Agreement,
    alarm::Alarms,
    auth::AuthStore,
    cluster::Cluster,
    lease::{self, Lessor},
};

/// Everything that apply changes. Cheap to clone; the services share it.
#[derive(Debug, Clone)]
pub struct State {
    /// Stores all other parts.
    pub backend: Backend,
    /// The keys.
    pub store: Store,
    /// The leases.
    pub lessor: Lessor,
    /// The members' attributes.
    pub cluster: Cluster,
    /// The active alarms.
    pub alarms: Alarms,
    /// Users and roles.
    pub auth: AuthStore,
    /// The corruption checks.
    pub agreement: Agreement,
}

impl State {
    /// Loads the small tables of `backend`, over which `store` is open.
    ///
    /// # Errors
    /// A stored row is damaged.
    pub fn open(
        backend: Backend,
        store: Store,
        leases: lease::Config,
        auth: AuthStore,
    ) -> Result<Self, SmallStateError> {
        let read = backend.read();
        let state = Self {
            agreement: Agreement::new(read.applied().map_or(0, |at| at.index), read.digest()),
            backend,
            store,
            lessor: Lessor::new(leases),
            cluster: Cluster::default(),
            alarms: Alarms::default(),
            auth,
        };
        state.reload_auth()?;
        reload_small_state(&state)?;
        Ok(state)
    }

    /// Loads users and roles from their tables.
    pub(super) fn reload_auth(&self) -> Result<(), SmallStateError> {
        let loaded = self.auth.reload(&self.backend.read());
        loaded.map_err(|(table, error)| SmallStateError::Row {
            table,
            source: error.into(),
        })
    }
}
