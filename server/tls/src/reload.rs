//! Keeps the parsed content of files current, and the last good content when they go bad.
//!
//! A refresh costs one `stat` per file. File times have a coarse resolution, so a file that changed
//! recently is read and compared even if its times are the same.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    sync::{Arc, Mutex, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use arc_swap::ArcSwap;

use crate::{LoadError, Source, turn::Turns};

/// A value that is parsed from `N` sources.
pub(crate) trait Material<const N: usize>: Sized {
    /// Its name in log lines.
    const NAME: &str;
    /// The size limit of each source.
    const BYTES_MAX: u64;

    /// What the parser needs beside the sources.
    type Context: std::fmt::Debug;

    fn parse(
        sources: &[Source; N],
        contents: &[Vec<u8>; N],
        context: &Self::Context,
    ) -> Result<Self, LoadError>;
}

/// The last good value of some sources.
#[derive(Debug)]
pub(crate) struct Reloading<T: Material<N>, const N: usize> {
    pub(crate) sources: [Source; N],
    context: T::Context,
    current: ArcSwap<T>,
    /// The sources as last read would fail a start.
    is_unusable: AtomicBool,
    hasher: RandomState,
    turns: Turns,
    is_hang_logged: AtomicBool,
    seen: Mutex<Seen<N>>,
}

/// The sources as they were last read, usable or not.
#[derive(Debug)]
struct Seen<const N: usize> {
    /// `None` if a further change might leave the stamps as they are.
    stamps: Option<[Option<Stamp>; N]>,
    /// Of the contents, or of the error that reading gave.
    hash: u64,
}

/// Device, inode, length and change time (seconds, nanoseconds).
type Stamp = (u64, u64, u64, i64, i64);

/// Longer than the resolution of file times on any file system in use.
const SETTLE_SECONDS: u64 = 3;

impl<T: Material<N>, const N: usize> Reloading<T, N> {
    pub(crate) fn load(sources: [Source; N], context: T::Context) -> Result<Self, LoadError> {
        let stamps = settled_stamps(&sources);
        let contents = read_all(&sources, T::BYTES_MAX)?;
        let hasher = RandomState::new();
        let hash = hasher.hash_one(&contents);
        Ok(Self {
            current: ArcSwap::from_pointee(T::parse(&sources, &contents, &context)?),
            seen: Mutex::new(Seen { stamps, hash }),
            turns: Turns::default(),
            is_hang_logged: AtomicBool::new(false),
            is_unusable: AtomicBool::new(false),
            sources,
            context,
            hasher,
        })
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Whether the sources would fail a start, or hold it up.
    pub(crate) fn is_unusable(&self) -> bool {
        self.is_unusable.load(Ordering::Relaxed) || self.turns.is_hung()
    }

    /// Reads the sources again if they changed, and logs each change once. Returns whether there
    /// is a new value. Blocks.
    pub(crate) fn refresh(&self) -> bool {
        let is_pipe = |source: &Source| match source {
            Source::File(path) => fs::metadata(path).is_ok_and(|file| is_stream(&file)),
            Source::Memory(_) => false,
        };
        let Some(_turn) = self.turns.take() else {
            if !self.is_hang_logged.swap(true, Ordering::Relaxed) {
                self.warn("its volume does not answer");
            }
            return false;
        };
        self.is_hang_logged.store(false, Ordering::Relaxed);
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = settled_stamps(&self.sources);
        // A pipe, such as a shell's `<(...)`, can be read only once.
        if (stamps.is_some() && stamps == seen.stamps) || self.sources.iter().any(is_pipe) {
            return false;
        }
        let contents = read_all(&self.sources, T::BYTES_MAX);
        // A failed read is tried again: its cause, such as a lack of descriptors, may pass.
        seen.stamps = stamps.filter(|_| contents.is_ok());
        let hash = match &contents {
            Ok(contents) => self.hasher.hash_one(contents),
            Err(error) => self.hasher.hash_one(&error.0),
        };
        if std::mem::replace(&mut seen.hash, hash) == hash {
            return false;
        }
        let parsed = contents.and_then(|it| T::parse(&self.sources, &it, &self.context));
        self.is_unusable.store(parsed.is_err(), Ordering::Relaxed);
        match parsed {
            Ok(value) => {
                self.current.store(Arc::new(value));
                tracing::info!(kind = T::NAME, path = self.path(), "reloaded TLS file");
                true
            }
            Err(error) => {
                self.warn(&error.to_string());
                false
            }
        }
    }

    fn warn(&self, error: &str) {
        tracing::warn!(
            kind = T::NAME,
            path = self.path(),
            %error,
            "cannot reload TLS file; keeping the last good one"
        );
    }

    fn path(&self) -> String {
        self.sources
            .first()
            .map(Source::to_string)
            .unwrap_or_default()
    }
}

fn is_stream(file: &fs::Metadata) -> bool {
    !file.is_file() && !file.is_dir()
}

fn settled_stamps<const N: usize>(sources: &[Source; N]) -> Option<[Option<Stamp>; N]> {
    let stamps = sources.each_ref().map(|source| {
        let Source::File(path) = source else {
            return None;
        };
        let file = fs::metadata(path).ok()?;
        Some((
            file.dev(),
            file.ino(),
            file.len(),
            file.ctime(),
            file.ctime_nsec(),
        ))
    });
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs();
    let is_settled = |stamp: &Stamp| now.abs_diff(stamp.3.unsigned_abs()) > SETTLE_SECONDS;
    stamps.iter().flatten().all(is_settled).then_some(stamps)
}

fn read_all<const N: usize>(
    sources: &[Source; N],
    bytes_max: u64,
) -> Result<[Vec<u8>; N], LoadError> {
    let mut contents = [const { Vec::new() }; N];
    for (source, content) in sources.iter().zip(&mut contents) {
        let read = match source {
            Source::File(path) => {
                File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(content))
            }
            Source::Memory(bytes) => bytes.take(bytes_max + 1).read_to_end(content),
        };
        let length = read.map_err(|error| {
            LoadError(match error.kind() {
                io::ErrorKind::NotFound => format!("open {source}: no such file or directory"),
                io::ErrorKind::PermissionDenied => format!("open {source}: permission denied"),
                _ => format!("read {source}: {error}"),
            })
        })?;
        if length as u64 > bytes_max {
            let text = format!("{source}: larger than the limit of {bytes_max} bytes");
            return Err(LoadError(text));
        }
    }
    Ok(contents)
}
