//! Sealed backups: a snapshot file in authenticated chunks that can be read in any order.
//!
//! Readers decrypt the pages that they need, so no plain copy of a backup is ever written. A
//! chunk's number is its nonce, and the last chunk is the only short one; a file whose chunks
//! were moved, or that was cut, fails authentication.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt as _,
    path::Path,
};

use bytes::Buf as _;

use super::{
    Error, KeyFile,
    secret::{SALT_BYTES, Salt, Subkey, TAG_BYTES},
};

const MAGIC: &[u8; 8] = b"quoinenc";
const VERSION: u32 = 1;
/// Magic, version, key id, salt.
pub(super) const HEADER_BYTES: usize = 8 + 4 + 8 + SALT_BYTES;
/// Four of bbolt's pages: reading one of them decrypts little else.
const CHUNK_BYTES: usize = 16 << 10;
pub(super) const SEALED_CHUNK_BYTES: u64 = (CHUNK_BYTES + TAG_BYTES) as u64;
const PURPOSE: &str = "quoin backup 1";

/// Writes a backup, sealed if there is a key. It is whole only after [`Self::finish`].
#[derive(Debug)]
pub struct BackupWriter<W> {
    out: W,
    key: Option<Subkey>,
    /// Plain bytes of the next chunk; always fewer than a whole one.
    pending: Vec<u8>,
    chunks_count: u64,
}

/// Reads a backup as if it were not sealed.
#[derive(Debug)]
pub struct BackupReader {
    file: File,
    key: Option<Subkey>,
    /// Of the plain content.
    length: u64,
}

impl<W: Write> BackupWriter<W> {
    /// Begins a backup that the first key of `file` seals.
    ///
    /// # Errors
    /// The header cannot be written.
    pub fn new(mut out: W, file: Option<&KeyFile>) -> io::Result<Self> {
        let mut key = None;
        if let Some(secret) = file.map(KeyFile::newest) {
            let salt: Salt = rand::random();
            let (version, id) = (VERSION.to_le_bytes(), secret.id().to_le_bytes());
            out.write_all(&[&MAGIC[..], &version, &id, &salt].concat())?;
            key = Some(secret.derive(&salt, PURPOSE));
        }
        Ok(Self {
            out,
            key,
            pending: Vec::new(),
            chunks_count: 0,
        })
    }

    /// The size of the finished output, if `plain_bytes` are written in all.
    #[doc(hidden)]
    pub fn output_bytes(&self, plain_bytes: u64) -> u64 {
        let tags_bytes = (plain_bytes / CHUNK_BYTES as u64 + 1) * TAG_BYTES as u64;
        let added_bytes = self.key.as_ref().map(|_| HEADER_BYTES as u64 + tags_bytes);
        plain_bytes + added_bytes.unwrap_or(0)
    }

    /// Writes the last chunk, which may be empty, and flushes.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn finish(self) -> io::Result<()> {
        self.into_inner().map(drop)
    }

    /// Like [`Self::finish`], and returns the output.
    ///
    /// # Errors
    /// The last chunk cannot be written.
    pub fn into_inner(mut self) -> io::Result<W> {
        self.write_chunk()?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        let Some(key) = &self.key else { return Ok(()) };
        let mut sealed = Vec::with_capacity(self.pending.len() + TAG_BYTES);
        key.seal(self.chunks_count, &[], &self.pending, &mut sealed);
        self.chunks_count += 1;
        self.pending.clear();
        self.out.write_all(&sealed)
    }
}

impl<W: Write> Write for BackupWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.key.is_none() {
            return self.out.write(bytes);
        }
        let count = bytes.len().min(CHUNK_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..count]);
        if self.pending.len() == CHUNK_BYTES {
            self.write_chunk()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl BackupReader {
    /// Takes over `file`, which is at `path`.
    ///
    /// # Errors
    /// The file is sealed and cut off, or the key is missing or wrong.
    pub fn open(file: File, path: &Path, keys: Option<&KeyFile>) -> Result<Self, Error> {
        let length = file.metadata().map_err(Error::io("look at", path))?.len();
        let mut header = [0; HEADER_BYTES];
        if length >= HEADER_BYTES as u64 {
            let read = file.read_exact_at(&mut header, 0);
            read.map_err(Error::io("read", path))?;
        }
        let Some((_, key)) = key_of_header(&header, path, keys)? else {
            let key = None;
            return Ok(Self { file, key, length });
        };
        let sealed_bytes = length - HEADER_BYTES as u64;
        let whole_count = sealed_bytes / SEALED_CHUNK_BYTES;
        let last_bytes = (sealed_bytes % SEALED_CHUNK_BYTES).saturating_sub(TAG_BYTES as u64);
        let reader = Self {
            file,
            key: Some(key),
            length: whole_count * CHUNK_BYTES as u64 + last_bytes,
        };
        let cut = |_| Error::unreadable(path, "it is cut off or damaged; use another backup");
        reader.chunk(whole_count).map_err(cut)?;
        Ok(reader)
    }

    /// Whether a file that begins with `start` is sealed.
    pub fn is_sealed(start: &[u8]) -> bool {
        start.starts_with(MAGIC)
    }

    /// Bytes of the plain content.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Fills `buffer` with the plain content at `offset`.
    ///
    /// # Errors
    /// There are not so many bytes, or a chunk fails authentication.
    pub(crate) fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        if self.key.is_none() {
            return self.file.read_exact_at(buffer, offset);
        }
        while !buffer.is_empty() {
            if offset >= self.length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let chunk = self.chunk(offset / CHUNK_BYTES as u64)?;
            offset += buffer.write(&chunk[(offset % CHUNK_BYTES as u64) as usize..])? as u64;
        }
        Ok(())
    }

    fn chunk(&self, number: u64) -> io::Result<Vec<u8>> {
        let plain_bytes = (self.length - number * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64);
        let mut sealed = vec![0; plain_bytes as usize + TAG_BYTES];
        let offset = HEADER_BYTES as u64 + number * SEALED_CHUNK_BYTES;
        self.file.read_exact_at(&mut sealed, offset)?;
        let plain = (self.key.as_ref()).and_then(|key| key.open(number, &[], sealed));
        plain.ok_or_else(|| {
            let text = format!("the chunk at byte {offset} is damaged; use another backup");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }
}

/// The id of the key that `header` names, and the key of the chunks; `None` for a plain backup.
pub(super) fn key_of_header(
    header: &[u8; HEADER_BYTES],
    path: &Path,
    keys: Option<&KeyFile>,
) -> Result<Option<(u64, Subkey)>, Error> {
    let Some(mut header) = header.strip_prefix(MAGIC) else {
        return Ok(None);
    };
    let version = header.get_u32_le();
    if version != VERSION {
        let reason = format!("it has format {version}, this build reads {VERSION}");
        return Err(Error::unreadable(path, reason));
    }
    let secret = KeyFile::find(keys, header.get_u64_le(), path)?;
    let mut salt = Salt::default();
    header.copy_to_slice(&mut salt);
    Ok(Some((secret.id(), secret.derive(&salt, PURPOSE))))
}
