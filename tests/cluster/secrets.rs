//! Scratch copies, key files and sealed backups keep values private.
