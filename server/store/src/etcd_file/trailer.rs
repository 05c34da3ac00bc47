//! Checks the SHA-256 at the end of a snapshot file whose length is not known in advance.

use std::io::{self, Read};

use sha2::{Digest, Sha256};

use super::TRAILER_BYTES;

const STEP_BYTES: u64 = 64 << 10;

/// Whether `input` ends with the SHA-256 of all bytes before it.
///
/// # Errors
/// The input failed.
pub fn has_right_hash(mut input: impl Read) -> io::Result<bool> {
    let (mut hasher, mut tail) = (Sha256::new(), Vec::new());
    while (&mut input).take(STEP_BYTES).read_to_end(&mut tail)? > 0 {
        hasher.update(tail.drain(..tail.len().saturating_sub(TRAILER_BYTES)));
    }
    Ok(hasher.finalize()[..] == tail[..])
}
