//! The applied index and term of this member, published for waiters.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use quoin_raft::LogId;
use tokio::sync::watch;

/// Written by the applier after each entry, read by everyone. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Applied {
    /// Index of the last applied entry; only grows.
    index: Arc<watch::Sender<u64>>,
    /// Term of that entry.
    term: Arc<AtomicU64>,
}

impl Applied {
    /// Starts at what the store recovered.
    pub fn new(index: u64, term: u64) -> Self {
        Self {
            index: Arc::new(watch::Sender::new(index)),
            term: Arc::new(AtomicU64::new(term)),
        }
    }

    /// Announces that everything up to `index` is visible to reads.
    pub fn publish(&self, index: u64, term: u64) {
        self.term.store(term, Ordering::Release);
        self.index.send_if_modified(|current| {
            debug_assert!(index >= *current, "applied index went back");
            let grew = index > *current;
            *current = index;
            grew
        });
    }

    /// Index of the last applied entry.
    pub fn index(&self) -> u64 {
        *self.index.borrow()
    }

    /// Term of the last applied entry.
    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Acquire)
    }

    /// Whether the index of `position` is applied, or an entry of a later term.
    pub(crate) fn has_reached(&self, position: LogId) -> bool {
        self.index() >= position.index || self.term() > position.term
    }

    /// Waits until [`Self::has_reached`]. Cancel safe.
    pub(crate) async fn wait_for(&self, position: LogId) {
        let mut receiver = self.index.subscribe();
        while !self.has_reached(position) {
            // The sender lives in `self`, so the channel cannot close meanwhile.
            let _ = receiver.changed().await;
        }
    }

    /// Waits until `condition` holds, which is checked after each entry. Cancel safe.
    pub async fn wait_until(&self, condition: impl Fn() -> bool) {
        let mut receiver = self.index.subscribe();
        while !condition() && receiver.changed().await.is_ok() {}
    }

    /// Waits until an entry of a term later than `term` is applied. Cancel safe.
    pub(crate) async fn wait_for_term_after(&self, term: u64) {
        // As above; the term is stored before the index is announced.
        let _ = self
            .index
            .subscribe()
            .wait_for(|_| self.term() > term)
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waiter_wakes_when_its_index_is_reached() {
        let applied = Applied::new(3, 1);
        applied.wait_for(LogId { term: 1, index: 3 }).await;
        let waiter = tokio::spawn({
            let applied = applied.clone();
            async move { applied.wait_for(LogId { term: 2, index: 5 }).await }
        });
        applied.publish(4, 1);
        assert!(!waiter.is_finished());
        applied.publish(6, 2);
        waiter.await.unwrap();
        assert_eq!((applied.index(), applied.term()), (6, 2));
        // An entry of term 1 that the next leader has replaced.
        assert!(applied.has_reached(LogId { term: 1, index: 9 }));
        assert!(!applied.has_reached(LogId { term: 2, index: 9 }));
    }
}
