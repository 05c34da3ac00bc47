//! Control groups that limit a member's memory or its writes to a device; v1 and v2.
//!
//! Under v1 a group is created below this process's own, so that outer limits still apply. Under
//! v2 a group that holds processes cannot delegate controllers, so the parent is the nearest
//! ancestor that does. A group is removed on drop; the next run removes those of a killed run.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use crate::{Error, Result};

/// Where the hierarchies are mounted.
const ROOT: &str = "/sys/fs/cgroup";

/// Start of a group's name; the process id and a counter follow.
const PREFIX: &str = "quoin-bench-";

/// A group that this process created.
#[derive(Debug)]
pub(super) struct Cgroup {
    folder: PathBuf,
    is_v2: bool,
}

impl Cgroup {
    /// A group whose processes may use `bytes` of memory, page cache included, and no swap.
    pub(super) fn with_memory(bytes: u64) -> Result<Self> {
        let group = Self::create("memory", "memory")?;
        let (limit, swap, swap_bytes) = match group.is_v2 {
            true => ("memory.max", "memory.swap.max", 0),
            false => (
                "memory.limit_in_bytes",
                "memory.memsw.limit_in_bytes",
                bytes,
            ),
        };
        group.write(limit, &bytes.to_string())?;
        if group.folder.join(swap).exists() {
            group.write(swap, &swap_bytes.to_string())?;
        }
        Ok(group)
    }

    /// A group for [`Self::throttle`].
    pub(super) fn with_io() -> Result<Self> {
        Self::create("blkio", "io")
    }

    /// Limits writes to `device` (`major:minor`) to `rate` bytes per second, or lifts the limit.
    pub(super) fn throttle(&self, device: &str, rate: Option<u64>) -> Result<()> {
        if self.is_v2 {
            let rate = rate.map_or_else(|| "max".to_owned(), |rate| rate.to_string());
            return self.write("io.max", &format!("{device} wbps={rate}"));
        }
        let rule = format!("{device} {}", rate.unwrap_or(0));
        self.write("blkio.throttle.write_bps_device", &rule)
    }

    /// Moves a process with all its threads into the group.
    pub(super) fn add(&self, pid: u32) -> Result<()> {
        self.write("cgroup.procs", &pid.to_string())
    }

    /// Whether the group is of v2, where a process is in one group for all controllers.
    pub(super) const fn is_v2(&self) -> bool {
        self.is_v2
    }

    fn create(v1_controller: &str, v2_controller: &str) -> Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let found = parent(Path::new(ROOT), &own, v1_controller, v2_controller);
        let unusable = |why: String| {
            Error::Flags(format!(
                "cannot create a cgroup with the {v2_controller} controller: {why}; run as root \
                 on a machine where {ROOT} is writable"
            ))
        };
        let (parent, is_v2) = found.ok_or_else(|| unusable("no hierarchy has it".to_owned()))?;
        remove_stale(&parent);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = parent.join(format!("{PREFIX}{}-{number}", std::process::id()));
        let created = fs::create_dir(&folder);
        created.map_err(|error| unusable(format!("{}: {error}", folder.display())))?;
        Ok(Self { folder, is_v2 })
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.folder.join(file);
        fs::write(&path, text).map_err(Error::io(path.display().to_string()))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // A group that is still busy is removed by a later run.
        let _removed = fs::remove_dir(&self.folder);
    }
}

/// The folder for new groups, and whether it is of v2. `own` is `/proc/self/cgroup`.
fn parent(root: &Path, own: &str, v1: &str, v2: &str) -> Option<(PathBuf, bool)> {
    let path_in = |controller: &str| {
        own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let mut controllers = controllers.split(',');
            controllers.any(|name| name == controller).then_some(path)
        })
    };
    if let Some(path) = path_in(v1) {
        // A container may see its own group mounted as the root.
        let folders = [root.join(v1).join(path), root.join(v1)];
        return Some((folders.into_iter().find(|folder| folder.is_dir())?, false));
    }
    let delegates = |folder: &&Path| {
        let enabled = fs::read_to_string(folder.join("cgroup.subtree_control"));
        enabled.is_ok_and(|enabled| enabled.split_whitespace().any(|name| name == v2))
    };
    let own = root.join(path_in("")?);
    Some((own.ancestors().find(delegates)?.to_owned(), true))
}

/// Removes the empty groups of benchmark processes that no longer run.
fn remove_stale(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let owner = name
            .to_str()
            .and_then(|name| name.strip_prefix(PREFIX)?.split_once('-'));
        if owner.is_some_and(|(pid, _)| !Path::new("/proc").join(pid).exists()) {
            let _removed = fs::remove_dir(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_is_the_own_group_in_v1_and_a_delegating_ancestor_in_v2() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir_all(root.join("memory/job")).unwrap();
        let v1 = parent(root, "4:memory:/job\n0::/\n", "memory", "memory");
        assert_eq!(v1, Some((root.join("memory/job"), false)));
        fs::create_dir_all(root.join("slice/job")).unwrap();
        fs::write(root.join("slice/cgroup.subtree_control"), "cpu memory\n").unwrap();
        let v2 = parent(root, "0::/slice/job\n", "memory", "memory");
        assert_eq!(v2, Some((root.join("slice"), true)));
        assert_eq!(parent(root, "0::/slice/job\n", "blkio", "io"), None);
    }
}
