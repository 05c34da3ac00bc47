//! Which files count: those below the root.

use libc::{c_char, c_int};

use crate::attached::{Attached, attached};
use crate::raw;

/// An open file or directory below the root.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Open {
    pub(crate) attached: &'static Attached,
    pub(crate) inode: u64,
    pub(crate) length: u64,
    /// Parts of it have no room on the disk yet.
    pub(crate) has_holes: bool,
}

impl Open {
    /// What `fd` is, if it counts.
    pub(crate) fn of(fd: c_int) -> Option<Self> {
        let attached = attached()?;
        let status = raw::status(fd)?;
        let format = status.st_mode & libc::S_IFMT;
        let is_file = format == libc::S_IFREG;
        if status.st_dev != attached.device || !(is_file || format == libc::S_IFDIR) {
            return None;
        }
        let mut buffer = [0; PATH_BYTES_MAX];
        let path = path_of(fd, &mut buffer)?;
        below(attached, path)?;
        let length = u64::try_from(status.st_size).unwrap_or(0);
        let taken = u64::try_from(status.st_blocks).unwrap_or(0) * BLOCK_BYTES;
        Some(Self {
            attached,
            inode: status.st_ino,
            length,
            has_holes: is_file && taken < length,
        })
    }
}

/// A path below the root; absolute, and ends with 0.
#[derive(Debug)]
pub(crate) struct Named {
    pub(crate) attached: &'static Attached,
    buffer: [u8; PATH_BYTES_MAX],
    length: usize,
    /// Where the part behind the root begins.
    start: usize,
}

impl Named {
    /// What a caller's path names, if it counts.
    ///
    /// # Safety
    /// `path` is null or a string that ends with 0.
    pub(crate) unsafe fn of(directory: c_int, path: *const c_char) -> Option<Self> {
        let attached = attached()?;
        if path.is_null() {
            return None;
        }
        // SAFETY: see above.
        let given = unsafe { std::ffi::CStr::from_ptr(path) }.to_bytes();
        let (directory, given) = through_descriptor(given).unwrap_or((directory, given));
        let mut buffer = [0; PATH_BYTES_MAX];
        let mut length = 0;
        if given.first() != Some(&b'/') {
            length = path_of(directory, &mut buffer)?.len();
            push(&mut buffer, &mut length, b"/")?;
        }
        push(&mut buffer, &mut length, given)?;
        // Not the 0 at its end, and none of the slashes before.
        while length > 1 && buffer.get(length - 1) == Some(&b'/') {
            length -= 1;
        }
        *buffer.get_mut(length)? = 0;
        let start = length - below(attached, buffer.get(..length)?)?.len();
        Some(Self {
            attached,
            buffer,
            length,
            start,
        })
    }

    /// The path behind the root.
    pub(crate) fn relative(&self) -> &[u8] {
        self.buffer.get(self.start..self.length).unwrap_or_default()
    }

    /// What is there.
    pub(crate) fn status(&self) -> Option<libc::stat> {
        raw::status_at(self.buffer.get(..=self.length)?)
    }
}

/// The descriptor and the rest of a path like `/proc/self/fd/7/name`, which sled is given.
fn through_descriptor(path: &[u8]) -> Option<(c_int, &[u8])> {
    let mut parts = (path.strip_prefix(b"/proc/self/fd/")?).splitn(2, |byte| *byte == b'/');
    let fd = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    Some((fd, parts.next().unwrap_or_default()))
}

/// What is behind the root in `path`; `None` if it is elsewhere. The root itself is an
/// empty path.
fn below<'a>(attached: &Attached, path: &'a [u8]) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(attached.root.to_bytes())?;
    match rest.split_first() {
        Some((b'/', inside)) => Some(inside.strip_suffix(DELETED).unwrap_or(inside)),
        Some(_) => None,
        None => Some(rest),
    }
}

/// The path under which `fd`, or the working directory, was opened.
fn path_of(fd: c_int, buffer: &mut [u8]) -> Option<&[u8]> {
    if fd == libc::AT_FDCWD {
        return raw::read_link(b"/proc/self/cwd\0", buffer);
    }
    let mut link = [0; 32];
    let mut length = 0;
    push(&mut link, &mut length, b"/proc/self/fd/")?;
    let mut digits = [0; 10];
    let mut count = 0;
    let mut rest = u32::try_from(fd).ok()?;
    loop {
        *digits.get_mut(count)? = b'0' + (rest % 10) as u8;
        count += 1;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    for digit in digits.get(..count)?.iter().rev() {
        push(&mut link, &mut length, &[*digit])?;
    }
    push(&mut link, &mut length, b"\0")?;
    raw::read_link(link.get(..length)?, buffer)
}

fn push(buffer: &mut [u8], length: &mut usize, bytes: &[u8]) -> Option<()> {
    let end = length.checked_add(bytes.len())?;
    // Room for the 0 at the end stays.
    let room = buffer
        .get_mut(*length..end)
        .filter(|_| end < PATH_BYTES_MAX)?;
    room.copy_from_slice(bytes);
    *length = end;
    Some(())
}

/// Linux's own limit.
const PATH_BYTES_MAX: usize = 4096;
/// Unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// What Linux adds to the path of a file without a name.
const DELETED: &[u8] = b" (deleted)";
