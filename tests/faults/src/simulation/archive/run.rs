//! The archive of one run: its drawn settings, and the moments at which it is checked.

use std::{fs, sync::Arc};

use parking_lot::Mutex;
use quoin_archive::{SEGMENT_BYTES, Timeline, storage};
use quoin_offline::archive::{Catalog, Reader};
use quoin_server::{
    bootstrap::{ArchiveKeys, ArchiveTarget},
    encryption::KeyFile,
    mvcc::Store,
};
use quoin_store::mvcc::change_set::Position;

use super::{
    listing, objects, restores,
    storage::FailingStorage,
    truth::{Checked, Truth},
};
use crate::simulation::{random::Random, record::Record};

/// Separates the archive's draws from those of the rest of the run.
const STREAM: u64 = 0xa2c4_17e0_0000_0000;
/// The listing is checked this often while it changes; a multiple of every step's length.
const LISTING_MS: u64 = 600;
/// In the end the storage must stay unchanged for this long.
const IDLE_MS: u64 = 600;

/// Shared by the members and the world.
#[derive(Debug)]
pub(crate) struct SimulatedArchive {
    /// The members' flags. `target` replaces the URL.
    pub(crate) flags: [String; 4],
    pub(crate) target: ArchiveTarget,
    /// 0 if nothing expires.
    retention_ms: i64,
    storage: FailingStorage,
    truth: Mutex<Truth>,
    record: Record,
}

impl SimulatedArchive {
    pub(crate) fn draw(seed: u64, record: &Record) -> Self {
        let mut random = Random::new(seed ^ STREAM);
        let storage = FailingStorage::new(record.clone(), random.fork());
        let (key, clock) = (random.chance(300).then(KeyFile::ephemeral), record.clone());
        let retention_ms = random.pick(&[0, 2000, 8000, 20_000]).unwrap_or(0);
        record.count("archive");
        Self {
            flags: [
                "--archive=file:///simulated".to_owned(),
                format!("--archive-interval={}ms", random.between(200, 2500)),
                format!("--archive-base-interval={}ms", random.between(1000, 12_000)),
                format!("--archive-retention={retention_ms}ms"),
            ],
            target: ArchiveTarget {
                storage: Arc::new(storage.clone()),
                keys: Arc::new(Mutex::new(ArchiveKeys {
                    accepted: key,
                    is_file_rejected: false,
                })),
                // Far below the members' drifting wall clocks, so no time mark dates an object.
                clock: Arc::new(move || clock.now().cast_signed()),
                segment_bytes: random.pick(&[600, 6000, SEGMENT_BYTES]).unwrap_or(600),
                journal_bytes: random.pick(&[300, 2000, 1 << 20]).unwrap_or(300),
            },
            retention_ms,
            storage,
            truth: Mutex::new(Truth::new()),
            record: record.clone(),
        }
    }

    /// A member has applied the entry at `index`.
    pub(crate) fn applied(&self, index: u64, content: &[u8], store: &Store) {
        let mut truth = self.truth.lock();
        if index == truth.entries.len() as u64 {
            let before = truth.last().mark.clone();
            self.report(truth.push(content, store, self.record.now().cast_signed()));
            let mark = &truth.last().mark;
            if *mark != before {
                self.record.tell(|| format!("{mark:?}"));
            }
            if mark.gaps_count > before.gaps_count {
                self.record.count("archive-gap");
            }
        }
    }

    pub(crate) fn step(&self, now: u64) {
        self.storage.step(now);
        if now.is_multiple_of(LISTING_MS)
            && now - self.storage.state.lock().changed_at <= LISTING_MS
        {
            self.report(self.checked_catalog().map(drop));
        }
    }

    pub(crate) fn heal(&self) {
        self.storage.heal();
    }

    /// Succeeds once the archive has the cluster's state, is idle, and has expired the objects that
    /// were obsolete at the time `healed`.
    pub(crate) fn settled(&self, healed: u64) -> Checked {
        let (timeline, truth, state) = (
            self.timeline(),
            self.truth.lock(),
            self.storage.state.lock(),
        );
        let mark = &truth.last().mark;
        let archived = mark.archived.ok_or("it has no base")?;
        if mark.is_in_gap || truth.around(archived)?[1].image != truth.last().image {
            return Err(format!("it does not catch up: {mark:?}").into());
        }
        if !state.in_flight.is_empty() || self.record.now() < state.changed_at + IDLE_MS {
            return Err("an idle cluster keeps writing".into());
        }
        let head = timeline.head()?.unwrap_or_default();
        let mut objects = timeline.bases()?;
        // After a late head, the leader may find an older first base that has also landed late.
        let has_start = objects.iter().any(|base| Some(base.to) == head.start);
        if !has_start || head.end < Some(archived) {
            return Err(format!("its head stays stale: {head:?}").into());
        }
        let start = objects
            .iter()
            .rfind(|base| base.time <= self.horizon(healed));
        let start = start.map(|base| base.to).unwrap_or_default();
        objects.extend(timeline.segments(Position::default(), start)?);
        // An object that lands after an expiry stays until the next one.
        objects.retain(|it| it.to < start && !state.late_names.contains(&timeline.name_of(it)));
        objects.first().map_or(Ok(()), |object| {
            Err(format!("{object:?} does not expire").into())
        })
    }

    /// The checks at the end of a run.
    pub(crate) fn judge(&self, healed: u64) {
        self.report(self.settled(healed).and_then(|()| self.check_content()));
    }

    fn check_content(&self) -> Checked {
        let (catalog, key) = (
            self.checked_catalog()?,
            self.target.keys.lock().accepted.clone(),
        );
        // The reader opens files in place, where it would download other objects on threads.
        let folder = tempfile::tempdir()?;
        for (name, content) in &*self.storage.ever.objects.lock() {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            fs::write(path, content)?;
        }
        let files = storage::open(&format!("file://{}", folder.path().display()).parse()?)?;
        let (timeline, truth) = (
            Timeline::new(files, catalog.timeline.id()),
            self.truth.lock(),
        );
        objects::check(&truth, &timeline, key.as_ref())?;
        let reader = Reader::new(timeline, key, folder.path())?;
        restores::check(
            &truth,
            &catalog,
            &reader,
            &folder.path().join("extract.db"),
            &self.record,
        )
    }

    fn checked_catalog(&self) -> Checked<Catalog> {
        let catalog = Catalog::read(self.timeline())?;
        let is_stale =
            catalog.head.as_ref().and_then(|it| it.start) < self.storage.state.lock().start_max;
        if !self.storage.ever.objects.lock().is_empty() {
            listing::check(
                &self.truth.lock(),
                &catalog,
                self.horizon(self.record.now()),
                is_stale,
            )?;
        }
        Ok(catalog)
    }

    /// The present objects, without the storage's faults.
    fn timeline(&self) -> Timeline {
        Timeline::new(
            Arc::new(self.storage.present.clone()),
            &self.truth.lock().last().mark.timeline,
        )
    }

    /// The time back to which the archive must reach at `now`.
    fn horizon(&self, now: u64) -> i64 {
        match self.retention_ms {
            0 => i64::MIN,
            retention => now.cast_signed() - retention,
        }
    }

    fn report(&self, checked: Checked) {
        if let Err(problem) = checked {
            self.record.violated(|| format!("archive: {problem}"));
        }
    }
}
