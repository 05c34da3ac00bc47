//! Encryption at rest: key files, a member's data keys, and sealed backups.
//!
//! The operator's [`KeyFile`] wraps the data keys in a member's [`Keyring`], which seals log
//! entries and engine rows. Neither key encrypts anything itself: each writer derives an
//! AES-256-GCM key from a new random salt and counts its nonces in memory (`secret`), so no nonce
//! depends on what a crash or a truncation left on disk. Bytes: docs/formats/encryption.md.
//!
//! With encryption, one `raft::Cipher` (`keyring`) seals entries on their way to the WAL
//! (`raft/log_store/cipher`) and rows on their way to any engine (`backend/engine/sealed`).
//! Everything above, peers and snapshots included, sees plain bytes.

mod backup;
mod backup_stream;
mod error;
mod key_file;
mod keyring;
mod secret;

#[cfg(test)]
mod tests;

pub use backup::{BackupReader, BackupWriter};
pub use backup_stream::BackupStream;
pub use error::Error;
pub use key_file::{KeyFile, create_key_file, rotate_key_file};
pub use keyring::Keyring;
