//! The handle through which apply publishes the mark.
//!
//! Apply publishes a mark before it commits the entry. So a reader that sees a revision also sees
//! the phase in which it was made.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, watch};

use super::{mark::MoveMark, record::StandbyRecord};

/// The mark as this member has applied it. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Moving {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    mark: watch::Sender<Arc<MoveMark>>,
    /// This and the next are derived from the mark, so that a request takes no lock.
    refuses_writes: AtomicBool,
    may_refuse_writes: AtomicBool,
    /// Local to the leader, because a repeated announcement is not committed.
    standby_heard: Notify,
    standby_record: StandbyRecord,
}

impl Moving {
    /// The newest mark.
    pub fn mark(&self) -> Arc<MoveMark> {
        Arc::clone(&self.shared.mark.borrow())
    }

    /// See [`MoveMark::takes_writes`].
    #[inline]
    pub fn takes_writes(&self) -> bool {
        !self.shared.refuses_writes.load(Ordering::Acquire)
    }

    /// Whether writes are refused, or may be by the time that one proposed now is applied.
    #[inline]
    pub fn may_refuse_writes(&self) -> bool {
        self.shared.may_refuse_writes.load(Ordering::Acquire)
    }

    /// Notes that a standby has announced itself to this member.
    pub fn hear_standby(&self) {
        // A first call only asks for this cluster's id, and its caller may never follow.
        if self.mark().has_had_standby() {
            self.shared.standby_record.demand();
        }
        self.shared.standby_heard.notify_one();
    }

    /// What this member, if it leads, knows of the archive's record of its standbys.
    pub fn standby_record(&self) -> &StandbyRecord {
        &self.shared.standby_record
    }

    /// Waits until one has done so since the last call. For one task; cancel safe.
    pub async fn standby_heard(&self) {
        self.shared.standby_heard.notified().await;
    }

    /// Waits for a mark that meets `condition`. Cancel safe.
    pub async fn wait_for(&self, mut condition: impl FnMut(&MoveMark) -> bool) {
        let mut changes = self.shared.mark.subscribe();
        while !condition(&self.mark()) && changes.changed().await.is_ok() {}
    }

    pub(crate) fn publish(&self, mark: MoveMark) {
        let refuses = !mark.takes_writes();
        let may_refuse = refuses || mark.has_way_back() || !mark.standbys.is_empty();
        self.shared.mark.send_modify(|published| {
            self.shared.refuses_writes.store(refuses, Ordering::Release);
            self.shared
                .may_refuse_writes
                .store(may_refuse, Ordering::Release);
            *published = Arc::new(mark);
        });
    }
}
