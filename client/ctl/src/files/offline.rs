//! Blocking work on files: its key, thread, progress and errors.

use std::path::Path;
use std::time::{Duration, Instant};

use quoin_offline::{EtcdFile, ImportError, KeyFile, Progress};

use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;

const SAY_EVERY: Duration = Duration::from_secs(1);

/// Runs what reads disks for long.
pub(crate) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?
}

/// Says on stderr how far a step is, once a second while it lasts.
pub(crate) fn reporter() -> impl FnMut(&Progress) {
    let mut said_at = Instant::now();
    move |progress| {
        if said_at.elapsed() < SAY_EVERY {
            return;
        }
        said_at = Instant::now();
        let Progress {
            step,
            done,
            total,
            unit,
        } = progress;
        crate::complain(&match total {
            0 => format!("{step}: {done} {unit}"),
            _ => format!("{step}: {done} of {total} {unit}"),
        });
    }
}

/// The keys of `--encryption-key-file` or of its variable, if either is given.
pub(crate) fn key(flags: Flags<'_>) -> Result<Option<KeyFile>, Failure> {
    let path = match flags.text("encryption-key-file") {
        // An unset shell variable must not turn into a plain backup.
        "" if flags.is_given("encryption-key-file") => {
            return Err(Failure::arguments(
                "--encryption-key-file is empty; give a path",
            ));
        }
        "" if std::env::var_os("ETCDCTL_ENCRYPTION_KEY_FILE").is_some() => {
            return Err(Failure::arguments(
                "ETCDCTL_ENCRYPTION_KEY_FILE is empty; give a path, or unset it",
            ));
        }
        "" => return Ok(None),
        path => Path::new(path),
    };
    KeyFile::read(path)
        .map(Some)
        .map_err(|error| failure(&error))
}

/// An error with its causes.
pub(crate) fn failure(error: &(dyn std::error::Error + 'static)) -> Failure {
    let text = quoin_base::error_chain::error_chain(error);
    Failure::new(STATUS_ERROR, text)
}

/// Opens a snapshot or a member's `db`, and checks its SHA-256 or warns that it has none. Blocks.
pub(crate) fn open_backup(path: &Path, key: Option<&KeyFile>) -> Result<EtcdFile, ImportError> {
    let file = EtcdFile::open_with(path, key)?;
    file.verify_hash_if_present()?;
    if !file.has_hash() {
        crate::complain(
            "Warning: the file has no SHA-256, so damage may go unnoticed. It is a member's own \
             file, or a snapshot that was cut off, and restores only with --skip-hash-check.",
        );
    }
    Ok(file)
}
