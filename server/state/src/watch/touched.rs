//! Gathers the events of one revision by watcher.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::event::RevisionEvents;
use super::watcher::Watcher;

/// A watcher and its events of one revision.
#[derive(Debug)]
pub(super) struct Touched {
    pub(super) watcher: Arc<Watcher>,
    pub(super) events: Vec<Bytes>,
    /// An event could not be encoded for it yet.
    pub(super) is_incomplete: bool,
}

impl Touched {
    pub(super) fn add(&mut self, events: &RevisionEvents, index: usize) {
        match self.watcher.encoding(events, index) {
            Some(encoding) => self.events.push(encoding),
            None => self.is_incomplete = true,
        }
    }
}

/// The entry of `watcher` among those touched by the current revision.
pub(super) fn touch<'a>(touched: &'a mut Vec<Touched>, watcher: &Arc<Watcher>) -> &'a mut Touched {
    let known = watcher.touched.load(Ordering::Relaxed);
    let index = match touched.get(known) {
        Some(entry) if Arc::ptr_eq(&entry.watcher, watcher) => known,
        _ => {
            watcher.touched.store(touched.len(), Ordering::Relaxed);
            let watcher = Arc::clone(watcher);
            touched.push(Touched {
                watcher,
                events: Vec::with_capacity(1),
                is_incomplete: false,
            });
            touched.len() - 1
        }
    };
    &mut touched[index]
}
