//! Encryption of the entries in the log's files.
//!
//! Only the payloads of normal entries are sealed, bound to their index and term; a bit of the
//! tag marks them. Peers and the cache get plain entries, so members with and without
//! encryption work together.

use std::sync::Arc;

use quoin_wal::Entry;

use super::LogStore;
use crate::cipher::Cipher;
use crate::error::Error;
use crate::protocol::types::Tag;

const SEALED: u8 = 0x80;

/// Seals the normal entries among `entries`, if there is a cipher.
pub(super) fn seal(cipher: Option<&Arc<dyn Cipher>>, entries: &mut [Entry]) {
    let Some(cipher) = cipher else { return };
    for entry in entries {
        if entry.kind == Tag::Normal as u8 {
            entry.payload = cipher.seal(&context(entry), &entry.payload);
            entry.kind |= SEALED;
        }
    }
}

/// The entry as it was before [`seal`].
pub(super) fn open(cipher: Option<&Arc<dyn Cipher>>, mut entry: Entry) -> Result<Entry, Error> {
    if entry.kind != Tag::Normal as u8 | SEALED {
        return Ok(entry);
    }
    let cipher = cipher.ok_or("it is encrypted, and the member's keyring is missing");
    let opened = cipher.and_then(|cipher| cipher.open(&context(&entry), &entry.payload));
    entry.payload = opened.map_err(|reason| Error::Corrupt {
        what: "entry",
        reason: format!("index {}: {reason}", entry.index + 1),
    })?;
    entry.kind = Tag::Normal as u8;
    Ok(entry)
}

impl LogStore {
    /// Whether the oldest normal entry is sealed; `None` if the log has none. Blocks.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn is_sealed(&self) -> Result<Option<bool>, Error> {
        let state = self.shared.state.lock();
        let held = state.first..state.last.map_or(0, |last| last.index + 1);
        drop(state);
        for index in held {
            let entries = self.shared.wal.read(index..index + 1, 0)?;
            let is_normal = |entry: &&Entry| entry.kind & !SEALED == Tag::Normal as u8;
            if let Some(entry) = entries.iter().find(is_normal) {
                return Ok(Some(entry.kind & SEALED != 0));
            }
        }
        Ok(None)
    }
}

fn context(entry: &Entry) -> [u8; 16] {
    (u128::from(entry.term) << 64 | u128::from(entry.index)).to_le_bytes()
}
