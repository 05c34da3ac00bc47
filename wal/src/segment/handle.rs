//! An open segment file, shared by the writer and by readers.
//!
//! A segment is recycled only when its handle has no other owner, so a reader
//! that holds one never sees its bytes replaced.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::record::{FRAME_HEADER_BYTES, decode_frame_header};
use crate::storage::StorageFile;

/// An open segment.
#[derive(Debug)]
pub(crate) struct Segment {
    /// Number of the segment; also in its name and header.
    pub(crate) sequence: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn StorageFile>,
    /// Written length of the file: below it no write changes metadata.
    extent: AtomicU64,
    /// The last frame that was written or recovered, and the one that was last at the check before.
    witnesses: Mutex<[Option<Witness>; 2]>,
}

/// A frame that the file must have. An older copy of the file lacks it, whatever is appended later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Witness {
    pub(crate) offset: u64,
    pub(crate) checksum: u32,
}

impl Witness {
    /// A read that fails proves nothing.
    pub(crate) fn is_missing_in(self, file: &dyn StorageFile) -> bool {
        let mut header = [0; FRAME_HEADER_BYTES];
        file.read_at(self.offset, &mut header).is_ok()
            && decode_frame_header(&header).is_none_or(|it| it.checksum != self.checksum)
    }
}

impl Segment {
    pub(crate) fn new(
        sequence: u64,
        path: PathBuf,
        file: Arc<dyn StorageFile>,
        extent: u64,
    ) -> Self {
        Self {
            sequence,
            path,
            file,
            extent: AtomicU64::new(extent),
            witnesses: Mutex::default(),
        }
    }

    /// Written length of the file.
    pub(crate) fn extent(&self) -> u64 {
        self.extent.load(Ordering::Acquire)
    }

    /// Notes that the file is written up to `extent`; by the writer alone.
    pub(crate) fn extend_to(&self, extent: u64) {
        self.extent.fetch_max(extent, Ordering::Release);
    }

    /// Notes the last frame that the file has.
    pub(crate) fn note_frame(&self, frame: Witness) {
        self.witnesses.lock()[0] = Some(frame);
    }

    /// The frames that a check of the file looks for.
    pub(crate) fn witnesses(&self) -> [Option<Witness>; 2] {
        let mut witnesses = self.witnesses.lock();
        let last = witnesses[0];
        std::mem::replace(&mut *witnesses, [last; 2])
    }
}
