//! What `libquoin_interpose` and the harness agree on.
//!
//! Included by both, because the library must not be linked into the harness: its
//! symbols would stand before the harness's own libc. Numbers in files are little
//! endian; a record of the trace is [`HEADER_BYTES`] of header, then its data:
//!
//! | offset | bytes | |
//! |---|---|---|
//! | 0 | 4 | length of the whole record |
//! | 4 | 1 | [`kind`] |
//! | 5 | 1 | tag of the member; 0 is the harness |
//! | 6 | 2 | 0 |
//! | 8 | 8 | inode |
//! | 16 | 8 | first number, see the kind |
//! | 24 | 8 | second number, see the kind |
//!
//! The trace is opened for appending by all and each record is one write, so its
//! order is one that all of them saw.

/// Environment: the directory whose files count, absolute, without links.
pub(crate) const ROOT: &str = "QUOIN_INTERPOSE_ROOT";
/// Environment: the control file; no faults without it.
pub(crate) const CONTROL: &str = "QUOIN_INTERPOSE_CONTROL";
/// Environment: the trace; nothing is recorded without it.
pub(crate) const TRACE: &str = "QUOIN_INTERPOSE_TRACE";
/// Environment: the member's tag in the trace, 1 to 255.
pub(crate) const TAG: &str = "QUOIN_INTERPOSE_TAG";

/// Length of the control file.
pub(crate) const CONTROL_BYTES: usize = 4096;
/// Length of a record without its data.
pub(crate) const HEADER_BYTES: usize = 32;

/// Words of 8 bytes in the control file, by position. The harness writes them while
/// the member runs; each counts from the next call on.
pub(crate) mod word {
    /// `fsync` and `fdatasync` answer EIO: 0 not, 1 once (set back to 0 by the member
    /// that felt it), 2 for ever, 2 + N once after N others.
    pub(crate) const SYNC_FAILURE: usize = 0;
    /// Bytes that find room. A write beyond that lands as far as there is room, then
    /// answers ENOSPC. Only what takes new room counts: what is beyond the end of the
    /// file, or in one with holes. `u64::MAX` is endless.
    pub(crate) const SPACE_BYTES: usize = 1;
    /// Milliseconds that each sync takes longer.
    pub(crate) const SYNC_DELAY_MS: usize = 2;
    /// 1: syncs do not return until this is 0 again.
    pub(crate) const SYNC_HANG: usize = 3;
    /// Nanoseconds, signed, that the wall clock is off. The monotonic one is not.
    pub(crate) const CLOCK_OFFSET_NS: usize = 4;
    /// The process is killed behind this number of calls that change something or
    /// sync, at once; 0: not. Counts down.
    pub(crate) const CALLS_LEFT: usize = 5;

    /// Counted by the member: process id of the last one that attached.
    pub(crate) const PROCESS: usize = 16;
    /// Calls that changed something below the root, or synced it.
    pub(crate) const CALLS: usize = 17;
    /// Syncs of files and directories below the root.
    pub(crate) const SYNCS: usize = 18;
    /// Syncs that were made to fail.
    pub(crate) const SYNCS_FAILED: usize = 19;
    /// Writes that found no room.
    pub(crate) const WRITES_REFUSED: usize = 20;
    /// Syncs that took longer.
    pub(crate) const SYNCS_DELAYED: usize = 21;
    /// Syncs that hang now.
    pub(crate) const SYNCS_HANGING: usize = 22;
    /// Times that were told wrong.
    pub(crate) const TIMES_SHIFTED: usize = 23;
}

/// Kinds of records. Paths are relative to the root.
pub(crate) mod kind {
    /// A process attached; first: its id.
    pub(crate) const START: u8 = 1;
    /// A file came to be; data: its path.
    pub(crate) const CREATE: u8 = 2;
    /// A directory came to be; data: its path.
    pub(crate) const MAKE_DIRECTORY: u8 = 3;
    /// A file was cut or extended; first: its length.
    pub(crate) const TRUNCATE: u8 = 4;
    /// Data was written; first: the offset.
    pub(crate) const WRITE: u8 = 5;
    /// Zeros were written; first: the offset, second: how many.
    pub(crate) const ZEROS: u8 = 6;
    /// A file got another name; first: length of the old path; data: both paths.
    pub(crate) const RENAME: u8 = 7;
    /// A name is gone; data: its path.
    pub(crate) const UNLINK: u8 = 8;
    /// A directory is gone; data: its path.
    pub(crate) const REMOVE_DIRECTORY: u8 = 9;
    /// A sync of a file or directory begins; first: its number in the process.
    pub(crate) const SYNC_BEGIN: u8 = 10;
    /// A sync has returned without an error; first: its number.
    pub(crate) const SYNC_END: u8 = 11;
    /// A call that is not modelled was met, and the process aborted; data: its name.
    pub(crate) const UNMODELLED: u8 = 12;
    /// Of the harness; both numbers are its own.
    pub(crate) const MARK: u8 = 13;
}
