//! Switches the backend to a state that was received, or loaded at start.

use std::sync::Arc;
use std::time::Instant;

use quoin_failpoint::failpoint;

use super::checkpointer::Checkpointer;
use super::collect::Collector;
use super::page::PageMap;
use super::recovery::Loaded;
use super::shared::Shared;
use crate::backend::error::Error;
use crate::backend::format::position::Recovered;
use crate::backend::format::table::Table;
use crate::backend::view::cold::ColdStore;
use crate::backend::view::directory::Directory;
use crate::backend::view::read_view::View;

/// A received state, ready to be switched to.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) cold: Arc<ColdStore>,
    pub(crate) loaded: Loaded,
}

impl Checkpointer {
    /// Makes a received state the current one.
    pub(super) fn install(&mut self, staged: Staged) -> Result<Recovered, Error> {
        let Staged { cold, loaded } = staged;
        self.abandon_recycling()?;
        failpoint!("backend-install-before-switch", |text| Err(
            Error::failpoint(text)
        ));
        let switching = Instant::now();
        self.make_current(&cold)?;
        self.shared
            .config
            .observe(|disk| &disk.snap_fsync_duration_seconds, switching);
        failpoint!("backend-install-after-switch");
        if let Some(old) = self.cold.replace(Arc::clone(&cold)) {
            cold.inherit_damage(&old);
            old.set_obsolete(true);
        }
        self.next_id = loaded.meta.next_id;
        let position = loaded.meta.position.clone();
        self.pages = self.shared.adopt(&cold, loaded);
        Ok(position)
    }
}

impl Shared {
    /// Makes a loaded state the visible one; whatever was in memory is dropped.
    pub(super) fn adopt(&self, cold: &Arc<ColdStore>, loaded: Loaded) -> PageMap {
        use std::sync::atomic::Ordering;

        let Loaded {
            meta,
            blocks,
            mut tables,
            dead,
            pages,
        } = loaded;
        let entries: Vec<_> = blocks.iter().map(|(entry, _)| *entry).collect();
        let directory = Arc::new(Directory::new(Some(Arc::clone(cold)), &entries));
        let mut collector = self.collector.lock();
        let mut unwritten = self.publish.lock();
        // Only the collector has the marks that are true now.
        let marks = (std::mem::take(tables.table_mut(Table::Dead)), dead);
        *collector =
            Collector::recovered(blocks, meta.graves, meta.checkpointed, &directory, marks);
        self.space.note_collector(&collector);
        self.view.store(Arc::new(View {
            revision: meta.position.revision,
            applied: meta.position.applied,
            digest: meta.position.digest,
            membership: meta.position.membership.clone(),
            checkpointed: meta.checkpointed,
            directory,
            tables: Arc::new(tables),
            ..View::default()
        }));
        unwritten.changed_rows.clear();
        self.is_dirty.store(false, Ordering::SeqCst);
        self.has_garbage
            .store(collector.has_graves(), Ordering::SeqCst);
        self.unwritten_bytes.store(0, Ordering::Release);
        self.unwritten_stored_bytes.store(0, Ordering::Release);
        self.space.note_pages(pages.bytes());
        self.space.note_disk(cold.disk_bytes());
        *self.durable.lock() = meta.position;
        self.below_hot_limit.notify_waiters();
        pages
    }
}
