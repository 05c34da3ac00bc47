//! The operator's key file: one key per line, the newest first.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use tempfile::NamedTempFile;

use super::{
    Error,
    secret::{Secret, id_text},
};

const LINE_PREFIX: &str = "quoin-key-1:";
/// Some 700 keys.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The keys of a key file. The first seals; the others only open what they sealed earlier.
#[derive(Clone, Debug)]
pub struct KeyFile {
    path: PathBuf,
    /// Never empty.
    keys: Vec<Secret>,
}

impl KeyFile {
    /// Reads the file. Empty lines and lines that begin with `#` are comments.
    ///
    /// # Errors
    /// It cannot be read, has no key, or has a line that is none.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::parse(path, &read_text(path)?)
    }

    /// One random key that no file holds, for simulations and tests.
    #[doc(hidden)]
    pub fn ephemeral() -> Self {
        Self {
            path: PathBuf::new(),
            keys: vec![Secret::random()],
        }
    }

    /// The id of the first key.
    pub fn id(&self) -> String {
        id_text(self.newest().id())
    }

    /// Whether any key has this id.
    #[doc(hidden)]
    pub fn has(&self, id: &str) -> bool {
        self.keys.iter().any(|key| id_text(key.id()) == id)
    }

    /// Changes when a key is added or removed, but not with their order.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        self.keys.iter().map(Secret::id).fold(0, u64::wrapping_add)
    }

    /// Syncs the file and its folder, so that a key that wraps a keyring survives a power loss.
    /// A read-only mount or a pipe cannot be synced and need not be.
    pub(super) fn sync(&self) {
        let target = fs::canonicalize(&self.path).ok();
        let Some(target) = target.filter(|target| target.is_file()) else {
            return;
        };
        for path in [&target, folder(&target)] {
            let _ = File::open(path).and_then(|file| file.sync_all());
        }
    }

    pub(super) fn newest(&self) -> &Secret {
        &self.keys[0]
    }

    /// The key `key_id` from `file`, with which `path` was sealed.
    pub(super) fn find<'a>(
        file: Option<&'a Self>,
        key_id: u64,
        path: &Path,
    ) -> Result<&'a Secret, Error> {
        let (path, text) = (path.to_owned(), id_text(key_id));
        let Some(file) = file else {
            return Err(Error::MissingKey { path, key_id: text });
        };
        let found = file.keys.iter().find(|key| key.id() == key_id);
        found.ok_or_else(|| Error::WrongKey {
            path,
            key_id: text,
            key_file: file.path.clone(),
        })
    }

    fn parse(path: &Path, text: &str) -> Result<Self, Error> {
        let mut keys = Vec::new();
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        for (line, number) in lines.zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let encoded = line.strip_prefix(LINE_PREFIX);
            let key = encoded.and_then(|encoded| STANDARD.decode(encoded).ok()?.try_into().ok());
            let reason = || format!("line {number} is not {LINE_PREFIX} and 32 bytes in base64");
            keys.push(Secret(key.ok_or_else(|| invalid(path, reason()))?));
        }
        if keys.is_empty() {
            return Err(invalid(path, "it has no key".to_owned()));
        }
        let path = path.to_owned();
        Ok(Self { path, keys })
    }
}

/// Writes a file with one new key that only its owner can read.
///
/// # Errors
/// The file exists, or cannot be written.
pub fn create_key_file(path: &Path) -> Result<KeyFile, Error> {
    let text = new_lines();
    let create = || {
        written_beside(path, &text)?.persist_noclobber(path)?;
        File::open(folder(path))?.sync_all()
    };
    create().map_err(Error::io("create", path))?;
    KeyFile::parse(path, &text)
}

/// Puts a new key in front of those in the file, atomically. Owner and mode stay.
///
/// # Errors
/// The file is no key file, is full, or cannot be replaced.
pub fn rotate_key_file(path: &Path) -> Result<KeyFile, Error> {
    let target = fs::canonicalize(path).map_err(Error::io("read the key file", path))?;
    // Of two rotations at once, one would drop the other's key after a member has taken it up.
    let lock = File::open(folder(&target)).and_then(|folder| folder.lock().map(|()| folder));
    let lock = lock.map_err(Error::io("lock the folder of", path))?;
    let old = read_text(path)?;
    KeyFile::parse(path, &old)?;
    let text = new_lines() + old.trim_start_matches('\u{feff}');
    if text.len() > FILE_BYTES_MAX {
        let full = io::Error::other("the file is full; remove keys that nothing uses any more");
        return Err(Error::io("add a key to", path)(full));
    }
    let replace = || {
        let (before, new) = (fs::metadata(&target)?, written_beside(&target, &text)?);
        // Root rotates a file that the member's user must still be able to read.
        fchown(new.as_file(), Some(before.uid()), Some(before.gid()))?;
        new.as_file().set_permissions(before.permissions())?;
        new.as_file().sync_all()?;
        new.persist(&target)?;
        lock.sync_all()
    };
    replace().map_err(Error::io("replace", path))?;
    KeyFile::parse(path, &text)
}

fn new_lines() -> String {
    let key = Secret::random();
    let (id, encoded) = (id_text(key.id()), STANDARD.encode(key.0));
    format!("# key {id}\n{LINE_PREFIX}{encoded}\n")
}

fn written_beside(path: &Path, text: &str) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(folder(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn folder(path: &Path) -> &Path {
    let parent = path.parent();
    let parent = parent.filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn read_text(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let limit = FILE_BYTES_MAX as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    if read.map_err(Error::io("read the key file", path))? > FILE_BYTES_MAX {
        return Err(invalid(path, format!("it has over {FILE_BYTES_MAX} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| invalid(path, "it is not UTF-8 text".to_owned()))
}

fn invalid(path: &Path, reason: String) -> Error {
    let path = path.to_owned();
    Error::KeyFile { path, reason }
}
