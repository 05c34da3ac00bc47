//! The free space of the backend's volume and of its quota, and whether the volume answers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{ReadTransaction, error::Error, handle::Backend};

impl Backend {
    /// Tells how long the checkpoint thread has been at its step, without keeping the backend open.
    pub fn step_timer(&self) -> impl Fn() -> Duration + Send + Sync + use<> {
        let began = self.shared().step_began.clone();
        move || began.lock().map(|it| it.elapsed()).unwrap_or_default()
    }

    /// The bytes that count against the quota, from counters and without a lock.
    pub fn charged_bytes(&self) -> u64 {
        let hot_bytes = self.shared().unwritten_stored_bytes.load(Ordering::Relaxed);
        self.shared().space.charged_bytes(hot_bytes as u64)
    }

    /// Has the discarded records count with their lengths, and not with their blocks' average.
    pub(crate) fn weigh_discarded(&self) {
        self.shared().weigh_discarded();
    }

    /// Has the backend give space back sooner while its files are near `quota_bytes`.
    pub fn keep_below(&self, quota_bytes: u64) {
        self.shared()
            .space
            .quota_bytes
            .store(quota_bytes, Ordering::Relaxed);
    }

    /// What the volume has free. Blocks.
    pub fn available_bytes(&self) -> Result<u64, Error> {
        self.shared().available_bytes()
    }

    /// Whether `reader` keeps more obsolete data on the volume than that has free. Blocks.
    pub fn lacks_room_for(&self, reader: &ReadTransaction) -> bool {
        let available = self.available_bytes();
        available.is_ok_and(|available_bytes| self.bytes_kept_by(reader) > available_bytes)
    }

    /// Bytes on disk that `reader` needs and the newest version does not. Blocks.
    pub(super) fn bytes_kept_by(&self, reader: &ReadTransaction) -> u64 {
        let newest = self.read();
        let (old, new) = (&reader.view.directory, &newest.view.directory);
        match (&old.cold, &new.cold) {
            (Some(old), Some(new)) if old.generation != new.generation => old.disk_bytes(),
            _ => (old.blocks())
                .filter(|block| new.block_of(block.first).is_none_or(|it| it.id != block.id))
                .map(|block| u64::from(block.block_bytes) + u64::from(block.key_row_bytes))
                .sum(),
        }
    }
}
