//! Power loss and killed processes.
//!
//! redb writes through a simulated disk here: at random points of its write
//! history a power loss keeps, drops, mixes by page or tears what was not synced,
//! and the backend must come up with exactly the state of its applied index, not
//! older than what was acknowledged. sled opens its files itself, so in-process
//! its disk cannot be simulated; it and redb run in a child process that is
//! killed (the page cache survives that: torn and reordered writes of sled are
//! covered by the system-call simulation reported in docs/decisions only).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::model::State;
use super::{Place, wait};
use crate::backend::engine::{Engine, OpenEngine, redb_on};
use crate::backend::{Backend, EngineKind, Error, Table};

/// Applies entry `index` of a history that is a function of the index alone.
fn apply_entry(backend: Option<&Backend>, state: &mut State, index: u64) {
    let mut random = SmallRng::seed_from_u64(index);
    let mut batch = backend.map(Backend::batch);
    state.index = index;
    for _ in 0..random.random_range(1..30) {
        let value_len = random.random_range(0..2500);
        let record = state.put(0, random.random_range(0..50), value_len);
        state.revision = record.info.revision.main;
        if let Some(batch) = &mut batch {
            batch.append(&record.info, &record.value);
        }
    }
    let key = Bytes::copy_from_slice(&[random.random_range(0..9)]);
    let value = Bytes::from(index.to_string());
    state
        .rows
        .insert((Table::Lease, key.clone()), value.clone());
    let dead = if index.is_multiple_of(5) {
        state.compact(state.revision - 20)
    } else {
        vec![]
    };
    if let Some(mut batch) = batch {
        batch.put_row(Table::Lease, &key, &value);
        batch.commit((index, 1), state.revision);
    }
    if let Some(backend) = backend {
        backend.discard(&dead);
    }
}

/// Checks that an opened backend has exactly the state of its applied index.
fn check(backend: &Backend, acknowledged: u64) -> State {
    let index = backend
        .recovered()
        .applied
        .map_or(0, |applied| applied.index);
    assert!(
        index >= acknowledged,
        "applied {index}, acknowledged {acknowledged}"
    );
    let mut state = State::default();
    (1..=index).for_each(|index| apply_entry(None, &mut state, index));
    state.check(&backend.read());
    state.check_infos(backend);
    let dead: Vec<_> = state.dead.keys().copied().collect();
    backend.discard(&dead);
    state
}

/// What happened to the simulated disk, in order.
#[derive(Debug, Clone)]
enum Event {
    Write(u64, Vec<u8>),
    SetLen(u64),
    Sync,
    /// A checkpoint up to this index was acknowledged.
    Acknowledged(u64),
}

/// What a power loss does to one unsynced write.
const KEEP: u8 = 0;
const DROP: u8 = 1;
const MIX: u8 = 2;
const TEAR: u8 = 3;

/// A disk that remembers its history.
#[derive(Debug, Clone, Default)]
struct Disk {
    bytes: Arc<Mutex<Vec<u8>>>,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Disk {
    fn note(&self, event: Event) {
        apply(&mut self.bytes.lock(), &event, None);
        self.events.lock().push(event);
    }
}

/// Does to `bytes` what an event does; `random` decides what a power loss keeps.
fn apply(bytes: &mut Vec<u8>, event: &Event, random: Option<&mut SmallRng>) {
    match event {
        Event::SetLen(len) => bytes.resize(*len as usize, 0),
        Event::Write(offset, data) => {
            let mut at = *offset as usize;
            let mut random = random;
            let mode = random
                .as_mut()
                .map_or(KEEP, |random| random.random_range(KEEP..=TEAR));
            for sector in data.chunks(512) {
                let is_lucky = random.as_mut().is_none_or(|random| random.random_bool(0.6));
                if mode == TEAR && !is_lucky {
                    break;
                }
                let is_kept = mode != DROP && (mode != MIX || is_lucky);
                if is_kept {
                    bytes.resize(bytes.len().max(at + sector.len()), 0);
                    bytes[at..at + sector.len()].copy_from_slice(sector);
                }
                at += sector.len();
            }
        }
        Event::Sync | Event::Acknowledged(_) => {}
    }
}

impl redb::StorageBackend for Disk {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.bytes.lock().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        let bytes = self.bytes.lock();
        let range = offset as usize..offset as usize + out.len();
        let found = bytes
            .get(range)
            .ok_or(std::io::Error::from(std::io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(found);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        self.note(Event::SetLen(len));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        self.note(Event::Sync);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        self.note(Event::Write(offset, data.to_vec()));
        Ok(())
    }
}

/// Opens redb on one simulated disk.
#[derive(Debug)]
struct DiskOpener(Disk);

impl OpenEngine for DiskOpener {
    fn name(&self) -> &'static str {
        "redb"
    }

    fn create(&self, _: &Path) -> Result<Arc<dyn Engine>, Error> {
        redb_on(self.0.clone(), true)
    }

    fn open(&self, _: &Path) -> Result<Arc<dyn Engine>, Error> {
        redb_on(self.0.clone(), false)
    }
}

#[test]
fn redb_survives_power_loss_at_any_point() {
    let mut place = Place::new(EngineKind::Redb);
    let disk = Disk::default();
    place.opener = Arc::new(DiskOpener(disk.clone()));
    let backend = place.open();
    let mut state = State::default();
    for index in 1..=60 {
        apply_entry(Some(&backend), &mut state, index);
        if index % 3 == 0 {
            wait(backend.checkpoint()).unwrap();
            disk.events.lock().push(Event::Acknowledged(index));
        }
    }
    drop(backend);
    let events = disk.events.lock().clone();
    let is_acknowledged = |event: &Event| matches!(event, Event::Acknowledged(_));
    // Before the first acknowledgement CURRENT may not exist: nothing to open.
    let first = events.iter().position(is_acknowledged).unwrap();
    for seed in 0..120 {
        let mut random = SmallRng::seed_from_u64(seed);
        let cut = random.random_range(first + 1..=events.len());
        let (bytes, acknowledged) = image(&events[..cut], &mut random);
        let disk = Disk {
            bytes: Arc::new(Mutex::new(bytes)),
            ..Disk::default()
        };
        place.opener = Arc::new(DiskOpener(disk));
        let opened = place.try_open(place.config());
        let opened = opened.unwrap_or_else(|error| panic!("seed {seed}, cut {cut}: {error}"));
        check(&opened, acknowledged);
    }
}

/// The disk after a power loss behind these events.
fn image(events: &[Event], random: &mut SmallRng) -> (Vec<u8>, u64) {
    let synced = events
        .iter()
        .rposition(|event| matches!(event, Event::Sync))
        .unwrap_or(0);
    let mut bytes = Vec::new();
    let mut acknowledged = 0;
    let keeps_all = random.random_bool(0.2);
    for (at, event) in events.iter().enumerate() {
        let is_sure = at < synced || keeps_all;
        apply(&mut bytes, event, if is_sure { None } else { Some(random) });
        if let Event::Acknowledged(index) = event {
            acknowledged = *index;
        }
    }
    (bytes, acknowledged)
}

/// Names the directory and the engine to the child process.
const CHILD: &str = "QUOIN_TEST_CRASH_CHILD";
const SELF: &str = "backend::tests::crash::a_killed_process_loses_nothing_acknowledged";

#[test]
fn a_killed_process_loses_nothing_acknowledged() {
    if let Ok(child) = std::env::var(CHILD) {
        let (engine, directory) = child.split_once(' ').unwrap();
        let kind = if engine == "sled" {
            EngineKind::Sled
        } else {
            EngineKind::Redb
        };
        return write_until_killed(kind, Path::new(directory));
    }
    for (name, kind) in [("redb", EngineKind::Redb), ("sled", EngineKind::Sled)] {
        let place = Place::new(kind);
        let mut random = SmallRng::seed_from_u64(7);
        let mut acknowledged = 0;
        for _ in 0..8 {
            let lines = random.random_range(5..40);
            acknowledged = run_child(name, &place, lines).max(acknowledged);
            check(&place.open(), acknowledged);
        }
        assert!(acknowledged > 8, "the children wrote nothing");
    }
}

/// Runs a child until it has said so many lines, kills it, and returns the last
/// index it acknowledged.
fn run_child(engine: &str, place: &Place, lines: usize) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", SELF, "--nocapture"])
        .env(
            CHILD,
            format!("{engine} {}", place.directory.path().display()),
        )
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let output = BufReader::new(child.stdout.take().unwrap());
    let said = output
        .lines()
        .map(Result::unwrap)
        .filter(|line| line.starts_with("entry"));
    let mut acknowledged = 0;
    for line in said.take(lines) {
        let words: BTreeMap<_, _> = line.split(' ').zip(line.split(' ').skip(1)).collect();
        if let Some(index) = words.get("acknowledged") {
            acknowledged = index.parse().unwrap();
        }
    }
    child.kill().unwrap();
    child.wait().unwrap();
    acknowledged
}

/// The child: applies entries and says what it did, one line each.
fn write_until_killed(kind: EngineKind, directory: &Path) {
    let mut config = Place::new(kind).config();
    config.directory = directory.to_owned();
    config.checkpoint_bytes = 60_000;
    let backend = Backend::open(config, Arc::new(super::Unlogged)).unwrap();
    let mut state = check(&backend, 0);
    for index in state.index + 1..state.index + 2000 {
        apply_entry(Some(&backend), &mut state, index);
        println!("entry applied {index}");
        if index % 4 == 0 {
            wait(backend.checkpoint()).unwrap();
            println!("entry acknowledged {index}");
        }
        if index % 6 == 0 {
            // Killed in the middle of moving the state as often as not: it goes on
            // in the background while entries are applied.
            drop(backend.defragment());
        }
    }
}
