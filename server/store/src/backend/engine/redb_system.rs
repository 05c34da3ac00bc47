//! Verifies redb's system tree, which says what pages are free, and drops a damaged one.
//!
//! redb loads that tree without a check, so after one flipped bit it writes over live pages. Its
//! own check reads the whole file. But it can be confined to one tree, by a header that shows no
//! other. The system tree holds nothing that redb cannot derive from the data tree.
//!
//! A start drops a damaged tree, and a commit that would read one fails. The offsets are those of
//! redb's file format 3.

use std::cell::Cell;
use std::io;
use std::ops::Bound::Unbounded;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, ThreadId};

use parking_lot::Mutex;
use quoin_base::contained;
use redb::{BackendError, Database, DatabaseError, StorageBackend, StorageError};
use xxhash_rust::xxh3::xxh3_128;

/// The start of a file, with both commit slots.
#[derive(Debug, Clone)]
struct Header([u8; HEADER_BYTES]);

/// The offset within a commit slot of the byte that says whether the tree has a root.
#[derive(Clone, Copy)]
enum Tree {
    Data = 1,
    System = 2,
}

impl Header {
    /// `None` unless redb would trust the system tree. It judges any other header itself.
    fn read(storage: &impl StorageBackend) -> Result<Option<Self>, redb::Error> {
        let mut header = Self([0; HEADER_BYTES]);
        match storage.read(0, &mut header.0) {
            Ok(()) => {}
            Err(BackendError::Io(error)) if is_refusal(&error) => {
                return Err(redb::Error::Io(error));
            }
            Err(_) => return Ok(None),
        }
        let is_two_phase = header.0[FLAGS_OFFSET] & FLAG_TWO_PHASE != 0;
        let (fields, checksum) = header.primary();
        let is_trusted = is_two_phase
            && fields[0] == FORMAT
            && fields[Tree::System as usize] != 0
            && *checksum == xxh3_128(fields).to_le_bytes();
        Ok(is_trusted.then_some(header))
    }

    /// The fields of the last commit's slot, and their checksum.
    fn primary(&mut self) -> (&mut [u8], &mut [u8]) {
        let number = usize::from(self.0[FLAGS_OFFSET] & FLAG_PRIMARY);
        let slot = &mut self.0[SLOTS_OFFSET + number * SLOT_BYTES..][..SLOT_BYTES];
        slot.split_at_mut(SLOT_BYTES - size_of::<u128>())
    }

    fn without(mut self, tree: Tree) -> Self {
        let (fields, checksum) = self.primary();
        fields[tree as usize] = 0;
        checksum.copy_from_slice(&xxh3_128(fields).to_le_bytes());
        self
    }
}

/// A file with another header, which no write reaches.
#[derive(Debug)]
struct Masked<S> {
    storage: Arc<S>,
    header: Header,
}

impl<S: StorageBackend> StorageBackend for Masked<S> {
    fn len(&self) -> Result<u64, BackendError> {
        self.storage.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.storage.read(offset, out)?;
        let masked = self.header.0.iter().skip(offset as usize);
        out.iter_mut().zip(masked).for_each(|(to, it)| *to = *it);
        Ok(())
    }

    fn set_len(&self, _: u64) -> Result<(), BackendError> {
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, _: u64, _: &[u8]) -> Result<(), BackendError> {
        Ok(())
    }
}

/// The thread that is committing, until it first reads from the file.
///
/// Only commits read the system tree. While redb has it cached, damage on the disk does no harm,
/// and the member stays up to be repaired.
#[derive(Debug, Default)]
pub(super) struct Committer(Mutex<Option<ThreadId>>);

impl Committer {
    /// Runs `commit` on the current thread.
    pub(super) fn run<T>(&self, commit: impl FnOnce() -> T) -> T {
        *self.0.lock() = Some(thread::current().id());
        let result = commit();
        *self.0.lock() = None;
        result
    }

    /// To be called before each read of `storage`.
    ///
    /// # Errors
    ///
    /// The read is a commit's, and the system tree is damaged. redb then writes nothing more.
    pub(super) fn admit_read(&self, storage: &Arc<impl StorageBackend>) -> io::Result<()> {
        let is_own = |id: &mut ThreadId| *id == thread::current().id();
        if self.0.lock().take_if(is_own).is_none() {
            return Ok(());
        }
        match is_damaged(storage) {
            Ok(false) => Ok(()),
            // Not `InvalidData`, for which the operator is told to replace the member.
            Ok(true) => Err(io::Error::other(
                "the record of free pages is damaged; check the disk and start the member again, \
                 which rebuilds the record and loses nothing",
            )),
            Err(redb::Error::Io(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

/// Whether redb would load a system tree that fails its checksums. No commit may end meanwhile.
///
/// # Errors
///
/// The system refuses a read.
pub(super) fn is_damaged(storage: &Arc<impl StorageBackend>) -> Result<bool, redb::Error> {
    let Some(header) = Header::read(&**storage)? else {
        return Ok(false);
    };
    let (storage, header) = (Arc::clone(storage), header.without(Tree::Data));
    let has_begun = Rc::new(Cell::new(false));
    let began = Rc::clone(&has_begun);
    let verify = || {
        Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            // redb calls back before it verifies the checksums, and again if they are right.
            .set_repair_callback(move |repair| {
                if began.replace(true) {
                    repair.abort();
                }
            })
            .create_with_backend(Masked { storage, header })
    };
    match contained::run(verify) {
        Ok(Ok(_) | Err(DatabaseError::RepairAborted)) => Ok(false),
        Ok(Err(DatabaseError::Storage(StorageError::Io(error)))) if is_refusal(&error) => {
            Err(redb::Error::Io(error))
        }
        // The caller's own open reports what is wrong with the header or the file's length.
        _ if !has_begun.get() => Ok(false),
        Ok(Err(DatabaseError::Storage(StorageError::Corrupted(_)))) | Err(_) => Ok(true),
        Ok(Err(error)) => Err(error.into()),
    }
}

/// Drops the system tree if it is damaged. The next open then verifies the data tree, and derives
/// a new one.
///
/// # Errors
///
/// The system refuses a read or the write.
pub(super) fn drop_if_damaged<S: StorageBackend>(storage: S) -> Result<S, redb::Error> {
    let is_locked = match storage.try_lock_range(Unbounded, Unbounded) {
        // Another process may be committing, and the caller's open will fail for its lock.
        Ok(false) => return Ok(storage),
        Ok(true) => true,
        // A private copy, or a file system on which redb has no lock either.
        Err(BackendError::Unsupported) => false,
        Err(error) => return Err(system(error)),
    };
    let storage = Arc::new(storage);
    if is_damaged(&storage)?
        && let Some(header) = Header::read(&*storage)?
    {
        tracing::warn!("redb's record of free pages is damaged, and is rebuilt from the data");
        let written = storage.write(0, &header.without(Tree::System).0);
        written.and_then(|()| storage.sync_data()).map_err(system)?;
    }
    if is_locked {
        storage.unlock_range(Unbounded, Unbounded).map_err(system)?;
    }
    Ok(Arc::into_inner(storage).expect("the check has closed its database"))
}

/// Whether the system has refused a read, as opposed to the file being too short.
fn is_refusal(error: &io::Error) -> bool {
    error.raw_os_error().is_some()
}

fn system(error: BackendError) -> redb::Error {
    redb::Error::Io(match error {
        BackendError::Io(error) => error,
        other => io::Error::other(other),
    })
}

const FORMAT: u8 = 3;
const FLAGS_OFFSET: usize = 9;
const FLAG_PRIMARY: u8 = 1;
const FLAG_TWO_PHASE: u8 = 4;
const SLOTS_OFFSET: usize = 64;
const SLOT_BYTES: usize = 128;
const HEADER_BYTES: usize = SLOTS_OFFSET + 2 * SLOT_BYTES;
const CACHE_BYTES: usize = 1 << 20;
