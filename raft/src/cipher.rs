//! The trait through which the log store encrypts entries; the server holds the keys.

use std::fmt::Debug;

use bytes::Bytes;

/// Authenticated encryption under keys that the caller manages. Any thread may call it.
pub trait Cipher: Debug + Send + Sync {
    /// Encrypts `plain` under a new nonce, and binds it to `context`.
    fn seal(&self, context: &[u8], plain: &[u8]) -> Bytes;

    /// Decrypts what `seal` returned for the same `context`.
    ///
    /// # Errors
    /// Why the bytes are not that.
    fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Bytes, &'static str>;

    /// How many calls of `open` have needed another key than the one that `seal` uses. If the
    /// count stays the same while a caller reads, all that it has read is under the newest key.
    fn older_key_uses(&self) -> u64 {
        0
    }
}
