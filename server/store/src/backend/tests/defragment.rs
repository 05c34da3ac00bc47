//! A defragmentation holds nobody up, and ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use quoin_base::revision::Revision;
use quoin_raft::Cipher as _;

use super::hooked::{Call, HookedOpener, hooked};
use super::space::{RECORDS_PER_ENTRY, check_kept, commit, discard_most, eager};
use super::{Place, wait};
use crate::backend::{Backend, EngineKind, Error};
use crate::encryption::{Keyring, create_key_file, rotate_key_file};

/// Three steps' worth of blocks, all of which live.
fn filled(place: &Place) -> Backend {
    let backend = place.open();
    (1..=ENTRIES).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    backend
}

/// Lets through what it is told to, one by one.
#[derive(Debug, Default)]
struct Gate {
    /// How many came, how many may pass.
    counts: Mutex<(u64, u64)>,
    changed: Condvar,
}

impl Gate {
    /// Stands before each write to the engines that are created from now on.
    fn hold_writes(self: &Arc<Self>, opener: &HookedOpener) {
        let gate = Arc::clone(self);
        opener.set(move |call| {
            if call == Call::Write {
                gate.pass();
            }
            Ok(())
        });
    }

    fn pass(&self) {
        let mut counts = self.counts.lock();
        counts.0 += 1;
        let number = counts.0;
        self.changed.notify_all();
        while counts.1 < number {
            self.changed.wait(&mut counts);
        }
    }

    /// Waits until somebody is held.
    fn reached(&self) {
        let mut counts = self.counts.lock();
        while counts.0 == counts.1 {
            let waited = self.changed.wait_for(&mut counts, LIMIT);
            assert!(!waited.timed_out(), "nobody comes");
        }
    }

    fn let_one_through(&self) {
        self.counts.lock().1 += 1;
        self.changed.notify_all();
    }

    fn open(&self) {
        self.counts.lock().1 = u64::MAX;
        self.changed.notify_all();
    }
}

/// Opens the gate when a test ends, however it does.
struct Opened(Arc<Gate>);

impl Drop for Opened {
    fn drop(&mut self) {
        self.0.open();
    }
}

/// A result that must come without any other step of the move.
fn soon<T: Send + 'static>(what: &str, of: std::thread::JoinHandle<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    while !of.is_finished() {
        assert!(Instant::now() < deadline, "{what} waits for the move");
        std::thread::sleep(Duration::from_millis(2));
    }
    of.join().unwrap()
}

#[test]
fn checkpoints_an_installation_and_a_stop_do_not_wait_for_the_move() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let (place, opener) = hooked(kind);
        let backend = filled(&place);
        let mut snapshot = backend.snapshot();
        let mut staging = backend.stage().unwrap();
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            staging.write(&chunk).unwrap();
        }
        drop(snapshot);
        let gate = Arc::new(Gate::default());
        gate.hold_writes(&opener);
        let _opened = Opened(Arc::clone(&gate));

        let defragmented = backend.defragment();
        gate.reached();
        commit(&backend, ENTRIES + 1);
        let checkpoint = backend.checkpoint();
        let checkpoint = std::thread::spawn(move || wait(checkpoint));
        gate.let_one_through();
        let durable = soon("a checkpoint", checkpoint).unwrap();
        assert_eq!(durable.applied.unwrap().index, ENTRIES + 1);

        gate.reached();
        let installing = backend.clone();
        let install = std::thread::spawn(move || installing.install(staging));
        ordered(&backend, |orders| orders.is_installing());
        gate.let_one_through();
        let installed = soon("an installation", install).unwrap();
        assert_eq!(installed.applied.unwrap().index, ENTRIES);
        // It did what the move was for.
        wait(defragmented).unwrap();
        check_kept(&backend, ENTRIES);

        let defragmented = backend.defragment();
        gate.reached();
        let closing = backend.clone();
        let close = std::thread::spawn(move || closing.close());
        ordered(&backend, |orders| orders.is_stopping());
        gate.let_one_through();
        soon("a stop", close).unwrap();
        assert!(matches!(wait(defragmented), Err(Error::Closed)));
        drop(backend);
        check_kept(&place.open(), ENTRIES);
    }
}

/// Waits until an order has arrived.
fn ordered(
    backend: &Backend,
    is_given: impl Fn(&crate::backend::checkpoint::thread::Orders) -> bool,
) {
    let deadline = Instant::now() + LIMIT;
    while !is_given(&backend.shared().orders.lock()) {
        assert!(Instant::now() < deadline, "the order does not come");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn the_move_ends_though_more_is_written_than_a_step_copies() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let (place, opener) = hooked(kind);
        let mut config = place.config();
        config.checkpoint_bytes = 1 << 20;
        let backend = place.try_open(config).unwrap();
        (1..=ENTRIES).for_each(|index| commit(&backend, index));
        wait(backend.checkpoint()).unwrap();
        let entries = Arc::new(AtomicU64::new(ENTRIES));
        let writer = (Mutex::new(Some(backend.clone())), Arc::clone(&entries));
        let (hook, steps) = (Arc::new(writer), Arc::new(AtomicU64::new(0)));
        let (in_hook, count) = (Arc::clone(&hook), Arc::clone(&steps));
        opener.set(move |call| {
            let (backend, entries) = &*in_hook;
            if let (Call::Commit, Some(backend)) = (call, &*backend.lock())
                // The read-back follows the move, and ends at what was stored when it began.
                && backend.scrub_counters().bytes.load(Ordering::Relaxed) == 0
                && count.fetch_add(1, Ordering::Relaxed) < STEPS_MAX
            {
                // Ten million bytes.
                for _ in 0..20 {
                    commit(backend, entries.fetch_add(1, Ordering::Relaxed) + 1);
                }
            }
            Ok(())
        });
        wait(backend.defragment()).unwrap();
        // The engine keeps the hook, which is not to keep the backend.
        hook.0.lock().take();
        let steps = steps.load(Ordering::Relaxed);
        assert!(steps < STEPS_MAX, "{kind:?}: it ended when the writes did");
        check_kept(&backend, entries.load(Ordering::Relaxed));
    }
}

#[test]
fn a_move_that_cannot_be_given_up_is_a_failure() {
    let (place, opener) = hooked(EngineKind::Redb);
    let backend = filled(&place);
    discard_most(&backend, ENTRIES as i64 * 500 + 2);
    wait(backend.checkpoint()).unwrap();
    drop(backend);
    let gate = Arc::new(Gate::default());
    gate.let_one_through();
    let first = Arc::clone(&gate);
    opener.set(move |call| match call {
        Call::Write => {
            first.pass();
            Ok(())
        }
        Call::Commit => {
            let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
            Err(Error::engine("hooked", "commit")(full))
        }
    });
    // The second step of the move would come in twelve days.
    let mut config = eager(&place);
    config.space_bytes_per_second = 1;
    config.checkpoint_interval = Duration::from_secs(3600);
    let backend = place.try_open(config).unwrap();
    let deadline = Instant::now() + LIMIT;
    while gate.counts.lock().0 == 0 {
        assert!(Instant::now() < deadline, "no move");
        std::thread::sleep(Duration::from_millis(1));
    }
    let error = backend.close().unwrap_err();
    assert!(matches!(error, Error::Full { .. }), "{error}");
    drop(backend);
    opener.set(|_| Ok(()));
    check_kept(&place.open(), ENTRIES);
}

#[test]
fn what_dies_during_a_move_is_given_back_though_nothing_more_is_written() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let (place, opener) = hooked(kind);
        drop(filled(&place));
        let backend = place.try_open(eager(&place)).unwrap();
        let gate = Arc::new(Gate::default());
        gate.hold_writes(&opener);
        let opened = Opened(Arc::clone(&gate));
        let defragmented = backend.defragment();
        gate.reached();
        gate.let_one_through();
        gate.reached();
        // Two steps have copied these three quarters.
        let dead = 2..ENTRIES as i64 * RECORDS_PER_ENTRY * 3 / 4;
        let dead: Vec<_> = dead.map(|main| Revision::new(main, 0)).collect();
        backend.discard(&dead);
        let checkpoint = backend.checkpoint();
        drop(opened);
        wait(checkpoint).unwrap();
        wait(defragmented).unwrap();
        let deadline = Instant::now() + LIMIT;
        while backend.sizes().allocated_bytes >= 2 * backend.sizes().in_use_bytes {
            assert!(Instant::now() < deadline, "{kind:?} {:?}", backend.sizes());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

#[test]
fn nothing_stays_under_a_key_that_was_rotated_during_an_earlier_move_or_transfer() {
    for is_installed in [false, true] {
        let (place, opener) = hooked(EngineKind::Redb);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let keyring = Arc::new(Keyring::new(&create_key_file(&path).unwrap()));
        let mut config = eager(&place);
        config.cipher = Some(keyring.clone());
        let backend = place.try_open(config).unwrap();
        (1..=ENTRIES).for_each(|index| commit(&backend, index));
        wait(backend.checkpoint()).unwrap();
        let mut snapshot = backend.snapshot();
        let mut staging = backend.stage().unwrap();
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            staging.write(&chunk).unwrap();
        }
        drop(snapshot);
        let gate = Arc::new(Gate::default());
        gate.hold_writes(&opener);
        let opened = Opened(Arc::clone(&gate));
        let dead = 2..ENTRIES as i64 * RECORDS_PER_ENTRY * 3 / 4;
        backend.discard(&Vec::from_iter(dead.map(|main| Revision::new(main, 0))));
        gate.reached();
        gate.let_one_through();
        gate.reached();

        let file = rotate_key_file(&path).unwrap();
        assert!(keyring.rotate(folder.path(), &file).unwrap());
        let defragmented = backend.defragment();
        let install = is_installed.then(|| {
            gate.let_one_through();
            gate.reached();
            let installing = backend.clone();
            let install = std::thread::spawn(move || installing.install(staging));
            ordered(&backend, |orders| orders.is_installing());
            install
        });
        drop(opened);
        if let Some(install) = install {
            install.join().unwrap().unwrap();
        }
        wait(defragmented).unwrap();
        let uses_before = keyring.older_key_uses();
        wait(backend.read_back()).unwrap();
        assert_eq!(keyring.older_key_uses(), uses_before, "{is_installed}");
    }
}

/// Twenty million bytes.
const ENTRIES: u64 = 40;
/// A move that ends by itself needs far fewer.
const STEPS_MAX: u64 = 30;
/// Longest wait for what must come.
const LIMIT: Duration = Duration::from_secs(60);
