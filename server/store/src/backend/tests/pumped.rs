//! A backend without its thread, on simulated ground: checkpoints wait for the log,
//! and a power loss leaves the last one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quoin_raft::storage::{FaultyStorage, Loss};

use super::IDENTITY;
use crate::backend::{
    Backend, Config, EngineKind, Ground, SimulatedDisk, SimulatedEngine, Snapshot, Table,
};

const ENGINES: [SimulatedEngine; 2] = [SimulatedEngine::Memory, SimulatedEngine::Redb];

/// The log of a member, as far as its backend sees it.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    written: Arc<AtomicU64>,
    pub(super) durable: Arc<AtomicU64>,
    is_failed: Arc<AtomicBool>,
}

impl Log {
    fn ground(&self, disk: &SimulatedDisk) -> Ground {
        let (durable, log) = (Arc::clone(&self.durable), self.clone());
        Ground {
            disk: disk.clone(),
            durable: Arc::new(move || durable.load(Ordering::Relaxed)),
            urge_log: Arc::new(move || {
                let written = log.written.load(Ordering::Relaxed);
                log.durable.store(written, Ordering::Relaxed);
                !log.is_failed.load(Ordering::Relaxed)
            }),
            delay: Arc::new(|| Duration::from_millis(3)),
        }
    }

    pub(super) fn open(&self, disk: &SimulatedDisk) -> Backend {
        let config = Config::new("/backend", EngineKind::Memory, IDENTITY);
        let (backend, pump) = Backend::open_pumped(config, self.ground(disk)).unwrap();
        tokio::spawn(pump.run());
        backend
    }

    fn commit(&self, backend: &Backend, index: u64) {
        self.written.store(index, Ordering::Relaxed);
        let mut batch = backend.batch();
        let value = Bytes::from(index.to_string());
        batch.put_row(Table::Lease, &Bytes::from_static(b"last"), &value);
        batch.commit((index, 1), 1);
    }
}

fn applied(backend: &Backend) -> u64 {
    let applied = backend.recovered().applied;
    let index = applied.map_or(0, |at| at.index);
    let last = backend.read().row(Table::Lease, b"last");
    if let Some(last) = last {
        assert!(last >= index.to_string());
    }
    index
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_waits_for_the_log_and_outlives_a_power_loss() {
    for engine in ENGINES {
        let storage = FaultyStorage::new(7);
        let disk = SimulatedDisk::new(engine, storage.clone());
        let log = Log::default();
        let backend = log.open(&disk);
        log.commit(&backend, 1);
        let checkpoint = backend.checkpoint();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(applied(&backend), 0, "the log has nothing yet");
        log.durable.store(1, Ordering::Relaxed);
        checkpoint.await.unwrap();
        assert_eq!(applied(&backend), 1);
        // Not before the interval, and not durable.
        log.commit(&backend, 2);
        drop(backend);
        let disk = disk.after_crash(storage.after_crash(Loss::Drop));
        let backend = log.open(&disk);
        assert_eq!(applied(&backend), 1, "{engine:?}");
        assert_eq!(
            backend.read().row(Table::Lease, b"last"),
            Some(Bytes::from_static(b"1"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_install_and_a_close_need_nobody_else_to_run() {
    for engine in ENGINES {
        let log = Log::default();
        let storage = FaultyStorage::new(7);
        let disk = SimulatedDisk::new(engine, storage.clone());
        let backend = log.open(&disk);
        (1..=5).for_each(|index| log.commit(&backend, index));
        let mut snapshot: Snapshot = backend.snapshot();
        let other = Log::default();
        let other_storage = FaultyStorage::new(8);
        let other_disk = SimulatedDisk::new(engine, other_storage.clone());
        let receiver = other.open(&other_disk);
        other.commit(&receiver, 1);
        // In the way: it waits for a log that does nothing by itself.
        let waiting = receiver.checkpoint();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut staging = receiver.stage().unwrap();
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            staging.write(&chunk).unwrap();
        }
        receiver.install(staging).unwrap();
        assert_eq!(applied(&receiver), 5);
        assert_eq!(waiting.await.unwrap().applied.map(|at| at.index), Some(1));
        drop(receiver);
        let left = other_disk.after_crash(other_storage.after_crash(Loss::Drop));
        assert_eq!(applied(&other.open(&left)), 5);
        backend.close().unwrap();
        assert_eq!(applied(&backend), 5);
        drop(backend);
        let left = disk.after_crash(storage.after_crash(Loss::Drop));
        assert_eq!(applied(&log.open(&left)), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_fails_leaves_nobody_waiting() {
    let log = Log::default();
    let disk = SimulatedDisk::new(SimulatedEngine::Memory, FaultyStorage::new(7));
    let backend = log.open(&disk);
    log.commit(&backend, 1);
    log.written.store(0, Ordering::Relaxed);
    log.is_failed.store(true, Ordering::Relaxed);
    let waiting = backend.checkpoint();
    tokio::time::sleep(Duration::from_secs(1)).await;
    // Ends all the same.
    let _closed = backend.close();
    assert_eq!(applied(&backend), 0);
    assert!(waiting.await.is_err());
}
