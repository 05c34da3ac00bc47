//! The free space of the backend's volume and of its quota, and whether the volume answers.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::checkpoint::checkpointer::room_for;
use super::{ReadTransaction, error::Error, handle::Backend};

/// Other writers can change the free space of a pool by this much between two looks.
const POOL_DRIFT_BYTES: u64 = 16 << 20;

impl Backend {
    /// Tells how long the checkpoint thread has been at its step, or any thread at a read if that
    /// is longer, without keeping the backend open.
    pub fn step_timer(&self) -> impl Fn() -> Duration + Send + Sync + use<> {
        let (began, reads) = (
            self.shared().step_began.clone(),
            self.shared().reads.clone(),
        );
        move || {
            let step = began.lock().map(|it| it.elapsed());
            step.unwrap_or_default().max(reads.longest())
        }
    }

    /// For how long the oldest read of the files has been under way.
    #[doc(hidden)]
    pub fn reading_for(&self) -> Duration {
        self.shared().reads.longest()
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

    /// Has the quota keep room to delete all keys, within `capacity_bytes` of files.
    #[doc(hidden)]
    pub fn note_capacity(&self, capacity_bytes: u64) {
        (self.shared().space.capacity_bytes).store(capacity_bytes.max(1), Ordering::Relaxed);
    }

    /// Whether the store takes all of that capacity, whatever other files the volume has.
    #[doc(hidden)]
    pub fn fills_volume(&self) -> bool {
        let hot_bytes = self.shared().unwritten_stored_bytes.load(Ordering::Relaxed);
        self.shared().space.fills_volume(hot_bytes as u64, 0)
    }

    /// Whether the store is past the size at which a voter on this volume has raised NOSPACE, and
    /// the volume could take little more than a checkpoint and the deletion of all keys. Blocks.
    #[doc(hidden)]
    pub fn is_nearly_full(&self) -> bool {
        let shared = self.shared();
        let hot_bytes = shared.config.hot_bytes_max as u64;
        let needed_bytes = room_for(hot_bytes) + hot_bytes + 2 * shared.space.deletion_bytes();
        let unwritten_bytes = shared.unwritten_stored_bytes.load(Ordering::Relaxed) as u64;
        (shared.space).fills_volume(unwritten_bytes, hot_bytes / 4)
            && (self.available_bytes()).is_ok_and(|bytes| bytes < needed_bytes)
    }

    /// The free space that each checkpoint needs while the store takes `added_bytes` more.
    #[doc(hidden)]
    pub fn checkpoint_room_bytes(&self, added_bytes: u64) -> u64 {
        let shared = self.shared();
        let hot_bytes = shared.unwritten_stored_bytes.load(Ordering::Relaxed) as u64;
        room_for((hot_bytes + added_bytes).min(shared.config.hot_bytes_max as u64))
    }

    /// So many keys are alive.
    pub(crate) fn note_keys(&self, count: usize) {
        (self.shared().space.keys_count).store(count as u64, Ordering::Relaxed);
    }

    /// Has the quota keep no room for the log, if `directory` is on another volume. Blocks.
    #[doc(hidden)]
    pub fn note_log_directory(&self, directory: &Path) {
        let volume = |path: &Path| {
            let space = rustix::fs::statvfs(path).ok()?;
            let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
            Some((path.metadata().ok()?.dev(), free_bytes))
        };
        let shared = self.shared();
        // The datasets of one ZFS or Btrfs pool are different devices with the same free space.
        let is_apart = (volume(directory).zip(volume(shared.state.root())))
            .is_some_and(|(log, own)| log.0 != own.0 && log.1.abs_diff(own.1) > POOL_DRIFT_BYTES);
        shared.space.is_log_apart.store(is_apart, Ordering::Relaxed);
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
