//! Assembles the replicated state over a backend: for a member, an offline replay or a test.

use prost::Message;
use quoin_store::backend::{MOVE_ROW, Table};
use quoin_store::{backend::Backend, mvcc::Store};

use super::snapshot::{SmallStateError, reload_small_state};
use crate::moving::{MoveMark, Moving};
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
    /// The phase of a move.
    pub moving: Moving,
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
            moving: Moving::default(),
            auth,
        };
        state.reload_auth()?;
        reload_small_state(&state)?;
        state.moving.publish(state.stored_move_mark()?);
        Ok(state)
    }

    /// Whether no client has stored a key, a lease or a user, so that a seed would replace nothing.
    pub fn is_empty(&self) -> bool {
        self.store.revision() == 1
            && self.lessor.leases_count() == 0
            && !self.auth.state().is_in_use()
    }

    pub(super) fn stored_move_mark(&self) -> Result<MoveMark, SmallStateError> {
        let row = self.backend.read().row(Table::Meta, MOVE_ROW);
        MoveMark::decode(row.unwrap_or_default()).map_err(|error| SmallStateError::Row {
            table: Table::Meta,
            source: error.into(),
        })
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
