//! Every symbol of libc that is replaced, and by what.
//!
//! All of them have the parameters of libc's own. Except for `open`, those with a variable number
//! of arguments take the most there can be: the registers of the others hold anything and are not
//! looked at.

use libc::{
    AT_FDCWD, c_char, c_int, c_long, c_uint, c_void, clockid_t, dev_t, iovec, mode_t, off_t,
    size_t, ssize_t, time_t, timespec, timeval,
};

use crate::raw::Answer;
use crate::{clock, names, raw, syncs, writes};

/// Defines symbols under several names.
macro_rules! symbols {
    ($(fn [$($name:ident)+] $arguments:tt -> $answer:ty $body:block)*) => {
        $($(symbols!(@one $name $arguments -> $answer $body);)+)*
    };
    (@one $name:ident ($($argument:ident: $type:ty),*) -> $answer:ty $body:block) => {
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $answer {
            // SAFETY: the caller keeps the contract of libc's function of this name.
            #[allow(unused_unsafe, reason = "not every body needs it")]
            unsafe { $body }
        }
    };
}

/// The standard library calls this symbol, so rustc insists on libc's exact signature.
#[unsafe(no_mangle)]
unsafe extern "C" fn open(path: *const c_char, flags: c_int, mut rest: ...) -> c_int {
    let creates = flags & libc::O_CREAT != 0 || flags & libc::O_TMPFILE == libc::O_TMPFILE;
    // SAFETY: the caller keeps libc's contract, and so passes a mode if the call may create a file.
    unsafe {
        let mode = if creates { rest.next_arg() } else { 0 };
        names::open(AT_FDCWD, path, flags, mode).into_int()
    }
}

symbols! {
    fn [open64](path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
        names::open(AT_FDCWD, path, flags, mode).into_int()
    }
    fn [openat openat64](at: c_int, path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
        names::open(at, path, flags, mode).into_int()
    }
    fn [creat creat64](path: *const c_char, mode: mode_t) -> c_int {
        let flags = libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC;
        names::open(AT_FDCWD, path, flags, mode).into_int()
    }
    fn [mkdir](path: *const c_char, mode: mode_t) -> c_int {
        names::make_directory(AT_FDCWD, path, mode).into_int()
    }
    fn [mkdirat](at: c_int, path: *const c_char, mode: mode_t) -> c_int {
        names::make_directory(at, path, mode).into_int()
    }
    fn [unlink](path: *const c_char) -> c_int {
        names::unlink(AT_FDCWD, path, 0).into_int()
    }
    fn [unlinkat](at: c_int, path: *const c_char, flags: c_int) -> c_int {
        names::unlink(at, path, flags).into_int()
    }
    fn [rmdir](path: *const c_char) -> c_int {
        names::unlink(AT_FDCWD, path, libc::AT_REMOVEDIR).into_int()
    }
    fn [rename](from: *const c_char, to: *const c_char) -> c_int {
        names::rename((AT_FDCWD, from), (AT_FDCWD, to), 0).into_int()
    }
    fn [renameat](at: c_int, from: *const c_char, to_at: c_int, to: *const c_char) -> c_int {
        names::rename((at, from), (to_at, to), 0).into_int()
    }
    fn [renameat2](
        at: c_int, from: *const c_char, to_at: c_int, to: *const c_char, flags: c_uint
    ) -> c_int {
        names::rename((at, from), (to_at, to), flags).into_int()
    }
    fn [write](fd: c_int, buffer: *const c_void, length: size_t) -> ssize_t {
        writes::write(fd, &writes::part(buffer, length), None).into_libc()
    }
    fn [pwrite pwrite64](
        fd: c_int, buffer: *const c_void, length: size_t, at: off_t
    ) -> ssize_t {
        writes::write(fd, &writes::part(buffer, length), Some(at)).into_libc()
    }
    fn [writev](fd: c_int, parts: *const iovec, count: c_int) -> ssize_t {
        writes::write(fd, slice(parts, count), None).into_libc()
    }
    fn [pwritev pwritev64](fd: c_int, parts: *const iovec, count: c_int, at: off_t) -> ssize_t {
        writes::write(fd, slice(parts, count), Some(at)).into_libc()
    }
    fn [ftruncate ftruncate64](fd: c_int, length: off_t) -> c_int {
        writes::truncate(fd, length).into_int()
    }
    fn [fallocate fallocate64](fd: c_int, mode: c_int, at: off_t, length: off_t) -> c_int {
        writes::allocate(fd, mode, at, length).into_int()
    }
    fn [posix_fallocate posix_fallocate64](fd: c_int, at: off_t, length: off_t) -> c_int {
        // Answers the number of the error itself.
        -(writes::allocate(fd, 0, at, length).0 as c_int)
    }
    fn [fsync](fd: c_int) -> c_int {
        syncs::sync(libc::SYS_fsync, fd).into_int()
    }
    fn [fdatasync](fd: c_int) -> c_int {
        syncs::sync(libc::SYS_fdatasync, fd).into_int()
    }
    fn [syncfs](fd: c_int) -> c_int {
        syncs::sync_all(libc::SYS_syncfs, fd).into_int()
    }
    fn [clock_gettime](clock: clockid_t, out: *mut timespec) -> c_int {
        clock::time(clock, out)
    }
    fn [gettimeofday](out: *mut timeval, _zone: *mut c_void) -> c_int {
        if !out.is_null() {
            out.write(clock::wall());
        }
        0
    }
    fn [time](out: *mut time_t) -> time_t {
        clock::seconds(out)
    }
}

// What is not modelled, or made unnecessary.
symbols! {
    fn [copy_file_range](
        from: c_int, from_at: *mut off_t, to: c_int, to_at: *mut off_t, length: size_t,
        flags: c_uint
    ) -> ssize_t {
        let arguments =
            [from as usize, from_at as usize, to as usize, to_at as usize, length, flags as usize];
        copying(to, libc::SYS_copy_file_range, arguments).into_libc()
    }
    fn [sendfile sendfile64](to: c_int, from: c_int, at: *mut off_t, length: size_t) -> ssize_t {
        let arguments = [to as usize, from as usize, at as usize, length, 0, 0];
        copying(to, libc::SYS_sendfile, arguments).into_libc()
    }
    fn [splice](
        from: c_int, from_at: *mut off_t, to: c_int, to_at: *mut off_t, length: size_t,
        flags: c_uint
    ) -> ssize_t {
        let arguments =
            [from as usize, from_at as usize, to as usize, to_at as usize, length, flags as usize];
        copying(to, libc::SYS_splice, arguments).into_libc()
    }
    fn [mmap mmap64](
        address: *mut c_void, length: size_t, protection: c_int, flags: c_int, fd: c_int,
        at: off_t
    ) -> *mut c_void {
        if flags & libc::MAP_SHARED != 0 && protection & libc::PROT_WRITE != 0 {
            writes::refuse_on(fd, c"mmap for writing");
        }
        let arguments = [
            address as usize, length, protection as usize, flags as usize, fd as usize, at as usize
        ];
        raw::call(libc::SYS_mmap, arguments).into_libc() as *mut c_void
    }
    fn [pwritev2 pwritev64v2](
        fd: c_int, parts: *const iovec, count: c_int, at: off_t, flags: c_int
    ) -> ssize_t {
        writes::refuse_on(fd, c"pwritev2");
        let arguments =
            [fd as usize, parts as usize, count as usize, at as usize, 0, flags as usize];
        raw::call(libc::SYS_pwritev2, arguments).into_libc()
    }
    fn [truncate truncate64](path: *const c_char, length: off_t) -> c_int {
        names::refuse_at(AT_FDCWD, path, c"truncate");
        raw::call(libc::SYS_truncate, [path as usize, length as usize, 0, 0, 0, 0]).into_int()
    }
    fn [link](from: *const c_char, to: *const c_char) -> c_int {
        linking((AT_FDCWD, from), (AT_FDCWD, to), 0).into_int()
    }
    fn [linkat](
        at: c_int, from: *const c_char, to_at: c_int, to: *const c_char, flags: c_int
    ) -> c_int {
        linking((at, from), (to_at, to), flags).into_int()
    }
    fn [symlink](to: *const c_char, path: *const c_char) -> c_int {
        names::refuse_at(AT_FDCWD, path, c"symlink");
        let arguments = [to as usize, AT_FDCWD as usize, path as usize, 0, 0, 0];
        raw::call(libc::SYS_symlinkat, arguments).into_int()
    }
    fn [symlinkat](to: *const c_char, at: c_int, path: *const c_char) -> c_int {
        names::refuse_at(at, path, c"symlinkat");
        let arguments = [to as usize, at as usize, path as usize, 0, 0, 0];
        raw::call(libc::SYS_symlinkat, arguments).into_int()
    }
    fn [mknod](path: *const c_char, mode: mode_t, device: dev_t) -> c_int {
        names::refuse_at(AT_FDCWD, path, c"mknod");
        let arguments =
            [AT_FDCWD as usize, path as usize, mode as usize, device as usize, 0, 0];
        raw::call(libc::SYS_mknodat, arguments).into_int()
    }
    fn [syscall](
        number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize
    ) -> c_long {
        indirect(number, [a, b, c, d, e, f]).into_libc() as c_long
    }
}

/// System calls made by number. Those that write go where the others go.
///
/// # Safety
/// As for the call.
unsafe fn indirect(number: c_long, arguments: [usize; 6]) -> Answer {
    let [a, b, c, d, ..] = arguments;
    let fd = a as c_int;
    // SAFETY: as promised by the caller.
    unsafe {
        match number {
            libc::SYS_write => writes::write(fd, &writes::part(b as *const c_void, c), None),
            libc::SYS_pwrite64 => {
                writes::write(fd, &writes::part(b as *const c_void, c), Some(d as off_t))
            }
            libc::SYS_fsync | libc::SYS_fdatasync => syncs::sync(number, fd),
            libc::SYS_copy_file_range => copying(c as c_int, number, arguments),
            // Rings are not looked into; who asks for one can do without.
            libc::SYS_io_uring_setup => Answer::error(libc::ENOSYS),
            libc::SYS_writev
            | libc::SYS_pwritev
            | libc::SYS_pwritev2
            | libc::SYS_ftruncate
            | libc::SYS_fallocate => {
                writes::refuse_on(fd, c"syscall");
                raw::call(number, arguments)
            }
            libc::SYS_openat
            | libc::SYS_openat2
            | libc::SYS_renameat
            | libc::SYS_renameat2
            | libc::SYS_unlinkat
            | libc::SYS_mkdirat
            | libc::SYS_linkat => {
                names::refuse_at(fd, b as *const c_char, c"syscall");
                raw::call(number, arguments)
            }
            _ => raw::call(number, arguments),
        }
    }
}

/// # Safety
/// As for the call.
unsafe fn copying(to: c_int, number: c_long, arguments: [usize; 6]) -> Answer {
    // SAFETY: as promised by the caller.
    writes::copies(to).unwrap_or_else(|| unsafe { raw::call(number, arguments) })
}

/// # Safety
/// As for `linkat`.
unsafe fn linking(
    from: (c_int, *const c_char),
    to: (c_int, *const c_char),
    flags: c_int,
) -> Answer {
    let arguments = [
        from.0 as usize,
        from.1 as usize,
        to.0 as usize,
        to.1 as usize,
        flags as usize,
        0,
    ];
    // SAFETY: as promised by the caller.
    unsafe {
        names::refuse_at(to.0, to.1, c"link");
        raw::call(libc::SYS_linkat, arguments)
    }
}

/// # Safety
/// As for `writev`.
unsafe fn slice<'a>(parts: *const iovec, count: c_int) -> &'a [iovec] {
    match usize::try_from(count) {
        // SAFETY: as promised by the caller.
        Ok(count) if count > 0 && !parts.is_null() => unsafe {
            std::slice::from_raw_parts(parts, count)
        },
        _ => &[],
    }
}
