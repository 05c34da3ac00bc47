//! A log file that is renamed and replaced when it is full.
//!
//! Backups have the names that etcd gives them: `member.log` becomes
//! `member-2006-01-02T15-04-05.000.log`, then `.log.gz`. A thread of its own deletes and
//! compresses them, at start and after each rotation, so that no writer of a line waits for that.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, SystemTime};

use flate2::{Compression, write::GzEncoder};

use super::timestamp::utc;
use crate::config::LogRotation;

/// The form of the time in a backup's name; `0` stands for any digit.
const STAMP_FORM: &str = "0000-00-00T00-00-00.000";

/// The current file.
#[derive(Debug)]
pub(super) struct RotatingFile {
    backups: Backups,
    file: File,
    /// Bytes in `file`, or since a rotation failed.
    length: u64,
    /// Wakes the cleanup thread. When it is full, a pass is due anyway.
    cleanup: SyncSender<()>,
}

impl RotatingFile {
    /// Appends to the file, and creates it and its directory if needed.
    pub(super) fn open(path: &Path, rules: LogRotation) -> io::Result<Self> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let file = append_to(path, 0o600)?;
        // Rotation renames the target of a symbolic link, not the link.
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let backups = Backups { path, rules };
        let (cleanup, requests) = mpsc::sync_channel(1);
        let cleaned = backups.clone();
        let thread = std::thread::Builder::new().name("quoin-log-files".into());
        thread.spawn(move || {
            for () in std::iter::once(()).chain(requests) {
                if let Err(error) = cleaned.clean_up(SystemTime::now()) {
                    tracing::warn!(%error, "failed to delete or compress old log files");
                }
            }
        })?;
        Ok(Self {
            backups,
            length: file.metadata()?.len(),
            file,
            cleanup,
        })
    }

    /// Writes a whole line to one file.
    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let added = line.len() as u64;
        if self.length > 0 && self.length + added > self.backups.rules.file_bytes_max {
            // After a failure the old file takes another round of lines.
            self.length = 0;
            if let Err(error) = self.rotate() {
                let path = self.backups.path.display();
                tracing::warn!(%path, %error, "failed to rotate the log file");
            }
        }
        self.length += added;
        self.file.write_all(line)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        if !metadata.is_file() {
            return Ok(());
        }
        let path = &self.backups.path;
        match fs::rename(path, self.backups.unused_name(SystemTime::now())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.file = append_to(path, metadata.permissions().mode())?;
        let _ = self.cleanup.try_send(());
        Ok(())
    }
}

fn append_to(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(mode).open(path)
}

/// The backups of the log file at `path`.
#[derive(Clone, Debug)]
struct Backups {
    path: PathBuf,
    rules: LogRotation,
}

impl Backups {
    /// What stands before and after the time in a name.
    fn affixes(&self) -> (String, String) {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
        (format!("{stem}-"), extension.to_owned())
    }

    /// `time`, shifted so that its UTC form is the time that names show.
    fn shifted(&self, time: SystemTime) -> SystemTime {
        if !self.rules.local_time {
            return time;
        }
        let seconds = i64::from(chrono::Local::now().offset().local_minus_utc());
        let offset = Duration::from_secs(seconds.unsigned_abs());
        if seconds < 0 {
            time - offset
        } else {
            time + offset
        }
    }

    fn unused_name(&self, now: SystemTime) -> PathBuf {
        let (prefix, extension) = self.affixes();
        let mut time = self.shifted(now);
        loop {
            let name = format!("{prefix}{}{extension}", stamp(time));
            let path = self.path.with_file_name(name);
            if !path.exists() && !path.with_added_extension("gz").exists() {
                return path;
            }
            time += Duration::from_millis(1);
        }
    }

    /// The files by the time in their names. An interrupted compression leaves two for one time.
    fn list(&self) -> io::Result<BTreeMap<String, Vec<(PathBuf, bool)>>> {
        let (prefix, extension) = self.affixes();
        let mut backups = BTreeMap::<_, Vec<_>>::new();
        for entry in fs::read_dir(self.path.parent().unwrap_or(&self.path))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some(rest) = name.strip_prefix(&prefix)
                && let Some((time, rest)) = rest.split_at_checked(STAMP_FORM.len())
                && time.replace(|c: char| c.is_ascii_digit(), "0") == STAMP_FORM
                && let Some(suffix @ ("" | ".gz")) = rest.strip_prefix(&extension)
            {
                let is_compressed = !suffix.is_empty();
                let files = backups.entry(time.to_owned()).or_default();
                files.push((entry.path(), is_compressed));
            }
        }
        Ok(backups)
    }

    /// Handles every backup, and returns the first error.
    fn clean_up(&self, now: SystemTime) -> io::Result<()> {
        let rules = self.rules;
        let oldest = rules
            .age_max
            .and_then(|age| self.shifted(now).checked_sub(age));
        let oldest = oldest.map(stamp).unwrap_or_default();
        let mut result = Ok(());
        for (newer_count, (time, files)) in (0..).zip(self.list()?.into_iter().rev()) {
            let is_surplus = rules.backups_max.is_some_and(|max| newer_count >= max);
            for (path, is_compressed) in files {
                if is_surplus || time < oldest {
                    result = result.and(fs::remove_file(path));
                } else if rules.compress && !is_compressed {
                    result = result.and(compress(&path));
                }
            }
        }
        result
    }
}

fn stamp(time: SystemTime) -> String {
    let mut text = utc(time).replace(':', "-");
    text.truncate(STAMP_FORM.len());
    text
}

/// Replaces the file by its `.gz`; deletes it only when that is complete on disk.
fn compress(path: &Path) -> io::Result<()> {
    let mut source = File::open(path)?;
    let mode = source.metadata()?.permissions().mode();
    let target = append_to(&path.with_added_extension("gz"), mode)?;
    target.set_len(0)?;
    let mut encoder = GzEncoder::new(target, Compression::default());
    io::copy(&mut source, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::time::UNIX_EPOCH;

    use super::*;

    const RULES: LogRotation = LogRotation {
        file_bytes_max: 20,
        age_max: None,
        backups_max: None,
        local_time: false,
        compress: false,
    };

    fn names(directory: &Path) -> Vec<String> {
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string();
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> = entries.map(|entry| name(entry).unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn full_files_are_renamed_and_no_line_is_lost_or_split() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("new");
        let mut lines: Vec<_> = (0..9).map(|number| format!("line {number}\n")).collect();
        lines.push(format!("{}\n", "longer than a file".repeat(2)));
        // The second opening counts what the first one wrote.
        for part in lines.chunks(5) {
            let mut file = RotatingFile::open(&directory.join("m.log"), RULES).unwrap();
            for line in part {
                file.write(line.as_bytes()).unwrap();
            }
        }
        let read = |name: &String| fs::read_to_string(directory.join(name)).unwrap();
        let files: Vec<_> = names(&directory).iter().map(read).collect();
        let mut expected: Vec<_> = lines[..9].chunks(2).map(<[_]>::concat).collect();
        expected.push(lines[9].clone());
        assert_eq!(files, expected);
    }

    #[test]
    fn old_and_surplus_backups_go_and_the_rest_is_compressed() {
        let day = Duration::from_secs(86_400);
        for (age_max, backups_max) in [(Some(day * 2), None), (None, Some(2))] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name: &str| directory.path().join(name);
            let rules = LogRotation {
                age_max,
                backups_max,
                compress: true,
                ..RULES
            };
            let backups = Backups {
                path: path("m.log"),
                rules,
            };
            for days in 1..=4 {
                fs::write(backups.unused_name(UNIX_EPOCH + day * days), "text").unwrap();
            }
            let interrupted = "m-1970-01-05T00-00-00.000.log.gz";
            let foreign = ["m-2-1970-01-01T00-00-00.000.log", "m-notes.log", "m.log"];
            for name in foreign.iter().chain([&interrupted]) {
                fs::write(path(name), "other").unwrap();
            }
            backups.clean_up(UNIX_EPOCH + day * 5).unwrap();
            let kept = ["m-1970-01-04T00-00-00.000.log.gz", interrupted];
            assert_eq!(names(directory.path()), [&kept[..], &foreign].concat());
            let mut text = String::new();
            let mut decoder = flate2::read::GzDecoder::new(File::open(path(interrupted)).unwrap());
            decoder.read_to_string(&mut text).unwrap();
            assert_eq!(text, "text");
        }
    }
}
