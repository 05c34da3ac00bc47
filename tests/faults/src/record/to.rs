//! `--record FILE`: a run that is noted when it is over.

use std::{
    fs::{self, File, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use chrono::Utc;
use clap::Args;

use super::{Figures, Run, Verb};
use crate::{Error, Result};

/// The flag of every verb that runs for long; flatten it into the verb's arguments.
#[derive(Clone, Debug, Default, Args)]
pub struct RecordTo {
    /// Appends what the run came to to this file, as a line of JSON (see `faults record`).
    #[arg(long, value_name = "FILE")]
    pub record: Option<PathBuf>,
}

/// A run that goes on.
#[derive(Debug)]
pub struct Entry {
    /// `None` if nothing is to be recorded.
    file: Option<(PathBuf, File)>,
    run: Run,
    started: Instant,
}

impl RecordTo {
    /// Begins a run of `verb` on `target`: notes commit, day and command, and opens the
    /// file, so that hours do not end in a path that cannot be written.
    ///
    /// # Errors
    /// The file cannot be opened, or there is no git to ask for the commit.
    pub fn begin(&self, verb: Verb, target: &str) -> Result<Entry> {
        let file = self.record.as_deref().map(open).transpose()?;
        let (commit, product) = match file {
            Some(_) => (commit()?, product()?),
            None => Default::default(),
        };
        let run = Run {
            verb,
            target: target.to_owned(),
            commit,
            product,
            date: Utc::now().to_rfc3339().chars().take(DATE_CHARS).collect(),
            command: command(std::env::args().skip(1)),
            build: profile(),
            figures: Figures::default(),
            remark: String::new(),
        };
        Ok(Entry {
            file,
            run,
            started: Instant::now(),
        })
    }
}

impl Entry {
    /// The run is over and came to `figures`; real time is filled in. Does nothing without
    /// `--record`.
    ///
    /// # Errors
    /// The line cannot be written.
    pub fn append(mut self, figures: Figures) -> Result<()> {
        let Some((path, file)) = &mut self.file else {
            return Ok(());
        };
        self.run.figures = figures;
        self.run.figures.real_seconds = self.started.elapsed().as_secs();
        let line = serde_json::to_string(&self.run);
        let line = line.map_err(|error| Error::malformed(&*path, error.to_string()))?;
        // One write: runs that end together do not mix their lines.
        let written = file.write_all(format!("{line}\n").as_bytes());
        written.map_err(Error::io(path.display().to_string()))
    }
}

/// See [`Run::build`]. Cargo names the folder of a binary after its profile.
fn profile() -> String {
    let binary = std::env::current_exe().unwrap_or_default();
    let is_in = |profile: &&str| binary.parent().is_some_and(|it| it.ends_with(profile));
    let usual = if cfg!(debug_assertions) {
        "debug"
    } else {
        "release"
    };
    ["faults", "fuzz"]
        .into_iter()
        .find(is_in)
        .unwrap_or(usual)
        .to_owned()
}

fn open(path: &Path) -> Result<(PathBuf, File)> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(Error::io(folder.display().to_string()))?;
    }
    let file = OpenOptions::new().create(true).append(true).open(path);
    let file = file.map_err(Error::io(path.display().to_string()))?;
    Ok((path.to_owned(), file))
}

/// The command without what says where things are put.
pub(super) fn command(arguments: impl Iterator<Item = String>) -> String {
    let mut kept = vec!["faults".to_owned()];
    let mut is_path = false;
    for argument in arguments {
        let is_flag =
            |name: &&&str| argument == ***name || argument.starts_with(&format!("{name}="));
        if is_path {
            is_path = false;
        } else if let Some(name) = PATHS.iter().find(is_flag) {
            is_path = argument == **name;
        } else {
            kept.push(argument);
        }
    }
    kept.join(" ")
}

/// Flags whose values are paths on one machine.
const PATHS: [&str; 6] = [
    "--record",
    "--output",
    "--binary",
    "--other-binary",
    "--etcd",
    "--folder",
];

/// What git answers, asked in the clone that this was built from.
fn git(arguments: &[&str]) -> Result<String> {
    let mut command = Command::new("git");
    command
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let output = command.output().map_err(Error::io("git"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let problem = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let next = "--record names the commit: run it inside a clone";
    Err(Error::malformed("git", format!("{problem}; {next}")))
}

fn has_changes(paths: &[&str]) -> Result<bool> {
    let status = ["status", "--porcelain", "--untracked-files=no", "--"];
    Ok(!git(&[&status, paths].concat())?.is_empty())
}

fn commit() -> Result<String> {
    let commit = git(&["rev-parse", "--short=7", "HEAD"])?;
    // The record itself grows while runs go on.
    let mark = if has_changes(&["*.rs", "*.toml"])? {
        "+"
    } else {
        ""
    };
    Ok(format!("{commit}{mark}"))
}

/// See [`Run::product`].
fn product() -> Result<String> {
    if has_changes(&PRODUCT)? {
        return Ok(String::new());
    }
    let objects = PRODUCT.map(|path| format!("HEAD:{path}"));
    let mut arguments = vec!["rev-parse"];
    arguments.extend(objects.iter().map(String::as_str));
    Ok(format!(
        "{:08x}",
        crc32fast::hash(git(&arguments)?.as_bytes())
    ))
}

/// What a member is built from.
const PRODUCT: [&str; 6] = ["Cargo.toml", "Cargo.lock", "proto", "wal", "raft", "server"];

/// Characters of a time up to its minute.
pub(super) const DATE_CHARS: usize = 16;
