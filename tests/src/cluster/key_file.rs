//! The key file of an encrypted cluster, in the format of docs/formats/encryption.md.
//!
//! The harness writes it itself, so that a change of the server does not rebuild the harness.

use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};

use crate::{Error, Result};

/// Writes a new file with one random key that only its owner can read.
pub(super) fn create(path: &Path) -> Result<()> {
    let key = STANDARD.encode(rand::random::<[u8; 32]>());
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| writeln!(file, "quoin-key-1:{key}"))
        .map_err(Error::io(path.display().to_string()))
}
