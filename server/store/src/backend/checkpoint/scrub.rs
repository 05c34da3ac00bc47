//! The scrub: reads the whole state back from disk, slowly, to find rot early.
//!
//! A pass checks `CURRENT`, the meta row and the inventory, then every page, then
//! every block with its key row. It runs on the checkpoint thread in short steps,
//! after all other work, so the files hold exactly the last commit during a step
//! and no view has to be pinned. Reads bypass the block cache, and the caches
//! below it where possible (`Engine::drop_caches`, `OpenEngine::open_uncached`).
//!
//! A start reads no block, so the scrub reads the newest one at once. An older copy of the block
//! file lacks that one, and a pass would reach it last.
//!
//! The first damage is recorded in the cold store, as by a failed read, and ends
//! the scrub until a repair or a defragmentation has removed it. Only `CURRENT`,
//! whose content is known, is repaired here. A read that the system refused may
//! succeed later, so the scrub goes on after one, and a clean pass clears the record.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoin_base::error_chain::error_chain;
use quoin_base::revision::Revision;
use rustix::io::Errno;

use super::checkpointer::Checkpointer;
use super::inventory::Inventory;
use super::recovery::{corrupt_meta, read_meta};
use super::recycle::RETRY_PAUSE;
use crate::backend::config::Config;
use crate::backend::engine::EngineKind;
use crate::backend::error::Error;
use crate::backend::format::table::Table;
use crate::backend::view::cold::ColdStore;

/// What the scrub has done since the backend was opened.
#[derive(Debug, Default)]
pub struct ScrubCounters {
    /// Bytes that were read and found intact.
    pub bytes: AtomicU64,
    /// Passes that came to their end without finding damage.
    pub passes: AtomicU64,
}

/// Schedule and progress of the scrub; owned by the checkpoint thread.
#[derive(Debug, Default)]
pub(super) struct Scrub {
    /// When the next step is due; `None` if the scrub is disabled.
    pub(super) due: Option<Instant>,
    /// Uncached reader of the last commit; must be dropped before the engine is written to.
    pub(super) reader: Option<Arc<ColdStore>>,
    pass: Option<Pass>,
    /// The next pass is to follow this one without a pause.
    is_hastened: bool,
    /// The next step reads only the newest block.
    is_starting: bool,
}

#[derive(Debug)]
pub(super) struct Pass {
    next: Cursor,
    /// The state directory that it reads.
    generation: u64,
    /// Later records are left to the next pass, so that this one ends under any load.
    last: Revision,
    bytes: u64,
    began: Instant,
    /// Failed reads before the pass. It does not vouch for what a later one has met.
    failures_before: u64,
}

/// What a pass checks next.
#[derive(Debug)]
enum Cursor {
    Meta,
    /// The first page behind this table and first key; `None` for the very first.
    Page(Option<(Table, Bytes)>),
    /// The first block that ends at or after this revision.
    Block(Revision),
    End,
}

impl Pass {
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.next, Cursor::End)
    }
}

impl Scrub {
    pub(super) fn new(config: &Config) -> Self {
        let is_enabled = !config.scrub_interval.is_zero() && config.scrub_bytes_per_second > 0;
        Self {
            due: is_enabled.then(Instant::now),
            is_starting: true,
            ..Self::default()
        }
    }

    /// Begins a new pass at once, unless the scrub is disabled. One that is under way ends first,
    /// because an engine that often gives space back would otherwise never see it finish.
    pub(super) fn hasten(&mut self) {
        if self.pass.is_some() {
            self.is_hastened = true;
        } else if self.due.is_some() {
            self.rest(Duration::ZERO);
        }
    }

    /// A pass that has begun on other files cannot vouch for the new ones, so it begins again.
    pub(super) fn note_replaced(&mut self) {
        (self.pass, self.reader) = (None, None);
    }

    /// Ends the pass, if there is one; the next begins after `pause`.
    fn rest(&mut self, pause: Duration) {
        *self = Self {
            due: Instant::now().checked_add(pause),
            ..Self::default()
        };
    }
}

impl Checkpointer {
    /// Does one step of the scrub and schedules the next.
    ///
    /// # Errors
    ///
    /// The engine failed while it dropped its caches. Damage is not an error here.
    pub(super) fn scrub_step(&mut self) -> Result<(), Error> {
        let interval = self.shared.config.scrub_interval;
        let cold = self.cold.clone().filter(|_| self.is_on_disk());
        // A pass reopens sled, which stops the member if the disk still fails.
        let may_retry = self.shared.config.engine != EngineKind::Sled;
        let is_open = |error: Error| may_retry && error.may_pass();
        let Some(cold) = cold.filter(|cold| cold.own_damage().is_none_or(is_open)) else {
            self.scrub.rest(interval.min(FIRST_PAUSE));
            return Ok(());
        };
        if self.scrub.is_starting {
            // The first pass comes soon: a member may be restarted more often than the interval.
            self.scrub.rest(interval.min(FIRST_PAUSE));
            self.check_newest_block(&cold);
            return Ok(());
        }
        let mut pass = match self.scrub.pass.take() {
            Some(pass) => pass,
            None => self.begin_pass(&cold)?,
        };
        let (rate, began) = (self.shared.config.scrub_bytes_per_second, Instant::now());
        match self.check_some(&cold, &mut pass, rate.min(STEP_BYTES)) {
            Ok(_) if pass.has_ended() && cold.note_verified(pass.failures_before).is_err() => {
                self.scrub.rest(interval.min(FIRST_PAUSE));
            }
            Ok(_) if pass.has_ended() => {
                self.shared.scrubbed.passes.fetch_add(1, Ordering::Relaxed);
                self.shared.is_verified.store(true, Ordering::Relaxed);
                let took = pass.began.elapsed();
                tracing::info!(bytes = pass.bytes, ?took, "finished scrub: no damage found");
                let pause = (!self.scrub.is_hastened).then_some(interval);
                self.scrub.rest(pause.unwrap_or_default());
            }
            Ok(bytes) => {
                let at_rate = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate);
                self.scrub.due = Some(Instant::now() + at_rate.max(began.elapsed() * IDLE_PARTS));
                self.scrub.pass = Some(pass);
            }
            Err(error) if may_be_postponed(&error) => {
                tracing::warn!(error = error_chain(&error), "scrub postponed");
                self.scrub.rest(RETRY_PAUSE);
                self.scrub.pass = Some(pass);
            }
            Err(error) => {
                let path = cold.path().display();
                tracing::error!(%path, error = error_chain(&error), "scrub found damaged data");
                // A disk that keeps refusing may hold the last copy, so it is spared.
                let is_lasting = cold.own_damage().is_some() && error.may_pass();
                let pause_max = if is_lasting { interval } else { FIRST_PAUSE };
                self.scrub.rest(interval.min(pause_max));
                // After a checksum error sled refuses every call until it is reopened.
                cold.engine()?.drop_caches()?;
                cold.unreadable(error);
            }
        }
        Ok(())
    }

    fn check_newest_block(&self, cold: &ColdStore) {
        let view = self.shared.view.load();
        let blocks = view.directory.blocks_from(Revision::ZERO);
        let newest = blocks.max_by_key(|it| it.id).copied();
        drop(view);
        // Without a block file, the engine's commit covers the blocks.
        if let Some(entry) = newest.filter(|_| cold.file().is_some())
            && let Err(error) = cold.block_uncached(&entry)
            && !may_be_postponed(&error)
        {
            let path = cold.path().display();
            tracing::error!(%path, error = error_chain(&error), "scrub found damaged data");
            cold.unreadable(error);
        }
    }

    pub(super) fn begin_pass(&self, cold: &ColdStore) -> Result<Pass, Error> {
        cold.engine()?.drop_caches()?;
        Ok(Pass {
            next: Cursor::Meta,
            generation: cold.generation,
            last: self.shared.view.load().checkpointed,
            bytes: 0,
            began: Instant::now(),
            failures_before: cold.failures_count(),
        })
    }

    /// Checks about `bytes_max` of blobs; returns the bytes read.
    pub(super) fn check_some(
        &mut self,
        cold: &Arc<ColdStore>,
        pass: &mut Pass,
        bytes_max: u64,
    ) -> Result<u64, Error> {
        assert_eq!(
            pass.generation, cold.generation,
            "a pass ends with its files"
        );
        let reader = match self.scrub.reader.take() {
            Some(reader) => reader,
            None => cold.uncached()?,
        };
        let mut bytes = 0;
        while bytes < bytes_max && !pass.has_ended() {
            bytes += self.check_next(&reader, pass)?;
        }
        self.scrub.reader = Some(reader);
        pass.bytes += bytes;
        let counter = &self.shared.scrubbed.bytes;
        counter.fetch_add(bytes, Ordering::Relaxed);
        Ok(bytes)
    }

    /// Checks what the cursor points at and advances it; returns the bytes read.
    fn check_next(&self, reader: &ColdStore, pass: &mut Pass) -> Result<u64, Error> {
        let (next, bytes) = match &pass.next {
            Cursor::Meta => (Cursor::Page(None), self.check_meta(reader)?),
            Cursor::Page(after) => match self.pages.page_after(after.as_ref()) {
                Some((key, page)) => (Cursor::Page(Some(key)), page.check(reader)?),
                None => (Cursor::Block(Revision::ZERO), 0),
            },
            Cursor::Block(from) => {
                let view = self.shared.view.load();
                let entry = view.directory.blocks_from(*from).next().copied();
                drop(view);
                match entry.filter(|entry| entry.first <= pass.last) {
                    Some(entry) => {
                        reader.block_uncached(&entry)?;
                        reader.key_row(&entry)?;
                        reader.layout_row(entry.id)?;
                        let next = Revision::new(entry.last.main, entry.last.sub + 1);
                        let bytes = u64::from(entry.block_bytes) + u64::from(entry.key_row_bytes);
                        (Cursor::Block(next), bytes)
                    }
                    None => (Cursor::End, 0),
                }
            }
            Cursor::End => (Cursor::End, 0),
        };
        pass.next = next;
        Ok(bytes)
    }

    /// Checks that a start would arrive at the last commit.
    fn check_meta(&self, reader: &ColdStore) -> Result<u64, Error> {
        let (meta, bytes) = read_meta(reader)?;
        if meta.position != *self.shared.durable.lock() {
            return Err(corrupt_meta(reader, "it is not of the last checkpoint"));
        }
        if meta.has_inventory {
            let expected = Inventory {
                blocks: self.shared.collector.lock().tally(),
                pages: self.pages.tally(),
            };
            expected.check(reader, &bytes)?;
        }
        self.check_current(reader)?;
        Ok(bytes.len() as u64)
    }

    /// Writes a damaged `CURRENT` again, without which no start could use the sound state. One
    /// that names another state may have come with that state, so it stays.
    fn check_current(&self, reader: &ColdStore) -> Result<(), Error> {
        let own = self.current(reader);
        match self.shared.state.read_current() {
            Ok(found) if found.as_ref() == Some(&own) => Ok(()),
            Ok(_) => Err(corrupt_meta(reader, "CURRENT does not name this state")),
            Err(damage @ (Error::Corrupt { .. } | Error::UnsupportedFormat { .. })) => {
                let error = error_chain(&damage);
                self.shared.state.write_current(&own).or(Err(damage))?;
                tracing::warn!(error, "a file was damaged, and is written again");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Whether the process lacked descriptors, memory or rights. That says nothing about the disk.
pub(super) fn may_be_postponed(error: &Error) -> bool {
    let wants = [
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::ACCESS,
        Errno::PERM,
    ];
    let is_want = |source| Errno::from_io_error(source).is_some_and(|it| wants.contains(&it));
    matches!(error, Error::Io { source, .. } if is_want(source))
}

/// Longest wait for the first pass, and for a state that can be scrubbed.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
/// Read per step: what a checkpoint may have to wait for.
const STEP_BYTES: u64 = 1 << 20;
/// On a slow disk, a step is followed by three times its own duration without one.
const IDLE_PARTS: u32 = 3;
