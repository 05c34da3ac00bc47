//! A writer that streams a large file to the disk, instead of piling it up in the page cache.
//!
//! Backups often run on a member's machine. Gigabytes of dirty pages would evict the member's
//! cached state, and their final sync would delay the syncs of its log.

use std::fs::File;
use std::io::{self, Write};

/// Bytes between two requests to the kernel.
const STEP_BYTES: usize = 4 << 20;

/// Writes to a file, which the caller must still sync.
pub(crate) struct Uncached<'a> {
    file: &'a File,
    /// Written since the last request.
    pending_bytes: usize,
}

impl<'a> Uncached<'a> {
    pub(crate) fn new(file: &'a File) -> Self {
        Self {
            file,
            pending_bytes: 0,
        }
    }
}

impl Write for Uncached<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.pending_bytes += count;
        if self.pending_bytes >= STEP_BYTES {
            self.pending_bytes = 0;
            // Linux starts writing the dirty pages and drops the clean ones. A failed write is
            // reported by the caller's sync.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(self.file, 0, None, rustix::fs::Advice::DontNeed);
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
