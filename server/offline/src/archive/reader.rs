//! Fetches, unseals and checks the objects of one timeline.
//!
//! A directory's objects are read in place. A bucket's are downloaded into a scratch directory,
//! where those that were plain are sealed with its key.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use quoin_archive::{Cause, Object, Timeline, Unusable, segment::Decoder};
use quoin_base::error_chain::error_chain;
use quoin_raft::storage::volume_available_bytes;
use quoin_store::encryption::{self, BackupReader, BackupStream, BackupWriter, KeyFile};
use quoin_store::etcd_file::{EtcdFile, Image, ImportError};
use quoin_store::mvcc::change_set::{Effect, Position};

use super::error::{ArchiveError, Fault};
use crate::progress::{Progress, Told};
use crate::{OfflineError, scratch::Scratch};

/// A day has 8,640 small segments, so round trips dominate their download.
pub(super) const DOWNLOADS_MAX: usize = 16;

/// Enough of a file to tell whether it is sealed.
const MAGIC_BYTES: usize = 8;

/// Downloaded and written at once.
const STEP_BYTES: u64 = 256 << 10;

/// Reads objects.
#[derive(Debug)]
pub struct Reader {
    pub(super) timeline: Timeline,
    key: Option<KeyFile>,
    scratch: Scratch,
    /// The objects that were fetched, and whether each is sealed in the archive.
    fetched: Mutex<BTreeMap<Object, bool>>,
}

impl Reader {
    /// A reader whose downloads go below `work_directory`.
    ///
    /// # Errors
    /// No directory can be made there.
    pub fn new(
        timeline: Timeline,
        key: Option<KeyFile>,
        work_directory: &Path,
    ) -> Result<Self, OfflineError> {
        Ok(Self {
            timeline,
            key,
            scratch: Scratch::create(work_directory)?,
            fetched: Mutex::default(),
        })
    }

    /// How many of the objects read so far were sealed, and how many were not. No key vouches for
    /// the latter.
    pub fn sealed_and_plain_counts(&self) -> (usize, usize) {
        let fetched = self.fetched.lock();
        let sealed_count = fetched.values().filter(|is_sealed| **is_sealed).count();
        (sealed_count, fetched.len() - sealed_count)
    }

    /// Opens a base, after a check of its SHA-256 and its revision.
    pub(super) fn base(
        &self,
        base: &Object,
        told: Told<'_>,
    ) -> Result<(EtcdFile, Image), ArchiveError> {
        let step = format!("reading the base at revision {}", base.to.revision);
        let mut progress = Progress::new(step, base.bytes, "bytes");
        told(&progress);
        let key = self.fetch(base, &mut |bytes| progress.advance(bytes, told))?;
        let open = || {
            let file = EtcdFile::open_with(&self.path_of(base), key)?;
            file.verify_hash()?;
            Image::read(&file).map(|image| (file, image))
        };
        let (file, image) = open().map_err(|error| match error {
            ImportError::Sealed(error) => self.unsealable(base, error),
            ImportError::NoHash => self.damaged(base, "it is cut off, or bytes follow its end"),
            ImportError::WrongHash { .. } => {
                self.damaged(base, "it was altered: its SHA-256 is wrong")
            }
            error => self.damaged(base, &error.to_string()),
        })?;
        if image.revision != base.to.revision {
            return Err(self.damaged(base, "it was renamed: it has another revision"));
        }
        Ok((file, image))
    }

    /// Passes every change of a segment to `visit`. They count only if this succeeds.
    pub(super) fn segment(
        &self,
        segment: &Object,
        visit: &mut dyn FnMut(Position, Effect),
    ) -> Result<(), ArchiveError> {
        let (key, name) = (
            self.fetch(segment, &mut |_| {})?,
            self.timeline.name_of(segment),
        );
        let file =
            File::open(self.path_of(segment)).map_err(|error| self.failed(segment, error))?;
        let input = BackupStream::open(BufReader::new(file), Path::new(&name), key);
        let input = input.map_err(|error| self.unsealable(segment, error))?;
        let decoded = Decoder::open(input, &name, *segment).and_then(|it| it.for_each(visit));
        decoded.map_err(|error| self.damaged(segment, &error_chain(&error)))
    }

    /// Downloads up to [`DOWNLOADS_MAX`] objects at once, into a quarter of the free space at most.
    /// A later read meets any error again.
    pub(super) fn prefetch(&self, objects: &[Object]) {
        let (room_bytes, mut bytes) = (self.available_bytes() / 4, 0);
        let missing = objects
            .iter()
            .filter(|it| self.local_path(it).is_none() && !self.download_path(it).exists());
        let fitting = missing.take_while(|object| {
            bytes += object.bytes;
            bytes <= room_bytes
        });
        std::thread::scope(|scope| {
            for object in fitting {
                let fetch = || drop(self.fetch(object, &mut |_| {}));
                drop(std::thread::Builder::new().spawn_scoped(scope, fetch));
            }
        });
    }

    /// What the scratch directory's volume has free; 0 if that cannot be read.
    pub(super) fn available_bytes(&self) -> u64 {
        volume_available_bytes(&self.scratch.path_of("")).unwrap_or(0)
    }

    /// Removes the download of an object. Another read fetches it again.
    pub(super) fn discard(&self, object: &Object) {
        // The scratch directory's removal tries again.
        let _ = fs::remove_file(self.download_path(object));
    }

    /// Another working directory, inside that of the downloads.
    pub(super) fn new_scratch(&self) -> Result<Scratch, OfflineError> {
        Scratch::create(&self.scratch.path_of(""))
    }

    /// Makes the object a local file, and returns the key that opens it.
    fn fetch(
        &self,
        object: &Object,
        advance: &mut dyn FnMut(u64),
    ) -> Result<Option<&KeyFile>, ArchiveError> {
        let local = self.local_path(object);
        let known = self.fetched.lock().get(object).copied();
        let is_sealed = match (known.filter(|_| self.path_of(object).exists()), &local) {
            (Some(is_sealed), _) => is_sealed,
            (None, Some(path)) => is_sealed(path).map_err(|error| self.failed(object, error))?,
            (None, None) => self
                .download(object, advance)
                .inspect_err(|_| self.discard(object))?,
        };
        self.fetched.lock().insert(*object, is_sealed);
        Ok(if is_sealed || local.is_some() {
            self.key.as_ref()
        } else {
            Some(self.scratch.key())
        })
    }

    /// Returns whether the object is sealed. A plain one is sealed on its way to the disk.
    fn download(
        &self,
        object: &Object,
        advance: &mut dyn FnMut(u64),
    ) -> Result<bool, ArchiveError> {
        let (path, failed) = (self.download_path(object), |error| {
            self.failed(object, error)
        });
        let unwritable = |error| OfflineError::io("write", &path)(error);
        let input = self
            .timeline
            .storage()
            .open(&self.timeline.name_of(object), 0);
        let (mut input, mut piece) = (input.map_err(failed)?, Vec::new());
        let mut refill = |piece: &mut Vec<u8>| {
            piece.clear();
            (&mut input)
                .take(STEP_BYTES)
                .read_to_end(piece)
                .map_err(failed)
        };
        refill(&mut piece)?;
        let is_sealed = BackupReader::is_sealed(&piece);
        let key = (!is_sealed).then(|| self.scratch.key());
        let out = File::create(&path).and_then(|file| BackupWriter::new(BufWriter::new(file), key));
        let mut out = out.map_err(unwritable)?;
        while !piece.is_empty() {
            out.write_all(&piece).map_err(unwritable)?;
            advance(piece.len() as u64);
            refill(&mut piece)?;
        }
        out.finish().map_err(unwritable)?;
        Ok(is_sealed)
    }

    fn path_of(&self, object: &Object) -> PathBuf {
        self.local_path(object)
            .unwrap_or_else(|| self.download_path(object))
    }

    fn local_path(&self, object: &Object) -> Option<PathBuf> {
        self.timeline
            .storage()
            .local_path(&self.timeline.name_of(object))
    }

    fn download_path(&self, object: &Object) -> PathBuf {
        self.scratch
            .path_of(&self.timeline.name_of(object).replace('/', "-"))
    }

    fn failed(&self, object: &Object, error: io::Error) -> ArchiveError {
        match Cause::of_storage(&error) {
            Cause::Absent => {
                self.unusable(object, Cause::Absent, "it has vanished since the listing")
            }
            // The storage works, so other objects may make up for this one.
            cause if self.timeline.head().is_ok() => {
                self.unusable(object, cause, &error_chain(&error))
            }
            _ => {
                quoin_archive::Error::storage("fetch", &self.timeline.name_of(object))(error).into()
            }
        }
    }

    fn unsealable(&self, object: &Object, error: encryption::Error) -> ArchiveError {
        match error {
            encryption::Error::MissingKey { key_id, .. } => {
                let path = self.timeline.name_of(object).into();
                ArchiveError::Key(encryption::Error::MissingKey { path, key_id })
            }
            error => self.unusable(object, Cause::of_seal(&error), &error_chain(&error)),
        }
    }

    pub(super) fn damaged(&self, object: &Object, reason: &str) -> ArchiveError {
        self.unusable(object, Cause::Content, reason)
    }

    /// Lower layers begin their reasons with the file, which the fault names already.
    fn unusable(&self, object: &Object, cause: Cause, reason: &str) -> ArchiveError {
        let (name, path) = (self.timeline.name_of(object), self.path_of(object));
        let reason = reason
            .replace(&*path.to_string_lossy(), "the file")
            .replace(&name, "the file");
        Fault::Damaged(Unusable {
            name,
            cause,
            reason,
        })
        .into()
    }
}

fn is_sealed(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?
        .take(MAGIC_BYTES as u64)
        .read_to_end(&mut start)?;
    Ok(BackupReader::is_sealed(&start))
}
