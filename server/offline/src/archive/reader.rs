//! Fetches, unseals and checks the objects of one timeline.
//!
//! A directory's objects are read in place. A bucket's are downloaded once, into a scratch
//! directory, where those that were plain are sealed with its key.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::{collections::BTreeMap, error::Error};

use parking_lot::Mutex;
use quoin_archive::{Object, Timeline, segment::Decoder};
use quoin_base::error_chain::error_chain;
use quoin_store::encryption::{self, BackupReader, BackupWriter, KeyFile};
use quoin_store::etcd_file::{EtcdFile, Image, ImportError};
use quoin_store::mvcc::change_set::{Effect, Position};

use super::error::{ArchiveError, Fault};
use crate::progress::{Progress, Told};
use crate::{OfflineError, scratch::Scratch};

/// A day has 8,640 small segments, so round trips dominate their download.
pub(super) const DOWNLOADS_MAX: usize = 16;

/// Enough of a file to tell whether it is sealed.
const MAGIC_BYTES: usize = 8;

/// Reads objects.
#[derive(Debug)]
pub struct Reader {
    timeline: Timeline,
    key: Option<KeyFile>,
    scratch: Scratch,
    /// The objects that were fetched, and whether each is sealed in the archive.
    fetched: Mutex<BTreeMap<Object, bool>>,
}

/// Writes a download, and seals it once its first bytes show that it is plain.
struct Download<'a> {
    file: &'a File,
    key: &'a KeyFile,
    start: Vec<u8>,
    out: Option<BackupWriter<BufWriter<&'a File>>>,
    advance: &'a mut dyn FnMut(u64),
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
        let input = BackupReader::open(file, Path::new(&name), key);
        let input = input
            .map_err(|error| self.unsealable(segment, error))?
            .into_stream();
        let decode = || {
            let mut decoder = Decoder::open(input, &name, *segment)?;
            while let Some((position, effect)) = decoder.next_change()? {
                visit(position, effect);
            }
            Ok(())
        };
        decode().map_err(|error: Box<dyn Error>| self.damaged(segment, &error_chain(&*error)))
    }

    /// Downloads up to [`DOWNLOADS_MAX`] objects at once. A later read meets any error again.
    pub(super) fn prefetch(&self, objects: &[Object]) {
        std::thread::scope(|scope| {
            for object in objects
                .iter()
                .filter(|object| self.local_path(object).is_none())
            {
                let fetch = || drop(self.fetch(object, &mut |_| {}));
                drop(std::thread::Builder::new().spawn_scoped(scope, fetch));
            }
        });
    }

    /// Removes the download of an object that will not be read again.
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
            (Some(is_sealed), _) => Ok(is_sealed),
            (None, Some(path)) => is_sealed(path),
            (None, None) => self
                .download(object, advance)
                .inspect_err(|_| self.discard(object)),
        };
        let is_sealed = is_sealed.map_err(|error| self.failed(object, error))?;
        self.fetched.lock().insert(*object, is_sealed);
        Ok(if is_sealed || local.is_some() {
            self.key.as_ref()
        } else {
            Some(self.scratch.key())
        })
    }

    fn download(&self, object: &Object, advance: &mut dyn FnMut(u64)) -> io::Result<bool> {
        let file = &File::create(self.download_path(object))?;
        let mut download = Download {
            file,
            key: self.scratch.key(),
            start: Vec::new(),
            out: None,
            advance,
        };
        self.timeline
            .storage()
            .read(&self.timeline.name_of(object), &mut download)?;
        download.out.map_or(Ok(()), BackupWriter::finish)?;
        Ok(BackupReader::is_sealed(&download.start))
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
        match error.kind() {
            io::ErrorKind::NotFound => self.damaged(object, "it has vanished since the listing"),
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
            error => self.damaged(object, &error_chain(&error)),
        }
    }

    /// Lower layers begin their reasons with the file, which the fault names already.
    pub(super) fn damaged(&self, object: &Object, reason: &str) -> ArchiveError {
        let (name, path) = (self.timeline.name_of(object), self.path_of(object));
        let reason = reason
            .replace(&*path.to_string_lossy(), "the file")
            .replace(&name, "the file");
        Fault::Damaged { name, reason }.into()
    }
}

impl Write for Download<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(out) = &mut self.out {
            return out
                .write(bytes)
                .inspect(|count| (self.advance)(*count as u64));
        }
        let count = self
            .start
            .write(&bytes[..bytes.len().min(MAGIC_BYTES - self.start.len())])?;
        if self.start.len() == MAGIC_BYTES {
            let key = Some(self.key).filter(|_| !BackupReader::is_sealed(&self.start));
            let out = self
                .out
                .insert(BackupWriter::new(BufWriter::new(self.file), key)?);
            out.write_all(&self.start)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.as_mut().map_or(Ok(()), Write::flush)
    }
}

fn is_sealed(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?
        .take(MAGIC_BYTES as u64)
        .read_to_end(&mut start)?;
    Ok(BackupReader::is_sealed(&start))
}
