//! The time of `snapshot save`, against etcd's and against a plain copy of the file.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};

use quoin_tests::process::Process;
use tempfile::TempDir;

use super::testbed::{MEBIBYTE, Testbed, timed};
use crate::{
    Error, Result, binaries,
    report::table::{Figure, Target},
    usage,
};

/// Runs programs on files that are removed with it.
struct Scratch {
    folder: TempDir,
    limit_seconds: u64,
}

/// Saves with `quoinctl`, and copies the file.
pub(super) async fn with_quoinctl(testbed: &mut Testbed<'_>) -> Result<()> {
    let quoinctl = testbed.flags.quoinctl.clone();
    let quoinctl = quoinctl.map_or_else(binaries::quoinctl, Ok)?;
    let scratch = Scratch::new(testbed)?;
    let Figure::Measured(saved) = save(testbed, "quoinctl", &quoinctl, &scratch).await? else {
        return Ok(());
    };
    let input = format!("if={}", scratch.file().display());
    let output = format!("of={}.copy", scratch.file().display());
    let dd = Path::new("dd");
    // quoinctl keeps its file out of the page cache, which would slow the copy down.
    scratch.run(dd, &[&input, "of=/dev/null", "bs=1M"]).await?;
    let copied = scratch
        .run(dd, &[&input, &output, "bs=1M", "conv=fsync"])
        .await?;
    testbed.record("a plain copy of that file, s", Target::None, copied);
    if let Figure::Measured(copied) = copied {
        let ratio = Figure::Measured(saved / copied);
        testbed.record("the save over the copy", Target::AtMost(2.0), ratio);
    }
    Ok(())
}

pub(super) async fn with_etcdctl(testbed: &mut Testbed<'_>, etcdctl: &Path) -> Result<()> {
    let scratch = Scratch::new(testbed)?;
    save(testbed, "etcdctl", etcdctl, &scratch).await.map(drop)
}

async fn save(
    testbed: &mut Testbed<'_>,
    name: &str,
    program: &Path,
    scratch: &Scratch,
) -> Result<Figure> {
    let (url, file) = (testbed.cluster.url(0), scratch.file().display().to_string());
    let arguments = ["--endpoints", &url, "snapshot", "save", &file];
    let took = scratch.run(program, &arguments).await?;
    testbed.record(&format!("`{name} snapshot save`, s"), Target::None, took);
    if let Figure::Measured(_) = took {
        let bytes = scratch.file().metadata().map_err(Error::io(file))?.len();
        testbed.inform("the saved file, MiB", bytes as f64 / MEBIBYTE);
    }
    Ok(took)
}

impl Scratch {
    fn new(testbed: &Testbed<'_>) -> Result<Self> {
        Ok(Self {
            folder: tempfile::tempdir().map_err(Error::io("temporary folder"))?,
            limit_seconds: testbed.flags.limit,
        })
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("snapshot.db")
    }

    /// Times a program, which is killed at the limit.
    async fn run(&self, program: &Path, arguments: &[&str]) -> Result<Figure> {
        usage::flush(self.folder.path())?;
        let name = program.display().to_string();
        let arguments: Vec<_> = arguments.iter().map(OsString::from).collect();
        let log = self.folder.path().join("log");
        let run = async {
            let mut process = Process::spawn(&name, program, &arguments, &[], &log)?;
            match process.wait_ended(Duration::MAX).await?.success() {
                true => Ok(()),
                false => Err(process.ended_error().into()),
            }
        };
        timed(&name, self.limit_seconds, run).await
    }
}
