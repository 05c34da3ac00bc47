//! A file system on a loop device of its own, whose write rate a cgroup can limit.
//!
//! The limit applies to that device only, so a member with its data directory here and its log
//! elsewhere has a slow backend and a fast log. A log on tmpfs would do the same, but would
//! count against a memory limit.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
    rc::Rc,
};

use tempfile::TempDir;

use crate::{Error, Result, error::ensure, overload::cgroup::Cgroup, usage};

/// A mounted file system; unmounted and deleted on drop.
#[derive(Debug)]
pub(super) struct SlowDisk {
    /// Holds the sparse image and the mount point.
    folder: TempDir,
    /// `major:minor` of the loop device.
    device: String,
    /// The group whose writes are limited.
    pub(super) group: Rc<Cgroup>,
}

impl SlowDisk {
    /// Mounts a new file system of `bytes`, not yet limited.
    pub(super) fn mount(bytes: u64, group: Rc<Cgroup>) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("quoin-disk-").tempdir();
        let mut disk = Self {
            folder: folder.map_err(Error::io("temporary folder"))?,
            device: String::new(),
            group,
        };
        let (image, root) = (disk.folder.path().join("image"), disk.root());
        let sized = File::create(&image).and_then(|file| file.set_len(bytes));
        sized.map_err(Error::io("disk image"))?;
        fs::create_dir(&root).map_err(Error::io("mount point"))?;
        // Without a journal, no kernel thread writes on the member's behalf, past the limit.
        run(Command::new("mkfs.ext4")
            .args(["-q", "-O", "^has_journal"])
            .arg(&image))?;
        run(Command::new("mount")
            .args(["-o", "loop,noinit_itable"])
            .args([&image, &root]))?;
        let facts = rustix::fs::stat(&root).map_err(|error| Error::io("stat")(error.into()))?;
        let (major, minor) = (
            rustix::fs::major(facts.st_dev),
            rustix::fs::minor(facts.st_dev),
        );
        disk.device = format!("{major}:{minor}");
        // Fails early where the kernel cannot throttle.
        disk.throttle(None)?;
        Ok(disk)
    }

    /// The mount point.
    pub(super) fn root(&self) -> PathBuf {
        self.folder.path().join("mount")
    }

    /// Bytes that the device has taken so far.
    pub(super) fn written_bytes(&self) -> u64 {
        usage::device_written_bytes(&self.root()).unwrap_or(0)
    }

    /// Limits the group's writes to `rate` bytes per second, or lifts the limit.
    pub(super) fn throttle(&self, rate: Option<u64>) -> Result<()> {
        self.group.throttle(&self.device, rate)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // Fails only where mounting failed. Unmounting releases the loop device.
        let _unmounted = run(Command::new("umount").arg("--lazy").arg(self.root()));
    }
}

fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(Error::io(program.clone()))?;
    ensure(output.status.success(), || {
        let text = String::from_utf8_lossy(&output.stderr);
        format!("{program}: {}", text.lines().next().unwrap_or_default())
    })
}
