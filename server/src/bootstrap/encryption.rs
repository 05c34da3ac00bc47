//! Encryption at rest in a member's life: the check of the key before anything is changed, the
//! conversion of a plain directory, and rotation while the member runs.

use std::{path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_base::{blocking, config::ServerConfig, error_chain::error_chain};
use quoin_duties::archive::ArchiveKeys;
use quoin_failpoint::failpoint;
use quoin_raft::{Cipher, LogStore};
use quoin_store::{
    backend::{self, Backend, Unlogged},
    encryption::{self, KeyFile, Keyring},
    etcd_file::KEPT_MEMBER,
};

use super::{identity::Identity, start_error::StartError, start_files, stores};

/// How often a running member reads its key file.
const KEY_FILE_INTERVAL: Duration = Duration::from_secs(1);
const FILE_UNUSABLE: &str = "the key file is unusable; fix it before a restart";
const KEYRING_LOST: &str = "member/keyring is lost, and cannot be written; fix it before a restart";
/// The file still has the key in use, so the member would start.
const NO_ROOM: &str = "the key cannot be rotated until the volume has room; keep the old key";

/// The keys of an encrypted member.
#[derive(Clone, Debug)]
pub(super) struct Encryption {
    pub(super) keyring: Arc<Keyring>,
    pub(super) archive_keys: Arc<Mutex<ArchiveKeys>>,
    key_file: PathBuf,
    member_directory: PathBuf,
    /// The keyring was on disk before this start.
    was_stored: bool,
}

impl Encryption {
    /// Reads the keys, and writes nothing; `None` for a member without encryption.
    pub(super) fn load(config: &ServerConfig) -> Result<Option<Self>, encryption::Error> {
        let (path, member_directory) = (&config.encryption_key_file, config.member_directory());
        let file = path.as_deref().map(KeyFile::read).transpose()?;
        let stored = Keyring::open(&member_directory, file.as_ref())?;
        Ok(file.zip(path.clone()).map(|(file, key_file)| Self {
            was_stored: stored.is_some(),
            keyring: Arc::new(stored.unwrap_or_else(|| Keyring::new(&file))),
            archive_keys: Arc::new(Mutex::new(ArchiveKeys {
                accepted: Some(file),
                is_file_rejected: false,
            })),
            key_file,
            member_directory,
        }))
    }

    pub(super) fn cipher(&self) -> Arc<dyn Cipher> {
        Arc::clone(&self.keyring) as _
    }

    /// Stores a new keyring, and rewrites the state and the log if they may hold plain text. The
    /// next start resumes an interrupted conversion. The open `log` keeps other processes out.
    pub(super) async fn convert(
        &self,
        config: &ServerConfig,
        identity: &Identity,
        raft: &quoin_raft::Config,
        log: LogStore,
    ) -> Result<LogStore, StartError> {
        let is_log_sealed = log.is_sealed()?;
        if self.keyring.is_converted() && is_log_sealed != Some(false) {
            return Ok(log);
        }
        let directory = stores::backend_directory(config);
        let open = |cipher| {
            let mut settings = stores::backend_config(config, identity)?;
            (settings.cipher, settings.purged_index) = (cipher, log.purged_index());
            let backend = Backend::open(settings, Arc::new(Unlogged));
            Ok::<_, StartError>(backend.map_err(|error| error.with_advice(&directory))?)
        };
        // These refusals come before the keyring, which would bar a start without the key.
        if !self.was_stored && is_log_sealed == Some(true) {
            return Err(encryption::Error::missing_keyring(&self.member_directory).into());
        }
        if backend::engine_in(&directory)?.is_some() {
            let backend = open(self.was_stored.then(|| self.cipher()))?;
            backend.close()?;
            stores::check_log_exists(config, &log, &backend)?;
        } else if log.is_new() {
            self.keyring.save(&self.member_directory, false)?;
            return Ok(log);
        }
        self.keyring.save(&self.member_directory, false)?;
        failpoint!("bootstrap-encrypt-before-state");
        tracing::info!("encrypting the data directory: the state, step 1 of 2");
        let backend = open(Some(self.cipher()))?;
        if !backend.is_sealed() {
            super::backend_upkeep::defragment(&backend).await?;
        }
        let is_sealed = backend.is_sealed();
        backend.close()?;
        drop(backend);
        if !is_sealed {
            // Nothing needs the keyring if the state opens without it and the log is plain.
            if is_log_sealed != Some(true) {
                open(None)?.close()?;
                Keyring::remove(&self.member_directory)?;
            }
            return Err(self.not_encrypted());
        }
        failpoint!("bootstrap-encrypt-before-log");
        tracing::info!("encrypting the data directory: the log, step 2 of 2");
        Ok(log.rewrite(raft)?)
    }

    /// Records whether the conversion is done, and refuses to run on a plain state.
    pub(super) fn confirm(&self, backend: &Backend) -> Result<(), StartError> {
        let is_sealed = backend.is_sealed();
        if self.keyring.is_converted() != is_sealed {
            failpoint!("bootstrap-encrypt-before-confirm");
            self.keyring.save(&self.member_directory, is_sealed)?;
        }
        if !is_sealed {
            return Err(self.not_encrypted());
        }
        let kept = self.member_directory.with_file_name(KEPT_MEMBER);
        if kept.exists() {
            let path = kept.display();
            tracing::warn!(%path, "etcd's old files are plain text; remove them when you can");
        }
        tracing::info!(key = self.keyring.key_id(), "encryption at rest is on");
        Ok(())
    }

    fn not_encrypted(&self) -> StartError {
        let path = self.member_directory.display().to_string();
        StartError::NotEncrypted { path }
    }

    pub(super) fn export_metrics(&self, metrics: &Metrics) {
        let keys = Arc::clone(&self.archive_keys);
        metrics.add_source(
            SourceKind::Gauge,
            "quoin_encryption_key_file_failing",
            "1 while the key file is unreadable or lacks the key, so the member would not start.",
            &[],
            move || f64::from(keys.lock().is_file_rejected),
        );
    }

    /// Rotates whenever the key file gets a new first key. Runs until dropped.
    pub(super) async fn follow_key_file(self) {
        let (mut last_failure, mut was_lost) = (String::new(), false);
        loop {
            let (own, began) = (self.clone(), tokio::time::Instant::now());
            let look = move || {
                let file = own.rotate().map_err(|error| match &error {
                    encryption::Error::Io { source, .. } if backend::is_full(source.kind()) => {
                        (NO_ROOM, error)
                    }
                    _ => (FILE_UNUSABLE, error),
                })?;
                let kept = own.keep_keyring(&file, was_lost);
                kept.map_err(|it| (KEYRING_LOST, it))
            };
            let report_hang = || self.archive_keys.lock().is_file_rejected = true;
            let looked =
                start_files::checked("encryption-key-file", blocking::spawn(look), report_hang);
            let Ok(looked) = looked.await else { return };
            let is_unrotated = looked.as_ref().is_err_and(|it| it.0 != KEYRING_LOST);
            self.keyring.note_look(began, !is_unrotated);
            self.archive_keys.lock().is_file_rejected =
                looked.as_ref().is_err_and(|it| it.0 != NO_ROOM);
            match looked.map_err(|(problem, error)| (problem, error_chain(&error))) {
                Ok(is_lost) => (was_lost, last_failure) = (is_lost, String::new()),
                Err((_, error)) if error == last_failure => {}
                Err((problem, error)) => {
                    tracing::error!(error, "{problem}");
                    last_failure = error;
                }
            }
            tokio::time::sleep(KEY_FILE_INTERVAL).await;
        }
    }

    fn rotate(&self) -> Result<KeyFile, encryption::Error> {
        let file = KeyFile::read(&self.key_file)?;
        let is_rotated = self.keyring.rotate(&self.member_directory, &file)?;
        self.archive_keys.lock().accepted = Some(file.clone());
        if is_rotated {
            tracing::info!(key = self.keyring.key_id(), "rotated encryption key");
        }
        Ok(file)
    }

    /// Writes a lost keyring again, because memory has the only copy of the data keys then.
    /// Returns whether it is still lost.
    fn keep_keyring(&self, file: &KeyFile, was_lost: bool) -> Result<bool, encryption::Error> {
        let directory = &self.member_directory;
        // An older copy opens too, and so does another member's, but they lack data keys.
        let stored = Keyring::open(directory, Some(file)).ok().flatten();
        let is_lost = stored.is_none_or(|it| !it.has_keys_of(&self.keyring));
        // By the second look, the file check has stopped a member whose whole directory is being
        // deleted or replaced.
        if is_lost && was_lost {
            self.keyring.save(directory, self.keyring.is_converted())?;
            tracing::warn!("member/keyring was missing, old or damaged, and is written again");
        }
        Ok(is_lost && !was_lost)
    }
}
