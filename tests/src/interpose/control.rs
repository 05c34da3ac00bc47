//! The harness's end of a member's control file.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

use super::layout::{CONTROL_BYTES, word};
use crate::{Error, Result, wait};

/// Faults of one member's disk and clock. Each holds from the member's next call on,
/// over restarts too, until it is taken away.
///
/// A process that was started without it, or before, feels nothing:
/// [`Self::wait_attached`] tells.
#[derive(Debug)]
pub struct Control {
    path: PathBuf,
    file: File,
}

/// How syncs fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFailure {
    /// They do not.
    None,
    /// The next one answers EIO.
    Once,
    /// So many succeed, and the next answers EIO.
    After(u64),
    /// All of them do.
    Always,
}

/// What members have felt since the control was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Felt {
    /// Process id of the last one that attached; 0 before the first.
    pub process: u64,
    /// Calls that changed something on the disk, or synced it.
    pub calls_count: u64,
    /// Syncs of files and directories.
    pub syncs_count: u64,
    /// Syncs that were made to fail.
    pub syncs_failed_count: u64,
    /// Writes that found no room.
    pub writes_refused_count: u64,
    /// Syncs that took longer.
    pub syncs_delayed_count: u64,
    /// Syncs that hang now.
    pub syncs_hanging_count: u64,
    /// Times of day that were told wrong.
    pub times_shifted_count: u64,
}

impl Control {
    /// Makes a control file at `path`, without faults.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn create(path: &Path) -> Result<Self> {
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(true);
        let file = options.open(path);
        let file = file.map_err(Error::io(path.display().to_string()))?;
        file.set_len(CONTROL_BYTES as u64)
            .map_err(Error::io(path.display().to_string()))?;
        let path = path.to_owned();
        let control = Self { path, file };
        control.write(word::SPACE_BYTES, u64::MAX)?;
        Ok(control)
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Makes `fsync` and `fdatasync` answer EIO; the disk is not asked.
    ///
    /// # Errors
    /// The file cannot be written; so for all that follow.
    pub fn fail_syncs(&self, failure: SyncFailure) -> Result<()> {
        let value = match failure {
            SyncFailure::None => 0,
            SyncFailure::Once | SyncFailure::After(0) => 1,
            SyncFailure::Always => 2,
            SyncFailure::After(count) => 2 + count,
        };
        self.write(word::SYNC_FAILURE, value)
    }

    /// Leaves room for so many bytes; `None` is endless. Only what takes new room
    /// counts: bytes behind the end of a file, or any in a file with holes. A single
    /// write lands as far as there is room.
    ///
    /// # Errors
    /// As [`Self::fail_syncs`].
    pub fn limit_space(&self, bytes: Option<u64>) -> Result<()> {
        self.write(word::SPACE_BYTES, bytes.unwrap_or(u64::MAX))
    }

    /// Makes each sync take longer by so much, to the millisecond.
    ///
    /// # Errors
    /// As [`Self::fail_syncs`].
    pub fn delay_syncs(&self, delay: Duration) -> Result<()> {
        let milliseconds = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.write(word::SYNC_DELAY_MS, milliseconds)
    }

    /// Lets syncs hang, or go on.
    ///
    /// # Errors
    /// As [`Self::fail_syncs`].
    pub fn hang_syncs(&self, hangs: bool) -> Result<()> {
        self.write(word::SYNC_HANG, u64::from(hangs))
    }

    /// Puts the wall clock off by so many nanoseconds; the monotonic one goes right.
    ///
    /// # Errors
    /// As [`Self::fail_syncs`].
    pub fn shift_clock(&self, nanoseconds: i64) -> Result<()> {
        self.write(word::CLOCK_OFFSET_NS, nanoseconds.cast_unsigned())
    }

    /// Kills the process right behind so many more calls that change files or sync
    /// them; 0 takes it back.
    ///
    /// # Errors
    /// As [`Self::fail_syncs`].
    pub fn kill_after(&self, calls_count: u64) -> Result<()> {
        self.write(word::CALLS_LEFT, calls_count)
    }

    /// Takes all faults away.
    ///
    /// # Errors
    /// As [`Self::fail_syncs`].
    pub fn heal(&self) -> Result<()> {
        self.fail_syncs(SyncFailure::None)?;
        self.limit_space(None)?;
        self.delay_syncs(Duration::ZERO)?;
        self.hang_syncs(false)?;
        self.shift_clock(0)?;
        self.kill_after(0)
    }

    /// What was felt so far.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn felt(&self) -> Result<Felt> {
        Ok(Felt {
            process: self.read(word::PROCESS)?,
            calls_count: self.read(word::CALLS)?,
            syncs_count: self.read(word::SYNCS)?,
            syncs_failed_count: self.read(word::SYNCS_FAILED)?,
            writes_refused_count: self.read(word::WRITES_REFUSED)?,
            syncs_delayed_count: self.read(word::SYNCS_DELAYED)?,
            syncs_hanging_count: self.read(word::SYNCS_HANGING)?,
            times_shifted_count: self.read(word::TIMES_SHIFTED)?,
        })
    }

    /// Waits until the process `id` can feel it.
    ///
    /// # Errors
    /// It does not attach in time: it was started without it, or has ended.
    pub async fn wait_attached(&self, id: u32) -> Result<()> {
        let what = format!("process {id} to load libquoin_interpose");
        wait::until(&what, wait::DEADLINE, async || match self.felt() {
            Ok(felt) if felt.process == u64::from(id) => Ok(()),
            Ok(felt) => Err(format!("process {} has", felt.process)),
            Err(error) => Err(error.to_string()),
        })
        .await
    }

    fn read(&self, position: usize) -> Result<u64> {
        let mut bytes = [0; 8];
        let read = self.file.read_exact_at(&mut bytes, offset(position));
        read.map_err(Error::io(self.path.display().to_string()))?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn write(&self, position: usize, value: u64) -> Result<()> {
        let bytes = value.to_le_bytes();
        let written = self.file.write_all_at(&bytes, offset(position));
        written.map_err(Error::io(self.path.display().to_string()))
    }
}

fn offset(position: usize) -> u64 {
    position as u64 * 8
}
