//! Finds or builds the binaries under test.
//!
//! Cargo builds a package's binaries only for that package's own tests, so
//! the suites here run `cargo build` themselves, once per process and under a
//! file lock. Cargo itself decides whether anything is stale. The binaries of
//! another build are used with `QUOIN_BIN_DIR`; another server, given the
//! same flags, with `QUOIN_SERVER`.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        OnceLock,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use rustix::fs::{FlockOperation, flock};

use crate::{Error, Result};

/// What is under test. The last package gives the others the features of the running tests.
const PACKAGES: [&str; 4] = [
    "quoin-server",
    "quoinctl",
    "quoin-interpose",
    "quoin-features",
];

/// How often a build says that it still goes on.
const PROGRESS_EVERY: Duration = Duration::from_secs(30);

/// After how long it says so first: when nothing is stale, it says nothing.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);

/// The server binary, built first if necessary.
///
/// # Errors
/// It does not build or cannot be found.
pub fn quoin() -> Result<PathBuf> {
    match env::var_os("QUOIN_SERVER") {
        Some(path) => Ok(PathBuf::from(path)),
        None => Ok(folder()?.join("quoin")),
    }
}

/// The command-line client, built first if necessary.
///
/// # Errors
/// It does not build or cannot be found.
pub fn quoinctl() -> Result<PathBuf> {
    Ok(folder()?.join("quoinctl"))
}

/// The library of `tests/interpose`, built first if necessary.
///
/// # Errors
/// It does not build or cannot be found.
pub fn interpose() -> Result<PathBuf> {
    let library = folder()?.join("libquoin_interpose.so");
    if library.exists() {
        return Ok(library);
    }
    Err(Error::Build(format!(
        "{} is not there: build it with cargo build -p quoin-interpose, on Linux",
        library.display()
    )))
}

/// The program of `tests/interpose` that delays another one's syncs, built first if necessary.
///
/// # Errors
/// It does not build or cannot be found.
pub fn slow_syncs() -> Result<PathBuf> {
    std::path::absolute(folder()?.join("slow-syncs")).map_err(Error::io("slow-syncs"))
}

/// Whether a server was built with failpoints: only then their names are in its binary.
/// A bare name is looked up in `PATH`, as it is when the server is started.
#[must_use]
pub fn has_failpoints(server: &Path) -> bool {
    let name = b"apply-before-commit";
    let folders = env::var_os("PATH").unwrap_or_default();
    let binary = read_program(server, &folders).unwrap_or_default();
    memchr::memmem::find(&binary, name).is_some()
}

/// The bytes of a program; `folders` is a list like `PATH`.
fn read_program(program: &Path, folders: &OsStr) -> Option<Vec<u8>> {
    if program.parent() != Some(Path::new("")) {
        return fs::read(program).ok();
    }
    env::split_paths(folders).find_map(|folder| fs::read(folder.join(program)).ok())
}

fn folder() -> Result<PathBuf> {
    static FOLDER: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| locate().map_err(|error| error.to_string()));
    folder.clone().map_err(Error::Build)
}

fn locate() -> Result<PathBuf> {
    if let Some(folder) = env::var_os("QUOIN_BIN_DIR") {
        return Ok(PathBuf::from(folder));
    }
    let executable = env::current_exe().map_err(Error::io("own executable"))?;
    let folder = profile_folder(&executable).ok_or_else(|| {
        Error::Build(format!(
            "{} is not in a target directory of cargo; set QUOIN_BIN_DIR to the folder of quoin",
            executable.display()
        ))
    })?;
    with_progress(|| build(folder))?;
    Ok(folder.to_owned())
}

/// The output folder of the profile that built `executable`. Cargo keeps a lock file there, and
/// promises nothing about how deep below it a test lies.
fn profile_folder(executable: &Path) -> Option<&Path> {
    let is_profile = |folder: &&Path| folder.join(".cargo-lock").exists();
    executable.ancestors().find(is_profile)
}

/// Does `build` and says on stderr that it goes on: the first one takes minutes.
#[expect(clippy::print_stderr, reason = "somebody is waiting")]
fn with_progress(build: impl FnOnce() -> Result<()>) -> Result<()> {
    let (building, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            let (mut waited, mut pause) = (Duration::ZERO, PROGRESS_AFTER);
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                (waited, pause) = (waited + pause, PROGRESS_EVERY);
                eprintln!("building quoin and quoinctl, {waited:?} so far");
            }
        });
        let _building = building;
        build()
    })
}

/// Builds what is under test, in the profile whose output folder is `folder`.
fn build(folder: &Path) -> Result<()> {
    let lock = fs::File::create(folder.join(".quoin-tests.lock"));
    let lock = lock.map_err(Error::io("build lock"))?;
    flock(&lock, FlockOperation::LockExclusive)
        .map_err(|error| Error::io("build lock")(error.into()))?;
    let build = ["build", "--quiet"];
    if folder.ends_with("quick") {
        // A further package would change the features, and so rebuild what `cargo quick` has made.
        cargo(folder, &["quick", "--quiet"], &[])?;
        return cargo(
            folder,
            &[build, ["--profile", "quick"]].concat(),
            &["quoin-interpose"],
        );
    }
    let profile = ["release", "faults"]
        .into_iter()
        .find(|it| folder.ends_with(it));
    cargo(
        folder,
        &[build, ["--profile", profile.unwrap_or("dev")]].concat(),
        &PACKAGES,
    )
}

fn cargo(folder: &Path, arguments: &[&str], packages: &[&str]) -> Result<()> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    command
        .args(arguments)
        .args(packages.iter().map(|name| format!("--package={name}")))
        .arg("--target-dir");
    command.arg(folder.parent().unwrap_or(folder));
    let output = command.output().map_err(Error::io("cargo build"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Error::Build(
        String::from_utf8_lossy(&output.stderr).into_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_builds_into_the_folder_of_its_own_profile() {
        let executable = env::current_exe().unwrap();
        let folder = profile_folder(&executable).unwrap();
        assert!(folder.join("build/quoin-tests").is_dir(), "{folder:?}");
        let elsewhere = tempfile::tempdir().unwrap();
        assert_eq!(profile_folder(&elsewhere.path().join("faults")), None);
    }

    #[test]
    fn only_a_bare_name_is_looked_up() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("program");
        fs::write(&program, "bytes").unwrap();
        let folders = env::join_paths([&folder.path().join("none"), folder.path()]).unwrap();
        let read = |program: &Path| read_program(program, &folders);
        assert_eq!(read(Path::new("program")).unwrap(), b"bytes");
        assert_eq!(read(&program).unwrap(), b"bytes");
        assert_eq!(read(Path::new("./program")), None);
    }
}
