//! `--memory-mlock`: keeps the pages of the process out of swap.

/// Locks every page of the process from its first use on.
///
/// # Errors
/// The reason why nothing is locked.
#[cfg(target_os = "linux")]
pub fn lock_memory() -> Result<(), String> {
    use rustix::mm::{MlockAllFlags, mlockall};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    // Under a finite limit, the allocation that crosses it would fail and abort the member.
    // With a soft limit of zero the kernel locks only for a process that is exempt from limits.
    let maximum = getrlimit(Resource::Memlock).maximum;
    let current = maximum.map(|_| 0);
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    setrlimit(Resource::Memlock, Rlimit { current, maximum })
        .and_then(|()| mlockall(flags))
        .map_err(|error| format!("{error}; it needs CAP_IPC_LOCK or LimitMEMLOCK=infinity"))
}

/// Locks nothing on this system.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub fn lock_memory() -> Result<(), String> {
    Err("needs Linux".to_owned())
}
