//! Unseals a backup that can be read only once and in order, such as a download.

use std::io::{self, Cursor, Read};
use std::path::Path;

use super::backup::{HEADER_BYTES, SEALED_CHUNK_BYTES, key_of_header};
use super::secret::{Subkey, id_text};
use super::{Error, KeyFile};

/// The plain content of a backup, sealed or not.
#[derive(Debug)]
pub struct BackupStream<R> {
    input: R,
    /// The id of the sealing key, and the key derived from it; `None` for a plain backup.
    key: Option<(u64, Subkey)>,
    /// Plain bytes that the caller has not read.
    pending: Cursor<Vec<u8>>,
    /// The number of the next chunk; `None` after the last one.
    next_chunk: Option<u64>,
}

impl<R: Read> BackupStream<R> {
    /// Reads the header. Errors call the input `path`.
    ///
    /// # Errors
    /// The input failed, or it is sealed and the key is missing or wrong.
    pub fn open(mut input: R, path: &Path, keys: Option<&KeyFile>) -> Result<Self, Error> {
        let mut start = Vec::new();
        let read = (&mut input)
            .take(HEADER_BYTES as u64)
            .read_to_end(&mut start);
        read.map_err(Error::io("read", path))?;
        let header = start.first_chunk().unwrap_or(&[0; HEADER_BYTES]);
        let key = key_of_header(header, path, keys)?;
        Ok(Self {
            input,
            pending: Cursor::new(if key.is_some() { Vec::new() } else { start }),
            key,
            next_chunk: Some(0),
        })
    }

    /// The id of the key that seals the backup.
    pub fn key_id(&self) -> Option<String> {
        self.key.as_ref().map(|(id, _)| id_text(*id))
    }
}

impl<R: Read> Read for BackupStream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.pending.read(buffer)?;
        let Some(number) = self.next_chunk.filter(|_| count == 0 && !buffer.is_empty()) else {
            return Ok(count);
        };
        let Some((_, key)) = &self.key else {
            return self.input.read(buffer);
        };
        let mut sealed = Vec::with_capacity(SEALED_CHUNK_BYTES as usize);
        let length = (&mut self.input)
            .take(SEALED_CHUNK_BYTES)
            .read_to_end(&mut sealed)?;
        let plain = key.open(number, &[], sealed).ok_or_else(|| {
            let text = format!("sealed chunk {number} is cut off or damaged");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })?;
        self.next_chunk = (length as u64 == SEALED_CHUNK_BYTES).then_some(number + 1);
        self.pending = Cursor::new(plain);
        self.pending.read(buffer)
    }
}
