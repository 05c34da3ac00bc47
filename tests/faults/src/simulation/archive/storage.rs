//! An archive's storage with every failure that `Storage` allows: outages, refused writes, lost
//! answers, objects that appear after their upload has failed, and partial deletes.

use std::{collections::BTreeSet, io, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use quoin_archive::{
    Storage, Timeline,
    storage::{Memory, Upload},
};
use quoin_store::mvcc::change_set::Position;

use crate::simulation::{random::Random, record::Record};

/// Longer than a physical compaction waits for the history hold, so that some outages cause a gap.
const TROUBLE_MS_MAX: u64 = 7000;

/// Clones share their objects and faults.
#[derive(Clone, Debug)]
pub(crate) struct FailingStorage {
    /// The objects that are there now.
    pub(crate) present: Memory,
    /// Those, and the deleted ones.
    pub(super) ever: Memory,
    pub(super) state: Arc<Mutex<State>>,
    record: Record,
}

/// Times are simulated milliseconds.
#[derive(Debug)]
pub(super) struct State {
    random: Random,
    mode: Mode,
    mode_until: u64,
    /// Failed uploads that will appear: time, name and content.
    pub(super) in_flight: Vec<(u64, String, Bytes)>,
    /// The names of those that have appeared.
    pub(super) late_names: BTreeSet<String>,
    has_stored: bool,
    /// The time of the last write or delete.
    pub(super) changed_at: u64,
    /// The newest start that any head has had.
    pub(super) start_max: Option<Position>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Working,
    Down,
    ReadOnly,
    /// So many of 1,000 writes fail, and a quarter as many reads.
    Flaky(u64),
}

struct FailingUpload {
    storage: FailingStorage,
    name: String,
    content: Vec<u8>,
}

impl FailingStorage {
    pub(crate) fn new(record: Record, random: Random) -> Self {
        let state = State {
            random,
            mode: Mode::Working,
            mode_until: 0,
            in_flight: Vec::new(),
            late_names: BTreeSet::new(),
            has_stored: false,
            changed_at: 0,
            start_max: None,
        };
        Self {
            present: Memory::default(),
            ever: Memory::default(),
            state: Arc::new(Mutex::new(state)),
            record,
        }
    }

    /// Changes the mode and lands late objects, when either is due.
    pub(crate) fn step(&self, now: u64) {
        let mut state = self.state.lock();
        if now >= state.mode_until {
            state.mode_until = now + state.random.between(200, TROUBLE_MS_MAX);
            state.mode = match state.random.below(8) {
                0 => Mode::Down,
                1 => Mode::ReadOnly,
                2..6 => Mode::Flaky(state.random.between(20, 400)),
                _ => Mode::Working,
            };
        }
        let due = Vec::from_iter(state.in_flight.extract_if(.., |(at, ..)| *at <= now));
        for (_, name, content) in due {
            self.store(&mut state, &name, content);
            state.late_names.insert(name);
        }
    }

    /// No later call fails. Objects in flight still land.
    pub(crate) fn heal(&self) {
        let mut state = self.state.lock();
        (state.mode, state.mode_until) = (Mode::Working, u64::MAX);
    }

    /// Undoes [`Self::heal`].
    pub(crate) fn relapse(&self) {
        self.state.lock().mode_until = 0;
    }

    /// Whether every failed upload has landed.
    pub(crate) fn is_quiet(&self) -> bool {
        self.state.lock().in_flight.is_empty()
    }

    /// Whether an object was stored since the last call.
    pub(crate) fn take_has_stored(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_stored)
    }

    fn store(&self, state: &mut State, name: &str, content: Bytes) {
        state.has_stored = true;
        let fields = [crc32c::crc32c(name.as_bytes()).into(), content.len() as u64];
        self.record.note("archive-object", &fields);
        self.record.tell(|| format!("stored {name}"));
        if name == "owner.json" {
            self.record.tell(|| {
                String::from_utf8_lossy(&content)
                    .split_whitespace()
                    .collect()
            });
        }
        for memory in [&self.present, &self.ever] {
            memory
                .objects
                .lock()
                .insert(name.to_owned(), content.clone());
        }
        state.changed_at = self.record.now();
        if let Some(id) = name.strip_suffix("/timeline.json")
            && let Ok(Some(head)) = Timeline::new(Arc::new(self.present.clone()), id).head()
        {
            self.record.tell(|| format!("{head:?}"));
            state.start_max = state.start_max.max(head.start);
        }
    }

    /// Fails a call before it has any effect.
    fn admit(&self, is_write: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        let mode = state.mode;
        match mode {
            Mode::Down => self.fail("archive-down"),
            Mode::ReadOnly if is_write => self.fail("archive-refused"),
            Mode::Flaky(odds) if state.random.chance(odds / 4) => self.fail("archive-refused"),
            _ => Ok(()),
        }
    }

    fn fail(&self, kind: &'static str) -> io::Result<()> {
        self.record.note(kind, &[]);
        Err(io::Error::other(kind))
    }
}

impl State {
    fn draws_failure(&mut self) -> bool {
        matches!(self.mode, Mode::Flaky(odds) if self.random.chance(odds))
    }
}

impl Storage for FailingStorage {
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        self.admit(true)?;
        Ok(Box::new(FailingUpload {
            storage: self.clone(),
            name: name.to_owned(),
            content: Vec::new(),
        }))
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn io::Read + Send>> {
        self.admit(false)?;
        self.present.open(name, offset)
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.admit(false)?;
        self.present.exists(name)
    }

    fn list(
        &self,
        folder: &str,
        between: (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()> {
        self.admit(false)?;
        self.present.list(folder, between, visit)
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        self.admit(false)?;
        self.present.folders()
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.admit(true)?;
        let (mut state, mut names) = (self.state.lock(), names.to_vec());
        let fails = state.draws_failure();
        names.retain(|_| !fails || state.random.chance(500));
        self.record.note("archive-expiry", &[names.len() as u64]);
        self.record.tell(|| format!("deleted {names:?}"));
        self.present.delete(&names)?;
        state.changed_at = self.record.now();
        if fails {
            self.fail("archive-partial-delete")
        } else {
            Ok(())
        }
    }
}

impl io::Write for FailingUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.content.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for FailingUpload {
    fn finish(self: Box<Self>) -> io::Result<()> {
        let Self {
            storage,
            name,
            content,
        } = *self;
        let mut state = storage.state.lock();
        let fails = state.draws_failure();
        if fails && state.random.chance(600) {
            let at = storage.record.now() + state.random.between(1, TROUBLE_MS_MAX);
            state.in_flight.push((at, name, content.into()));
            return storage.fail("archive-late");
        }
        storage.store(&mut state, &name, content.into());
        if fails {
            storage.fail("archive-answer-lost")
        } else {
            Ok(())
        }
    }
}
