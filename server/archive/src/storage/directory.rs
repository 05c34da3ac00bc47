//! An archive in a directory, which several members may share.
//!
//! An object is written to a temporary file at the top of the directory, synced, and renamed into
//! its folder. One short listing thus finds the files that killed writers left, in any timeline.
//! Every system call runs under the [`Watchdog`].

use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, BufRead, Cursor, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quoin_base::volume::if_present;
use tempfile::NamedTempFile;

use super::{Storage, Upload, watchdog::Watchdog};

/// Read, or written and synced, in one step. A sync of the WAL on the same disk waits for no more.
const STEP_BYTES: usize = 1 << 20;

/// Entries listed in one step; on a network file system each may cost a round trip.
const STEP_ENTRIES: usize = 256;

const STEP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const TEMPORARY_PREFIX: &str = ".quoin-upload-";

/// A temporary file that has not grown for this long has no writer.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug)]
pub(super) struct Directory {
    root: PathBuf,
    watchdog: Watchdog,
}

struct FileUpload {
    watchdog: Watchdog,
    path: PathBuf,
    /// `None` after a failed step, which has removed the file or will.
    file: Option<NamedTempFile>,
    /// At most `STEP_BYTES` that are not in the file yet.
    buffer: Vec<u8>,
}

struct FileDownload {
    watchdog: Watchdog,
    /// `None` at the end, and after a failed step.
    file: Option<File>,
    is_at_end: bool,
    buffer: Cursor<Vec<u8>>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Self {
        let watchdog = Watchdog::new(STEP_TIMEOUT);
        Self { root, watchdog }
    }

    /// Visits the entries of `folder` that have a wanted name. Links are followed.
    fn scan(
        &self,
        folder: &str,
        is_wanted: impl Fn(&str) -> bool + Send + 'static,
        visit: &mut dyn FnMut(String, fs::Metadata),
    ) -> io::Result<()> {
        let describe = move |entry: io::Result<DirEntry>| -> io::Result<_> {
            let entry = entry?;
            match entry.file_name().into_string() {
                Ok(name) if is_wanted(&name) => {
                    Ok(if_present(fs::metadata(entry.path()))?.map(|metadata| (name, metadata)))
                }
                _ => Ok(None),
            }
        };
        let path = self.root.join(folder);
        let opened = self.watchdog.begin(|| if_present(fs::read_dir(path)))?;
        let mut rest = opened.map(|entries| entries.map(describe));
        while let Some(mut entries) = rest {
            let found;
            (rest, found) = self.watchdog.proceed(move || {
                let step = entries.by_ref().take(STEP_ENTRIES);
                let found = step.collect::<io::Result<Vec<_>>>()?;
                Ok(((found.len() == STEP_ENTRIES).then_some(entries), found))
            })?;
            for (name, metadata) in found.into_iter().flatten() {
                visit(name, metadata);
            }
        }
        Ok(())
    }
}

impl Storage for Directory {
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        let root = self.root.clone();
        Ok(Box::new(FileUpload {
            file: Some(self.watchdog.begin(move || create_temporary(&root))?),
            watchdog: self.watchdog.clone(),
            path: self.root.join(name),
            buffer: Vec::new(),
        }))
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let path = self.root.join(name);
        let (file, buffer) = self.watchdog.begin(move || {
            let mut file = File::open(path)?;
            if offset > 0 {
                file.seek(SeekFrom::Start(offset))?;
            }
            read_step(file, Vec::new())
        })?;
        Ok(Box::new(FileDownload {
            watchdog: self.watchdog.clone(),
            is_at_end: file.is_none(),
            file,
            buffer,
        }))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let path = self.root.join(name);
        self.watchdog.begin(|| fs::exists(path))
    }

    fn list(
        &self,
        folder: &str,
        (after, before): (&str, &str),
        visit: &mut dyn FnMut(&str, u64),
    ) -> io::Result<()> {
        let (after, before) = (after.to_owned(), before.to_owned());
        let is_between = move |name: &str| after.as_str() < name && name < before.as_str();
        self.scan(folder, is_between, &mut |name, metadata| {
            if metadata.is_file() {
                visit(&name, metadata.len());
            }
        })
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let mut folders = Vec::new();
        self.scan("", |_| true, &mut |name, metadata| {
            folders.extend(metadata.is_dir().then_some(name));
        })?;
        Ok(folders)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let mut folders = Vec::new();
        for name in names {
            let path = self.root.join(name);
            folders.push(parent(&path).to_owned());
            self.watchdog.begin(|| if_present(fs::remove_file(path)))?;
        }
        folders.dedup();
        // Expiry relies on the order of its calls, also across a power failure.
        for folder in folders {
            self.watchdog
                .begin(move || if_present(sync_folder(&folder)))?;
        }
        Ok(())
    }

    fn local_path(&self, name: &str) -> Option<PathBuf> {
        Some(self.root.join(name))
    }
}

impl Read for FileDownload {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.buffer.fill_buf()?.is_empty() && !self.is_at_end {
            let file = self.file.take();
            let file = file.ok_or_else(|| io::Error::other("an earlier read failed"))?;
            let buffer = std::mem::take(&mut self.buffer).into_inner();
            (self.file, self.buffer) = self.watchdog.proceed(|| read_step(file, buffer))?;
            self.is_at_end = self.file.is_none();
        }
        self.buffer.read(out)
    }
}

impl Drop for FileDownload {
    fn drop(&mut self) {
        if let Some(file) = self.file.take() {
            // On a hung FUSE mount, closing a file blocks too.
            let _ = self.watchdog.proceed(|| {
                drop(file);
                Ok(())
            });
        }
    }
}

impl FileUpload {
    /// Appends and syncs the buffer, then passes the file to `then` in the same step.
    fn append<T: Send + 'static>(
        &mut self,
        then: impl FnOnce(NamedTempFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = self.file.take();
        let file = file.ok_or_else(|| io::Error::other("an earlier write failed"))?;
        let buffer = std::mem::take(&mut self.buffer);
        let result;
        (result, self.buffer) = self.watchdog.proceed(move || {
            file.as_file().write_all(&buffer)?;
            file.as_file().sync_data()?;
            Ok((then(file)?, buffer))
        })?;
        self.buffer.clear();
        Ok(result)
    }
}

impl Write for FileUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == STEP_BYTES {
            self.file = Some(self.append(Ok)?);
        }
        if !self.buffer.is_empty() {
            // One allocation in place of a copy at each doubling.
            self.buffer.reserve_exact(STEP_BYTES - self.buffer.len());
        }
        let count = bytes.len().min(STEP_BYTES - self.buffer.len());
        self.buffer.write(&bytes[..count])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for FileUpload {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let path = self.path.clone();
        self.append(move |file| {
            create_folder(parent(&path))?;
            keep_owner(file.as_file(), &path)?;
            file.into_temp_path().persist(&path)?;
            sync_folder(parent(&path))
        })
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        if let Some(file) = self.file.take() {
            // After a failure, a later upload removes the file as abandoned.
            let _ = self.watchdog.proceed(|| file.close());
        }
    }
}

/// Refills `buffer`, and closes the file at its end.
fn read_step(file: File, mut buffer: Vec<u8>) -> io::Result<(Option<File>, Cursor<Vec<u8>>)> {
    buffer.clear();
    let count = (&file).take(STEP_BYTES as u64).read_to_end(&mut buffer)?;
    Ok(((count == STEP_BYTES).then_some(file), Cursor::new(buffer)))
}

/// Creates a file of mode 0600, and removes abandoned ones as far as it can.
fn create_temporary(root: &Path) -> io::Result<NamedTempFile> {
    create_folder(root)?;
    let created = tempfile::Builder::new()
        .prefix(TEMPORARY_PREFIX)
        .rand_bytes(16)
        .tempfile_in(root);
    // Ages go by the file server's clock, unless the disk is too full for a new file.
    let now = match &created {
        Ok(file) => file.as_file().metadata()?.modified()?,
        Err(_) => SystemTime::now(),
    };
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(TEMPORARY_PREFIX)
            && let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified())
            && now
                .duration_since(modified)
                .is_ok_and(|age| age > ABANDONED_AFTER)
        {
            let _ = fs::remove_file(entry.path());
        }
    }
    created
}

/// Gives root's `file` to the owner of the object that it replaces, or else of its folder.
/// Otherwise `sudo quoinctl` would leave an object that the members cannot read.
fn keep_owner(file: &File, path: &Path) -> io::Result<()> {
    if file.metadata()?.uid() == 0 {
        let model = fs::metadata(path).or_else(|_| fs::metadata(parent(path)))?;
        // Root may lack the capability. A leader that then cannot read the object fails its check.
        if model.uid() != 0 && fchown(file, Some(model.uid()), Some(model.gid())).is_ok() {
            file.sync_all()?;
        }
    }
    Ok(())
}

/// Creates `path` and its missing ancestors, durably and with mode 0700.
fn create_folder(path: &Path) -> io::Result<()> {
    if fs::exists(path)? {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_folder(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => sync_folder(parent(path)),
    }
}

fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?
        .sync_all()
        .or_else(|error| match error.kind() {
            // Some network and FUSE file systems cannot sync a directory.
            ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
            _ => Err(error),
        })
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
