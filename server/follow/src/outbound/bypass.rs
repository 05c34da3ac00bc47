//! A second connection to the member of etcd that takes the replay, for the renewals of leases.
//!
//! On the replay's connection, renewals would queue behind a whole batch when the bandwidth drops,
//! and take the replay's streams if etcd allows few. The two connections end together, so that both
//! leave a failed member.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{renewals::RENEWALS_IN_FLIGHT_MAX, transaction::BATCH_REVISIONS_MAX};
use crate::error::Result;
use crate::source::{Connection, Link};

/// A batch in flight and a prepared one, the renewals, and some reads.
const SHARED_CALLS_MIN: usize = 3 * BATCH_REVISIONS_MAX + RENEWALS_IN_FLIGHT_MAX;

#[derive(Debug, Default)]
pub(super) struct Bypass(Mutex<Pair>);

#[derive(Debug, Default)]
struct Pair {
    replayed: Weak<Connection>,
    /// To the same endpoint; `None` if that dial has failed.
    own: Option<Arc<Connection>>,
}

impl Pair {
    fn is_beside(&self, replayed: &Arc<Connection>) -> bool {
        self.replayed.ptr_eq(&Arc::downgrade(replayed))
    }

    /// A revival gives up the connection to etcd's former leader, which the replay must leave too.
    fn share_failure(&self) {
        if self.own.as_ref().is_some_and(|it| it.is_broken())
            && let Some(replayed) = self.replayed.upgrade()
        {
            replayed.give_up();
        }
    }
}

impl Bypass {
    /// Dials once for each `replayed` connection.
    pub(super) async fn open(&self, link: &Link, replayed: &Arc<Connection>) {
        if self.0.lock().is_beside(replayed) {
            return;
        }
        let own = link.connect_beside(replayed).await.ok().map(Arc::new);
        let replayed = Arc::downgrade(replayed);
        *self.0.lock() = Pair { replayed, own };
    }

    /// The second connection if there is one, and otherwise the shared one.
    pub(super) async fn connection(&self, link: &Link) -> Result<Arc<Connection>> {
        self.0.lock().share_failure();
        let shared = link.shared().await?;
        if shared.calls_max() < SHARED_CALLS_MIN {
            self.open(link, &shared).await;
        }
        let mut pair = self.0.lock();
        if !pair.is_beside(&shared) {
            pair.own = None;
        }
        Ok(pair.own.clone().unwrap_or(shared))
    }

    pub(super) fn close(&self) {
        std::mem::take(&mut *self.0.lock()).share_failure();
    }
}
