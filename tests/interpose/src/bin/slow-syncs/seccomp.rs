//! A seccomp filter that suspends syncs, and the child process that resumes them.
//!
//! The supervisor is a process of its own, so its CPU time is not charged to the program.
//! Concurrent syncs wait side by side. Source: seccomp_unotify(2).
#![expect(
    unsafe_code,
    reason = "the safe binding, libseccomp, would make every build need that system library"
)]

use std::{
    collections::VecDeque,
    io, mem,
    os::unix::process::parent_id,
    process, ptr,
    time::{Duration, Instant},
};

use libc::{c_int, c_long, c_ulong};

/// Delays the syncs of this process and of the program that it executes. The process must have
/// a single thread.
pub(crate) fn delay_syncs(delay: Duration) -> io::Result<()> {
    let (listener, parent) = (install_filter()?, process::id());
    // SAFETY: the process has no other thread that could hold a lock.
    if checked(unsafe { libc::fork() })? != 0 {
        return Ok(());
    }
    prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as c_ulong)?;
    // By default a timer may fire 50 microseconds late.
    prctl(libc::PR_SET_TIMERSLACK, 1)?;
    // A parent that ended before the death signal was set sends none.
    if parent_id() != parent {
        process::exit(0);
    }
    supervise(listener, delay)
}

/// Returns the descriptor that receives the notifications. It is closed on exec.
fn install_filter() -> io::Result<c_int> {
    let instruction = |code: u32, k, jt| libc::sock_filter {
        code: code as u16,
        jt,
        jf: 0,
        k,
    };
    let skip_if = |call, count| instruction(libc::BPF_JMP | libc::BPF_JEQ, call as u32, count);
    let mut filter = [
        // The system call's number is at offset 0.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        skip_if(libc::SYS_fsync, 2),
        skip_if(libc::SYS_fdatasync, 1),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // Without WAIT_KILLABLE_RECV, a signal such as Go's preemption restarts the sync and its
    // delay. Without SPEC_ALLOW, some kernels add speculation barriers, which cost CPU.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER
        | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
        | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    prctl(libc::PR_SET_NO_NEW_PRIVS, 1)?;
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: `program` and `filter` outlive the call, which copies them.
    checked(unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) } as c_int)
}

/// Resumes each sync `delay` after its notification.
fn supervise(listener: c_int, delay: Duration) -> ! {
    // At most one entry for each thread of the program, in the order of their deadlines.
    let mut suspended: VecDeque<(Instant, u64)> = VecDeque::new();
    loop {
        let next = suspended.front();
        let timeout = next.map(|(due, _)| due.saturating_duration_since(Instant::now()));
        if let Some(id) = receive(listener, timeout.unwrap_or(Duration::from_secs(60))) {
            suspended.push_back((Instant::now() + delay, id));
        }
        while let Some((_, id)) = suspended.pop_front_if(|(due, _)| *due <= Instant::now()) {
            let mut response = libc::seccomp_notif_resp {
                id,
                val: 0,
                error: 0,
                flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
            };
            // SAFETY: this request takes that structure. It fails if the thread was killed.
            unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
        }
    }
}

/// The id of the next notification; `None` after `timeout`, or if the sync was interrupted.
fn receive(listener: c_int, timeout: Duration) -> Option<u64> {
    let timeout = libc::timespec {
        tv_sec: timeout.as_secs() as _,
        tv_nsec: timeout.subsec_nanos() as c_long,
    };
    let mut poll = libc::pollfd {
        fd: listener,
        events: libc::POLLIN,
        revents: 0,
    };
    // SAFETY: all pointers are to locals of the types that the calls take. A notification has
    // only integers, and the kernel requires it to be zeroed.
    unsafe {
        let mut notification: libc::seccomp_notif = mem::zeroed();
        let request = libc::SECCOMP_IOCTL_NOTIF_RECV;
        let is_received = libc::ppoll(&raw mut poll, 1, &raw const timeout, ptr::null()) > 0
            && libc::ioctl(listener, request, &raw mut notification) == 0;
        is_received.then_some(notification.id)
    }
}

fn prctl(option: c_int, value: c_ulong) -> io::Result<c_int> {
    let unused: c_ulong = 0;
    // SAFETY: the options used in this file take no pointers.
    checked(unsafe { libc::prctl(option, value, unused, unused, unused) })
}

fn checked(result: c_int) -> io::Result<c_int> {
    match result {
        0.. => Ok(result),
        _ => Err(io::Error::last_os_error()),
    }
}
