//! The settings and the state that the archive's tasks share within one process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quoin_archive::{Kind, Object, Storage};
use quoin_base::cluster_clock::ClusterClock;
use quoin_base::{config::ArchiveConfig, error_chain::error_chain};
use quoin_store::encryption::KeyFile;
use tokio::sync::Notify;

use super::{backlog::Backlog, error::Error, figures::Figures};

/// The precision of a restore to a time.
const TICK: Duration = Duration::from_secs(1);

/// The archive's surroundings, which a simulation replaces.
#[doc(hidden)]
#[derive(Clone)]
pub struct ArchiveTarget {
    /// The directory or bucket.
    pub storage: Arc<dyn Storage>,
    /// The member replaces them when its key file changes.
    pub keys: Arc<Mutex<ArchiveKeys>>,
    /// This member's wall clock, in milliseconds since 1970.
    pub clock: Arc<dyn Fn() -> i64 + Send + Sync>,
    /// The size at which a segment ends.
    pub segment_bytes: usize,
    /// The limit of the store's journal.
    pub journal_bytes: usize,
}

/// The keys that seal and open the archive.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct ArchiveKeys {
    /// The last content of the key file that the member has accepted; `None` without encryption.
    pub accepted: Option<KeyFile>,
    /// The file has other content now, which a restore would try in vain.
    pub is_file_rejected: bool,
}

/// A member's archive.
#[derive(Debug)]
pub struct Archive {
    pub(super) config: ArchiveConfig,
    pub(super) target: ArchiveTarget,
    clock: ClusterClock,
    /// At most a second old.
    pub figures: Mutex<Figures>,
    pub(super) backlog: Mutex<Backlog>,
    /// Makes the leader begin its next round early.
    pub(crate) wake: Notify,
    /// Set until this process has begun a timeline, if its history may have forked.
    pub(super) must_branch: AtomicBool,
    /// This process has read the archive back. An earlier one may have had another URL, endpoint or
    /// mount, so its check says nothing about this storage.
    pub(super) is_checked: AtomicBool,
    /// While this member leads: since when its rounds have not found all that the mark counts.
    pub(super) unconfirmed_since: Mutex<Option<tokio::time::Instant>>,
    /// The leader's task holds an [`OwnerUnconfirmed`].
    is_owner_unconfirmed: AtomicBool,
    /// The timeline that was current when this member last saw a tie between the members.
    tied_timeline: Mutex<Option<String>>,
    /// The peer URLs of this process's flags.
    pub(super) peer_urls: Vec<String>,
    /// `--initial-cluster-token`; see [`quoin_archive::Timeline::last_of_site`].
    pub token: String,
    /// This member has `--manage-membership`, and so may restore the archive.
    pub is_managed: bool,
    /// This member's flags keep it from restoring itself.
    pub cannot_restore: bool,
    /// `--state-digest-interval` is not 0, so the members also compare what a leader uploads.
    pub is_compared: bool,
}

impl Archive {
    /// `must_branch` makes this member begin a timeline when it leads.
    pub fn new(
        config: ArchiveConfig,
        target: ArchiveTarget,
        clock: ClusterClock,
        must_branch: bool,
        peer_urls: Vec<String>,
    ) -> Self {
        Self {
            figures: Mutex::default(),
            config,
            target,
            clock,
            backlog: Mutex::default(),
            wake: Notify::new(),
            must_branch: must_branch.into(),
            is_checked: false.into(),
            unconfirmed_since: Mutex::default(),
            is_owner_unconfirmed: false.into(),
            tied_timeline: Mutex::default(),
            peer_urls,
            token: String::new(),
            is_managed: false,
            cannot_restore: false,
            is_compared: false,
        }
    }

    /// The cluster's time. A stamp needs `Replica::time`, which waits while that is in doubt.
    pub(super) fn now(&self) -> i64 {
        self.clock.now()
    }

    pub(super) fn key(&self) -> Option<KeyFile> {
        self.target.keys.lock().accepted.clone()
    }

    /// The pause of the tasks that poll this member's state.
    pub(super) fn tick(&self) -> Duration {
        TICK.min(self.config.interval)
    }

    /// Whether the members' states have been tied since `timeline` began, or are so now.
    pub(super) fn has_seen_tie(&self, timeline: &str, is_tied: bool) -> bool {
        let mut tied = self.tied_timeline.lock();
        if is_tied && !timeline.is_empty() {
            *tied = Some(timeline.to_owned());
        }
        tied.as_deref() == Some(timeline)
    }

    /// Whether this member has seen a tie on any timeline.
    pub(super) fn has_seen_any_tie(&self) -> bool {
        self.tied_timeline.lock().is_some()
    }

    pub(super) fn count_upload(&self, object: &Object) {
        let mut figures = self.figures.lock();
        figures.uploaded_bytes += object.bytes;
        match object.kind {
            Kind::Base => figures.bases_count += 1,
            Kind::Segment => figures.segments_count += 1,
        }
    }

    /// Counts a failed attempt, and returns its text.
    pub(super) fn count_failure(&self, error: &Error) -> String {
        self.figures.lock().failures_count += 1;
        error_chain(error)
    }
}

impl std::fmt::Debug for ArchiveTarget {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("ArchiveTarget").finish_non_exhaustive()
    }
}

/// Held by the leader's task while its looks at the archive's owner keep failing. An idle cluster
/// has no lag that would show it.
#[derive(Debug)]
pub(super) struct OwnerUnconfirmed<'a>(&'a AtomicBool);

impl Archive {
    pub(super) fn owner_unconfirmed(&self) -> OwnerUnconfirmed<'_> {
        self.is_owner_unconfirmed.store(true, Ordering::Relaxed);
        OwnerUnconfirmed(&self.is_owner_unconfirmed)
    }

    pub(super) fn cannot_confirm_owner(&self) -> bool {
        self.is_owner_unconfirmed.load(Ordering::Relaxed)
    }
}

impl Drop for OwnerUnconfirmed<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
