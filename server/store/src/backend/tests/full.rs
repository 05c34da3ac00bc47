//! A full disk: the backend ends with a line that says where and what to do,
//! and what it had acknowledged is there once there is room again.
//!
//! redb writes to a disk in memory that ends. sled opens its files itself; for
//! it, as for redb, a checkpoint is refused before the real disk is full.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use quoin_base::error_chain::error_chain;

use super::hooked::hooked;
use super::limits::commit;
use super::{Place, wait};
use crate::backend::engine::{Engine, OpenEngine, redb_on};
use crate::backend::{EngineKind, Error};

/// A disk in memory of a certain size.
#[derive(Debug, Clone)]
struct SmallDisk {
    bytes: Arc<Mutex<Vec<u8>>>,
    bytes_max: Arc<AtomicUsize>,
}

impl SmallDisk {
    fn check(&self, end: u64) -> Result<(), std::io::Error> {
        if end > self.bytes_max.load(Ordering::Relaxed) as u64 {
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl redb::StorageBackend for SmallDisk {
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
        self.check(len)?;
        self.bytes.lock().resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        let end = offset as usize + data.len();
        self.check(end as u64)?;
        let mut bytes = self.bytes.lock();
        let held = bytes.len().max(end);
        bytes.resize(held, 0);
        bytes[offset as usize..end].copy_from_slice(data);
        Ok(())
    }
}

impl OpenEngine for SmallDisk {
    fn name(&self) -> &'static str {
        "redb"
    }

    fn create(&self, _: &Path) -> Result<Arc<dyn Engine>, Error> {
        redb_on(self.clone(), true)
    }

    fn open(&self, _: &Path) -> Result<Arc<dyn Engine>, Error> {
        redb_on(self.clone(), false)
    }
}

#[test]
fn a_full_disk_ends_the_backend_and_loses_nothing_acknowledged() {
    for mebibytes in [3, 5, 9] {
        let mut place = Place::new(EngineKind::Redb);
        let disk = SmallDisk {
            bytes: Arc::default(),
            bytes_max: Arc::new(AtomicUsize::new(mebibytes << 20)),
        };
        place.opener = Arc::new(disk.clone());
        let backend = place.open();
        let (mut acknowledged, mut index) = (0, 0);
        let failure = loop {
            for _ in 0..10 {
                index += 1;
                commit(&backend, index, 30_000);
            }
            match wait(backend.checkpoint()) {
                Ok(durable) => acknowledged = durable.applied.unwrap().index,
                Err(error) => break error,
            }
            assert!(index < 10_000, "the disk never filled");
        };
        assert!(matches!(failure, Error::Full { .. }), "{failure}");
        let told = error_chain(&wait(backend.failed()));
        let directory = place.directory.path().display().to_string();
        for part in [
            directory.as_str(),
            "make room on this volume",
            "redb cannot",
        ] {
            assert!(told.contains(part), "{part} in: {told}");
        }
        drop(backend);
        disk.bytes_max.store(usize::MAX, Ordering::Relaxed);
        let backend = place.open();
        let recovered = backend
            .recovered()
            .applied
            .map_or(0, |applied| applied.index);
        assert!(recovered >= acknowledged, "{recovered} of {acknowledged}");
        for index in recovered + 1..=index {
            commit(&backend, index, 30_000);
        }
        let durable = wait(backend.checkpoint()).unwrap();
        assert_eq!(durable.applied.unwrap().index, index);
    }
}

#[test]
fn on_a_full_volume_an_entry_without_a_record_waits_for_room() {
    let (place, opener) = hooked(EngineKind::Memory);
    let mut config = place.config();
    let interval = std::time::Duration::from_millis(10);
    config.checkpoint_interval = interval;
    let backend = place.try_open(config).unwrap();
    commit(&backend, 1, 10);
    wait(backend.checkpoint()).unwrap();
    opener.free_bytes.store(0, Ordering::Relaxed);
    backend.batch().commit((2, 1), 2);
    assert!(matches!(
        wait(backend.defragment()),
        Err(Error::NoSpace { .. })
    ));
    std::thread::sleep(30 * interval);
    assert!(backend.failure().is_none());
    commit(&backend, 3, 10);
    assert!(matches!(wait(backend.failed()), Error::NoSpace { .. }));
}
