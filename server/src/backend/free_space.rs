//! What the volume has free, and who may not begin because it is too little.

use super::{
    ReadTransaction,
    error::Error,
    handle::{Backend, Shared},
};

impl Backend {
    /// What the volume has free. Blocks.
    pub(crate) fn available_bytes(&self) -> Result<u64, Error> {
        self.shared().available_bytes()
    }

    /// Whether `reader` keeps more obsolete data on the volume than that has free. Blocks.
    pub(crate) fn lacks_room_for(&self, reader: &ReadTransaction) -> bool {
        let available = self.available_bytes();
        available.is_ok_and(|available_bytes| self.bytes_kept_by(reader) > available_bytes)
    }

    /// Bytes on disk that `reader` needs and the newest version does not. Blocks.
    pub(super) fn bytes_kept_by(&self, reader: &ReadTransaction) -> u64 {
        let newest = self.read();
        let (old, new) = (&reader.view.directory, &newest.view.directory);
        match (&old.cold, &new.cold) {
            (Some(old), Some(new)) if old.generation != new.generation => old.disk_bytes(),
            _ => (old.blocks())
                .filter(|block| new.block_of(block.first).is_none_or(|it| it.id != block.id))
                .map(|block| u64::from(block.block_bytes) + u64::from(block.key_row_bytes))
                .sum(),
        }
    }
}

impl Shared {
    /// What the volume has free for us.
    pub(super) fn available_bytes(&self) -> Result<u64, Error> {
        if self.opener.is_volatile() {
            return Ok(u64::MAX);
        }
        let path = self.state.root();
        let available = self.opener.available_bytes(path);
        available.map_err(|error| match quoin_raft::storage::is_absent(&error) {
            true => Error::Displaced { path: path.into() },
            false => Error::io("stat", path)(error),
        })
    }

    /// Refuses what needs more than that: an engine may not survive a full disk.
    pub(super) fn check_space(&self, available_bytes: u64, needed_bytes: u64) -> Result<(), Error> {
        match available_bytes < needed_bytes {
            true => Err(Error::NoSpace {
                path: self.state.root().to_owned(),
                available_bytes,
                needed_bytes,
            }),
            false => Ok(()),
        }
    }
}
