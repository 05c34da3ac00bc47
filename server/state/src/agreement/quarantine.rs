//! A member that knows its state to be wrong does not serve, now or after a restart.
//!
//! The fact is in a file of its own, written before anything else is done about
//! it: the state that would otherwise hold it is the one that cannot be trusted.
//! Bytes: docs/formats/quarantine.md.
//!
//! A member that was outvoted while it was down, or crashed before it wrote the file, has only its
//! alarm. Its log may go on to clear that alarm, so the quarantine is *presumed*, in memory, until
//! the member has caught up.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quoin_base::atomic_file;
use quoin_failpoint::failpoint;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Name of the file in the member's directory.
pub(crate) const FILE_NAME: &str = "quarantine.json";
/// An empty file, for damage of a member that stays in service.
const DAMAGE_FILE_NAME: &str = "DAMAGED";
const FORMAT: u32 = 1;

/// What is known about the difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// Entry after which the digests were compared.
    pub found_index: u64,
    /// First entry after which the states differed, or the oldest known to.
    pub differed_index: u64,
    /// `differed_index` was looked up, and need not be again.
    pub is_located: bool,
    /// What is stored differs, which the digest does not tell.
    pub is_of_hash: bool,
    /// The member cannot read its own data, which proves that its copy is the wrong one.
    pub is_unreadable: bool,
}

/// Whether this member is in quarantine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Quarantine {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// The same as `divergence`, for checks on every request.
    is_active: AtomicBool,
    /// See [`Quarantine::presume`].
    is_presumed: AtomicBool,
    /// See [`Quarantine::had_epochs`].
    had_epochs: AtomicBool,
    /// See [`Quarantine::remembers_damage`].
    remembers_damage: AtomicBool,
    divergence: watch::Sender<Option<Divergence>>,
    /// Held for a change on disk and in memory: the two say the same.
    turn: Mutex<()>,
    /// See [`Quarantine::alarm_turn`].
    alarm_turn: tokio::sync::Mutex<()>,
}

/// Why it cannot be said whether a member is in quarantine.
#[derive(Debug, thiserror::Error)]
pub enum QuarantineError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Io {
        /// The file.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// The file is not what was written.
    #[error(
        "{path} is damaged: {reason}. The state of this member may be wrong: replace the member, or \
         write {{\"format\":1,\"found_index\":1,\"differed_index\":1}} to the file and run \
         'quoinctl member repair'"
    )]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    format: u32,
    found_index: u64,
    differed_index: u64,
    #[serde(default)]
    is_located: bool,
    #[serde(default)]
    is_of_hash: bool,
    #[serde(default)]
    had_epochs: bool,
    #[serde(default)]
    is_unreadable: bool,
}

impl Quarantine {
    /// What the member's directory says.
    ///
    /// # Errors
    /// There is a file, and it cannot be read.
    pub fn open(directory: &Path) -> Result<Self, QuarantineError> {
        let path = directory.join(FILE_NAME);
        let (divergence, had_epochs) = read(&path)?.unzip();
        Ok(Self {
            inner: Arc::new(Inner {
                path,
                is_active: AtomicBool::new(divergence.is_some()),
                divergence: watch::Sender::new(divergence),
                had_epochs: AtomicBool::new(had_epochs == Some(true)),
                remembers_damage: directory.join(DAMAGE_FILE_NAME).exists().into(),
                is_presumed: AtomicBool::new(false),
                turn: Mutex::new(()),
                alarm_turn: tokio::sync::Mutex::new(()),
            }),
        })
    }

    /// Whether the member must not serve; costs a load.
    pub fn is_active(&self) -> bool {
        self.inner.is_active.load(Ordering::Acquire)
    }

    /// What is known, if the member is in quarantine.
    pub fn divergence(&self) -> Option<Divergence> {
        *self.inner.divergence.borrow()
    }

    /// Whether the state recorded epochs when the quarantine began. Then Raft had compared its
    /// ancestry with every leader's, and the difference is not that of another history.
    pub fn had_epochs(&self) -> bool {
        self.inner.had_epochs.load(Ordering::Acquire)
    }

    /// Sets [`Self::had_epochs`] for the next [`Self::enter`].
    pub fn note_epochs(&self, has_epochs: bool) {
        self.inner.had_epochs.store(has_epochs, Ordering::Release);
    }

    /// Whether the member has found damage and could not be spared. The backend forgets that at a
    /// restart, and finds it again only when it reads the same place.
    pub fn remembers_damage(&self) -> bool {
        self.inner.remembers_damage.load(Ordering::Acquire)
    }

    /// Sets [`Self::remembers_damage`], on disk and then in memory. Blocks.
    ///
    /// # Errors
    /// The file cannot be written or removed.
    pub fn remember_damage(&self, is_damaged: bool) -> io::Result<()> {
        let path = self.inner.path.with_file_name(DAMAGE_FILE_NAME);
        match is_damaged {
            true => atomic_file::write(&path, &[])?,
            false => atomic_file::remove(&path)?,
        }
        (self.inner.remembers_damage).store(is_damaged, Ordering::Release);
        Ok(())
    }

    /// Follows beginnings and ends.
    pub fn subscribe(&self) -> watch::Receiver<Option<Divergence>> {
        self.inner.divergence.subscribe()
    }

    /// Resolves while the member is in quarantine. Cancel safe.
    pub async fn active(&self) {
        let mut divergence = self.subscribe();
        // The sender lives in `self`, so the channel cannot close meanwhile.
        let _ = divergence.wait_for(Option::is_some).await;
    }

    /// A repair holds this lock from clearing the alarm until the quarantine has ended. Otherwise
    /// the duty that compares states would raise the alarm again in between.
    pub fn alarm_turn(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.alarm_turn
    }

    /// Whether the quarantine rests on the member's alarm alone.
    pub fn is_presumed(&self) -> bool {
        self.inner.is_presumed.load(Ordering::Acquire)
    }

    /// Begins a quarantine in memory if the member has an alarm `since` a log index, or ends such a
    /// one if it has none. Changes no quarantine that was entered, and never waits for the disk.
    pub fn presume(&self, since: Option<u64>) {
        let Some(_turn) = self.inner.turn.try_lock() else {
            return;
        };
        if self.is_active() != self.is_presumed() || self.is_active() == since.is_some() {
            return;
        }
        let divergence = since.map(|index| Divergence {
            found_index: index,
            differed_index: index,
            is_located: true,
            // The alarm does not tell which comparison has failed, so a repair makes both.
            is_of_hash: true,
            is_unreadable: self.remembers_damage(),
        });
        self.publish(divergence, divergence.is_some());
    }

    fn publish(&self, divergence: Option<Divergence>, is_presumed: bool) {
        let inner = &self.inner;
        inner.is_presumed.store(is_presumed, Ordering::Release);
        (inner.is_active).store(divergence.is_some(), Ordering::Release);
        inner.divergence.send_replace(divergence);
    }

    /// Begins at once in memory, then on disk; or notes more about one that goes
    /// on. Blocks.
    ///
    /// # Errors
    /// The file cannot be written: the quarantine ends with the process.
    pub fn enter(&self, divergence: Divergence) -> io::Result<()> {
        let _turn = self.inner.turn.lock();
        self.set(divergence)
    }

    /// Notes more about the quarantine that goes on for `known`; nothing if it has
    /// ended meanwhile, or another one has begun. Blocks.
    ///
    /// # Errors
    /// As [`Self::enter`].
    pub fn refine(&self, known: Divergence, refined: Divergence) -> io::Result<()> {
        let _turn = self.inner.turn.lock();
        if self.divergence() != Some(known) {
            return Ok(());
        }
        self.set(refined)
    }

    fn set(&self, divergence: Divergence) -> io::Result<()> {
        self.publish(Some(divergence), false);
        failpoint!("agreement-quarantine-before-write", |text| Err(
            io::Error::other(text)
        ));
        let stored = Stored {
            format: FORMAT,
            found_index: divergence.found_index,
            differed_index: divergence.differed_index,
            is_located: divergence.is_located,
            is_of_hash: divergence.is_of_hash,
            is_unreadable: divergence.is_unreadable,
            had_epochs: self.had_epochs(),
        };
        atomic_file::write(&self.inner.path, &serde_json::to_vec_pretty(&stored)?)
    }

    /// Ends on disk, then in memory. Blocks.
    ///
    /// # Errors
    /// The file cannot be removed: the quarantine goes on.
    pub fn leave(&self) -> io::Result<()> {
        let _turn = self.inner.turn.lock();
        failpoint!("agreement-quarantine-before-remove", |text| Err(
            io::Error::other(text)
        ));
        self.remember_damage(false)?;
        atomic_file::remove(&self.inner.path)?;
        self.publish(None, false);
        Ok(())
    }
}

fn read(path: &Path) -> Result<Option<(Divergence, bool)>, QuarantineError> {
    let shown = || path.display().to_string();
    let text = match std::fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            let path = shown();
            return Err(QuarantineError::Io { path, source });
        }
    };
    let damaged = |reason: String| QuarantineError::Damaged {
        path: shown(),
        reason,
    };
    let stored: Stored = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
    if stored.format != FORMAT {
        return Err(damaged(format!("format {} is not {FORMAT}", stored.format)));
    }
    let divergence = Divergence {
        found_index: stored.found_index,
        differed_index: stored.differed_index,
        is_located: stored.is_located,
        is_of_hash: stored.is_of_hash,
        is_unreadable: stored.is_unreadable,
    };
    Ok(Some((divergence, stored.had_epochs)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_quarantine_outlives_the_process_and_ends_for_good() {
        let directory = tempfile::tempdir().unwrap();
        let quarantine = Quarantine::open(directory.path()).unwrap();
        assert!(!quarantine.is_active());
        let divergence = Divergence {
            found_index: 20,
            differed_index: 15,
            is_located: true,
            is_of_hash: true,
            is_unreadable: true,
        };
        let found = Divergence {
            is_located: false,
            ..divergence
        };
        quarantine.enter(found).unwrap();
        quarantine.refine(found, divergence).unwrap();
        quarantine.active().await;
        let restarted = Quarantine::open(directory.path()).unwrap();
        assert!(restarted.is_active());
        assert_eq!(restarted.divergence(), Some(divergence));
        restarted.leave().unwrap();
        assert!(!restarted.is_active());
        // Whoever looked something up about it meanwhile comes too late.
        let refined = Divergence {
            differed_index: 12,
            ..divergence
        };
        restarted.refine(divergence, refined).unwrap();
        assert!(!restarted.is_active());
        let restarted = Quarantine::open(directory.path()).unwrap();
        assert_eq!(restarted.divergence(), None);
    }

    #[test]
    fn the_end_of_an_alarm_ends_only_a_presumed_quarantine() {
        let directory = tempfile::tempdir().unwrap();
        let quarantine = Quarantine::open(directory.path()).unwrap();
        quarantine.presume(Some(7));
        let divergence = quarantine.divergence().unwrap();
        assert!(quarantine.is_active() && !Quarantine::open(directory.path()).unwrap().is_active());
        quarantine.presume(None);
        assert!(!quarantine.is_active() && !quarantine.is_presumed());
        quarantine.presume(Some(7));
        quarantine.enter(divergence).unwrap();
        quarantine.presume(None);
        assert!(quarantine.is_active() && !quarantine.is_presumed());
    }

    #[test]
    fn a_damaged_file_is_refused_by_name_and_not_taken_for_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        for text in [
            "",
            "{}",
            r#"{"format":2,"found_index":1,"differed_index":1}"#,
        ] {
            std::fs::write(&path, text).unwrap();
            let error = Quarantine::open(directory.path()).unwrap_err().to_string();
            assert!(error.contains(FILE_NAME), "{error}");
        }
        let advised = r#"{"format":1,"found_index":1,"differed_index":1}"#;
        std::fs::write(&path, advised).unwrap();
        assert!(Quarantine::open(directory.path()).unwrap().is_active());
    }
}
