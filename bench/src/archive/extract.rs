//! The speed and memory of `quoinctl archive extract`, at two sizes of one archive.
//!
//! The only base is that of the empty store, so every put is applied from a segment.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{path::Path, slice, thread};

use quoin_tests::cluster::Options as ClusterOptions;

use super::testbed::{Testbed, total, wait_archived, wait_at_rest};
use crate::report::figures::{Target, row};
use crate::{
    Error, Result, binaries,
    compare::{costs, deployment::complete, plan::KEYS_WRITTEN_COUNT},
    error::ensure,
    load,
    usage::Usage,
    workload::{
        Workload,
        keys::{Keys, Prefix},
        put::Puts,
    },
};

const CHANGES_COUNTS: [u64; 2] = [400_000, 1_600_000];

/// The kernel forgets a process's peak of memory when it exits, so the peak is polled.
const POLL_PAUSE: Duration = Duration::from_millis(5);

const MEBIBYTE: f64 = (1 << 20) as f64;

pub(super) async fn measure(testbed: &Testbed<'_>) -> Result<Vec<String>> {
    let quoinctl = testbed
        .flags
        .quoinctl
        .clone()
        .map_or_else(binaries::quoinctl, Ok)?;
    let archive = testbed.archive()?;
    let options = ClusterOptions::new(1).flags(["--archive-interval=2s"]);
    let cluster = testbed.start(options, Some(&archive)).await?;
    let keys = Keys::new(Prefix::Written, testbed.scaled(KEYS_WRITTEN_COUNT));
    let (mut rows, mut peaks, mut written) = (Vec::new(), Vec::new(), 0);
    for changes in CHANGES_COUNTS.map(|count| testbed.scaled(count)) {
        let puts = Puts::new(keys, costs::VALUE_BYTES, false).limited(changes - written);
        let outcome = load::run(&costs::options(&cluster, rows.len()), &Workload::Put(puts))?;
        complete(&outcome, changes - written)?;
        written = changes;
        wait_archived(&cluster).await?;
        wait_at_rest(slice::from_ref(&cluster)).await?;
        ensure(total(&cluster, "bases").await? == 1.0, || {
            "a second base would spare `extract` most changes; lower --scale".to_owned()
        })?;

        let (seconds, peak) = extract(&quoinctl, &archive.url, changes + 1)?;
        let size = total(&cluster, "uploaded_bytes").await? / MEBIBYTE;
        rows.push(row(
            &format!("`extract` of {changes} changes, per second"),
            &format!("{size:.0} MiB of objects in {seconds:.1} s"),
            changes as f64 / seconds,
            Target::AtLeast(100_000.0),
        ));
        peaks.push(peak);
    }
    rows.push(row(
        "its peak memory with four times the changes, ratio",
        &format!("{:.0} MiB against {:.0} MiB", peaks[1], peaks[0]),
        peaks[1] / peaks[0],
        Target::AtMost(1.25),
    ));
    Ok(rows)
}

/// Returns the seconds and the peak of resident mebibytes. The file must have `revision`.
fn extract(quoinctl: &Path, url: &str, revision: u64) -> Result<(f64, f64)> {
    let failed = || Error::io(quoinctl.display().to_string());
    let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
    let file = folder.path().join("extracted.db");
    let mut command = Command::new(quoinctl);
    command
        .args(["archive", "extract", "--to=latest", url])
        .arg(&file);
    let (started, mut peak_bytes) = (Instant::now(), 0);
    let mut child = command.stdout(Stdio::null()).spawn().map_err(failed())?;
    let status = loop {
        if let Ok(usage) = Usage::of(child.id()) {
            peak_bytes = peak_bytes.max(usage.resident_bytes_peak);
        }
        match child.try_wait().map_err(failed())? {
            Some(status) => break status,
            None => thread::sleep(POLL_PAUSE),
        }
    };
    let seconds = started.elapsed().as_secs_f64();
    ensure(status.success(), || {
        format!("`archive extract` ended with {status}")
    })?;

    let mut command = Command::new(quoinctl);
    command
        .args(["snapshot", "status", "--write-out=json"])
        .arg(&file);
    let output = command.output().map_err(failed())?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure(text.contains(&format!("\"revision\":{revision},")), || {
        format!("the extracted file is not at revision {revision}: {output:?}")
    })?;
    Ok((seconds, peak_bytes as f64 / MEBIBYTE))
}
