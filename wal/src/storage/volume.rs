//! The free space of a volume, for the log and the backend.

use std::{io, path::Path};

use rustix::{fs::StatVfs, io::Errno};

/// Bytes that the volume of `path` has free, or `u64::MAX` if it does not tell.
///
/// # Errors
/// `statvfs` fails on a file system that supports it.
pub fn volume_available_bytes(path: &Path) -> io::Result<u64> {
    available_in(rustix::fs::statvfs(path))
}

/// ramfs and some FUSE and network file systems report no blocks at all, or refuse the call.
/// A full volume differs from them in that it has a size.
fn available_in(stat: Result<StatVfs, Errno>) -> io::Result<u64> {
    match stat {
        Ok(stat) if stat.f_blocks == 0 || stat.f_frsize == 0 => Ok(u64::MAX),
        Ok(stat) => Ok(stat.f_bavail.saturating_mul(stat.f_frsize)),
        Err(Errno::NOSYS | Errno::NOTSUP) => Ok(u64::MAX),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_without_block_counts_is_not_full() {
        let available = |f_blocks, f_bavail| {
            let stat = rustix::fs::statvfs(".").map(|stat| StatVfs {
                f_blocks,
                f_bavail,
                f_frsize: 4096,
                ..stat
            });
            available_in(stat).unwrap()
        };
        assert_eq!(available(0, 0), u64::MAX);
        assert_eq!(available(100, 0), 0);
        assert_eq!(available(100, 2), 8192);
        assert_eq!(available_in(Err(Errno::NOSYS)).unwrap(), u64::MAX);
        assert!(available_in(Err(Errno::IO)).is_err());
    }
}
