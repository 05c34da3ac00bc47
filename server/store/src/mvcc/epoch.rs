//! Epochs: the time between two compactions, and who waits for its end.
//!
//! Views hold the epoch they began in. What a compaction removes stays until
//! all views of earlier epochs are gone; the last one of an epoch to go wakes
//! the task that waits to remove it. One task waits: the one that makes the
//! steps. Knows no runtime: a waker is all it needs.
//!
//! Pins hold their epoch through a [`RevocableHold`], which that task can empty. A pin's reader
//! takes a [`Hold`] out of it for each step, so a revocation removes nothing under a step.

use std::sync::{Arc, Weak};
use std::task::Waker;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// The time between two compactions; only whether anyone holds it matters.
#[derive(Debug)]
pub(super) struct Epoch {
    hold: Arc<Hold>,
    /// Shared by all pins of this epoch.
    pub(super) revocable: Arc<RevocableHold>,
}

/// Keeps later compactions from removing what is readable in one epoch.
#[derive(Debug)]
pub(super) struct Hold {
    ended: Arc<AtomicWaker>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.ended.wake();
    }
}

/// A [`Hold`] until it is revoked.
#[derive(Debug)]
pub(super) struct RevocableHold(Mutex<Option<Arc<Hold>>>);

impl RevocableHold {
    /// `None` once it is revoked.
    pub(super) fn hold(&self) -> Option<Arc<Hold>> {
        self.0.lock().clone()
    }
}

/// The epochs of one store.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    /// Earlier ones, until their views and pins are gone.
    superseded: Mutex<Vec<Superseded>>,
    /// Woken with the end of an epoch.
    ended: Arc<AtomicWaker>,
}

#[derive(Debug)]
struct Superseded {
    compact_revision: i64,
    hold: Weak<Hold>,
    revocable: Weak<RevocableHold>,
}

impl Epochs {
    /// Begins one.
    pub(super) fn begin(&self) -> Arc<Epoch> {
        let hold = Arc::new(Hold {
            ended: Arc::clone(&self.ended),
        });
        let revocable = Arc::new(RevocableHold(Mutex::new(Some(Arc::clone(&hold)))));
        Arc::new(Epoch { hold, revocable })
    }

    /// A compaction ends `epoch`, whose views read down to `compact_revision`.
    pub(super) fn supersede(&self, compact_revision: i64, epoch: &Arc<Epoch>) {
        self.superseded.lock().push(Superseded {
            compact_revision,
            hold: Arc::downgrade(&epoch.hold),
            revocable: Arc::downgrade(&epoch.revocable),
        });
    }

    /// Revokes the pins of all earlier epochs; false if none of these was still in use.
    pub(super) fn revoke_pins(&self) -> bool {
        let superseded = self.superseded.lock();
        let held = superseded.iter().filter_map(|it| it.revocable.upgrade());
        held.filter_map(|revocable| revocable.0.lock().take())
            .count()
            > 0
    }

    /// Forgets earlier epochs: the state they were about is gone.
    pub(super) fn forget(&self) {
        self.superseded.lock().clear();
        self.ended.wake();
    }

    /// Wakes the waiting task, because the history hold has moved.
    pub(super) fn wake(&self) {
        self.ended.wake();
    }

    /// Whether a view exists that may read below `compact_revision`.
    pub(super) fn has_view_below(&self, compact_revision: i64) -> bool {
        let mut superseded = self.superseded.lock();
        superseded.retain(|epoch| epoch.hold.strong_count() > 0);
        superseded
            .iter()
            .any(|epoch| epoch.compact_revision < compact_revision)
    }

    /// The next end of an epoch wakes `waker`, and no other one. To be called
    /// before looking, so that no end falls in between.
    pub(super) fn wake_at_end(&self, waker: &Waker) {
        self.ended.register(waker);
    }
}
