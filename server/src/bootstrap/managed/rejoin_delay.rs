//! The minute between a member's removal and its return.
//!
//! A scale-down stops the member within that time, even if it restarts meanwhile. The wall clock
//! can jump, so the minute is measured by the kernel's uptime. After a reboot, on another host, or
//! without `/proc`, the member waits the whole minute.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use quoin_base::{atomic_file, volume::if_present};

const DELAY: Duration = Duration::from_secs(60);
/// Holds the boot id and the uptime of the removal, until the member has waited.
const FILE_NAME: &str = "removed";
const FILE_BYTES_MAX: u64 = 256;

pub(super) fn begin(member: &Path) -> io::Result<()> {
    atomic_file::write(
        &member.join(FILE_NAME),
        now().unwrap_or_default().as_bytes(),
    )
}

/// The time that the member whose data is in `removed` has yet to wait.
pub(crate) fn left(removed: &Path) -> io::Result<Duration> {
    let Some(file) = if_present(File::open(removed.join(FILE_NAME)))? else {
        return Ok(Duration::ZERO);
    };
    let then = io::read_to_string(file.take(FILE_BYTES_MAX)).unwrap_or_default();
    let passed = now().and_then(|now| between(&then, &now));
    Ok(DELAY.saturating_sub(passed.unwrap_or_default()))
}

pub(crate) fn end(removed: &Path) -> io::Result<()> {
    atomic_file::remove(&removed.join(FILE_NAME))
}

fn now() -> Option<String> {
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    Some(format!("{} {}", boot_id.trim(), uptime.split_once('.')?.0))
}

fn between(then: &str, now: &str) -> Option<Duration> {
    let ((old_boot, then), (boot, now)) = (then.split_once(' ')?, now.split_once(' ')?);
    let seconds = now.parse::<u64>().ok()?.checked_sub(then.parse().ok()?)?;
    (old_boot == boot).then_some(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_uptime_of_the_same_boot_shortens_the_wait() {
        assert_eq!(between("a 100", "a 145"), Some(Duration::from_secs(45)));
        for then in ["b 100", "a 200", "a x", ""] {
            assert_eq!(between(then, "a 145"), None, "{then}");
        }
    }
}
