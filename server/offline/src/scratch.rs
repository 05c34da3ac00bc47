//! The one place for working copies of a state: private, sealed and removed.
//!
//! The directory is its owner's alone. Its key exists only in this process, so neither a killed
//! run nor the volume's free blocks reveal a value. It is removed on drop, on a signal
//! (`unfinished`), and else by the next run in the same place.
//!
//! One copy is not sealed: that of a plain sled state, because sled opens its files itself.

use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::{self, BufWriter, Read as _, Write},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use quoin_store::{
    backend::{self, Backend, SealedCopy},
    encryption::{BackupWriter, KeyFile, Keyring},
    etcd_file::{Changes, Export, ImportError},
};

use crate::{
    EtcdError, EtcdSource, Founder, HashCheck, OfflineError, Unfinished,
    progress::{Progress, Told},
    survivor::cipher_in,
};

const PREFIX: &str = "quoin-scratch-";
/// Locked for as long as the directory is in use.
const LOCK: &str = "LOCK";
/// Bytes copied between two reports of progress.
const COPY_BYTES: u64 = 1 << 20;

/// A working directory. Drop it after every backend that was opened in it.
#[derive(Debug)]
pub(crate) struct Scratch {
    /// Closed first: NFS and FUSE keep an open file under a hidden name, and so its directory.
    _lock: File,
    directory: Unfinished,
    key: KeyFile,
    copy: SealedCopy,
}

impl Scratch {
    /// Creates the directory in `parent`, and removes those that killed runs left there.
    pub(crate) fn create(parent: &Path) -> Result<Self, OfflineError> {
        remove_abandoned(parent);
        let create = || {
            let mut builder = tempfile::Builder::new();
            let private = builder.permissions(Permissions::from_mode(0o700));
            let directory = Unfinished::new(private.prefix(PREFIX).tempdir_in(parent)?.keep());
            // The lock gets its name once it is held, so no other run takes it for abandoned.
            let lock = tempfile::NamedTempFile::new_in(directory.path())?;
            // Without locks in the file system, no other run can take this one either.
            let _ = lock.as_file().try_lock();
            let lock = lock.persist(directory.path().join(LOCK))?;
            io::Result::Ok((directory, lock))
        };
        let (directory, lock) =
            create().map_err(OfflineError::io("create a directory in", parent))?;
        let key = KeyFile::ephemeral();
        Ok(Self {
            directory,
            copy: SealedCopy::new(Arc::new(Keyring::new(&key))),
            key,
            _lock: lock,
        })
    }

    /// The path of a file in the directory. Its writer must seal it with [`Self::key`].
    pub(crate) fn path_of(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The key that exists only in this process.
    pub(crate) fn key(&self) -> &KeyFile {
        &self.key
    }

    /// Makes a store of an etcd's file, and opens it as the member `founder`.
    pub(crate) fn unpack(
        &self,
        source: &EtcdSource,
        founder: &Founder,
    ) -> Result<Backend, EtcdError> {
        let data = self.directory.path().join("data");
        let member = data.join("member");
        let mut config =
            backend::Config::new(member.join("backend"), founder.engine, founder.owner());
        let founder = Founder {
            data_directory: data,
            wal_directory: None,
            key: Some(self.key.clone()),
            ..founder.clone()
        };
        source.make(founder, Changes::default())?;
        config.cipher = cipher_in(&member, Some(&self.key)).map_err(OfflineError::from)?;
        Ok(Backend::open(config, Arc::new(backend::Unlogged)).map_err(OfflineError::from)?)
    }

    /// Seals what `save` writes into the file at `path`, in this directory.
    pub(crate) fn seal<T, E: From<OfflineError>>(
        &self,
        path: &Path,
        save: impl FnOnce(&mut BackupWriter<BufWriter<File>>) -> Result<T, E>,
    ) -> Result<(), E> {
        let out = File::create(path)
            .and_then(|file| BackupWriter::new(BufWriter::new(file), Some(&self.key)));
        let mut out = out.map_err(OfflineError::io("create", path))?;
        save(&mut out)?;
        out.finish().map_err(OfflineError::io("write", path))?;
        Ok(())
    }

    /// Writes `export` as a sealed file and opens that. The result may outlive this directory.
    pub(crate) fn pack(&self, export: &Export) -> Result<EtcdSource, EtcdError> {
        let path = self.path_of("packed.db");
        self.seal(&path, |out| {
            export.save(out).map_err(OfflineError::state(&path))
        })?;
        Ok(self.open_sealed(&path, HashCheck::Required)?)
    }

    /// Opens the result of [`Self::seal`]. It may outlive this directory.
    pub(crate) fn open_sealed(
        &self,
        path: &Path,
        check: HashCheck,
    ) -> Result<EtcdSource, ImportError> {
        let mut source = EtcdSource::open_with(path, check, Some(&self.key))?;
        source.scratch = Some(Unfinished::new(self.directory.path()));
        Ok(source)
    }

    /// Copies the backend in `from`, which is empty if it is absent. Returns the directory of the
    /// copy, for [`Self::open_copy`].
    pub(crate) fn copy_backend(
        &self,
        from: &Path,
        told: Told<'_>,
    ) -> Result<PathBuf, OfflineError> {
        let step = format!("copying {}", from.display());
        let mut progress = Progress::new(step, backend::disk_bytes(from), "bytes");
        let copy = self.directory.path().join("backend");
        fs::create_dir(&copy).map_err(OfflineError::io("create", &copy))?;
        let first = from.exists().then(|| (from.to_owned(), copy.clone()));
        let mut directories = Vec::from_iter(first);
        while let Some((from, to)) = directories.pop() {
            for entry in fs::read_dir(&from).map_err(OfflineError::io("list", &from))? {
                let entry = entry.map_err(OfflineError::io("list", &from))?;
                let (source, target) = (entry.path(), to.join(entry.file_name()));
                let kind = entry.file_type();
                if kind.map_err(OfflineError::io("look at", &source))?.is_dir() {
                    fs::create_dir(&target).map_err(OfflineError::io("create", &target))?;
                    directories.push((source, target));
                } else {
                    self.copy_file(&source, &target, &mut |bytes| progress.advance(bytes, told))?;
                }
            }
        }
        Ok(copy)
    }

    /// Opens the result of [`Self::copy_backend`].
    pub(crate) fn open_copy(&self, config: backend::Config) -> Result<Backend, backend::Error> {
        self.copy.open(config)
    }

    fn copy_file(
        &self,
        from: &Path,
        to: &Path,
        advance: &mut dyn FnMut(u64),
    ) -> Result<(), OfflineError> {
        let source = File::open(from).map_err(OfflineError::io("open", from))?;
        let target = self.copy.create_file(to);
        let mut target = target.map_err(OfflineError::io("create", to))?;
        let mut piece = Vec::new();
        loop {
            piece.clear();
            let read = (&source).take(COPY_BYTES).read_to_end(&mut piece);
            if read.map_err(OfflineError::io("read", from))? == 0 {
                return Ok(());
            }
            let written = target.write_all(&piece);
            written.map_err(OfflineError::io("write", to))?;
            advance(piece.len() as u64);
        }
    }
}

/// Whether a directory of this name holds only working copies.
pub(crate) fn is_scratch(name: &OsStr) -> bool {
    name.to_string_lossy().starts_with(PREFIX)
}

/// Removes this user's scratch directories in `parent` whose lock no process holds.
pub(crate) fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_ours = is_scratch(&entry.file_name())
            && (entry.metadata()).is_ok_and(|it| it.is_dir() && it.uid() == user);
        let lock = || File::open(entry.path().join(LOCK));
        if is_ours && lock().is_ok_and(|lock| lock.try_lock().is_ok()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
