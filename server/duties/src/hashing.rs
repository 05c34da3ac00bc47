//! When what is stored is hashed, and hashing it.
//!
//! Reads every record, on a thread that waits for disks; one hash at a time.
//! Source: etcd 3.7, whose leader compares hashes at an interval, and at another
//! one those of compactions.

use std::time::Duration;

use quoin_base::blocking;
use quoin_base::error_chain::error_chain;
use quoin_state::agreement::{Agreement, value_of};
use tokio::{sync::oneshot, time::Instant};

/// What a member that leads compares unasked.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HashChecks {
    /// `--corrupt-check-time`; `None` for never.
    pub(crate) interval: Option<Duration>,
    /// `--compact-hash-check-time`, with gate CompactHashCheck: how often hashes are
    /// compared if there was a compaction since.
    pub(crate) compaction_interval: Option<Duration>,
}

/// Hashes under way and due.
#[derive(Debug)]
pub(super) struct Hashing {
    checks: HashChecks,
    checked: Instant,
    compaction_checked: Instant,
    compact_revision: Option<i64>,
    /// The next hash is the one that a compaction check has asked for.
    is_checking_compaction: bool,
    under_way: Option<oneshot::Receiver<(u64, u128)>>,
    /// By index; what became of the last one.
    hashed: Option<(u64, u128)>,
}

impl Hashing {
    pub(super) fn new(checks: HashChecks) -> Self {
        let now = Instant::now();
        Self {
            checks,
            checked: now,
            compaction_checked: now,
            compact_revision: None,
            is_checking_compaction: false,
            under_way: None,
            hashed: None,
        }
    }

    /// Whether all members should hash what they store, as of now. Not while this one does:
    /// views would take each other's place, and members hash different ones.
    pub(super) fn is_due(&mut self, compact_revision: i64) -> bool {
        let before = *self.compact_revision.get_or_insert(compact_revision);
        if self.under_way.is_some() {
            return false;
        }
        let is_time = restart_if_over(self.checks.interval, &mut self.checked);
        if !self.begin_compaction_check() {
            return is_time;
        }
        if compact_revision == before {
            log_compaction_check(0);
            return is_time;
        }
        self.compact_revision = Some(compact_revision);
        self.is_checking_compaction = true;
        true
    }

    /// The leader's hash is in the log, where every member compares its own with it.
    pub(super) fn note_compared(&mut self) {
        if std::mem::take(&mut self.is_checking_compaction) {
            log_compaction_check(1);
        }
    }

    /// For a leader without peers: a compaction check that is due has nothing to compare.
    pub(super) fn check_alone(&mut self) {
        if self.begin_compaction_check() {
            log_compaction_check(0);
        }
    }

    fn begin_compaction_check(&mut self) -> bool {
        let interval = self.checks.compaction_interval;
        restart_if_over(interval, &mut self.compaction_checked)
    }

    /// Begins to hash the view that waits, if none is being hashed.
    pub(super) fn hash_pinned(&mut self, agreement: &Agreement) {
        self.look();
        if self.under_way.is_some() {
            return;
        }
        let Some(pinned) = agreement.take_pinned() else {
            return;
        };
        let (index, generation) = (pinned.index, pinned.generation());
        let (done, hashed) = oneshot::channel();
        let agreement = agreement.clone();
        // Ends with the last record.
        blocking::spawn(move || match pinned.view.hash_kv(0) {
            Ok(hash) => {
                let value = value_of(&hash);
                if agreement.hashed(index, generation, value) {
                    // The receiver lives as long as the member.
                    let _ = done.send((index, value));
                }
            }
            Err(error) => tracing::error!(
                error = error_chain(&error),
                index,
                "cannot hash what is stored"
            ),
        });
        self.under_way = Some(hashed);
    }

    /// The last hash, once.
    pub(super) fn take_hashed(&mut self) -> Option<(u64, u128)> {
        self.look();
        self.hashed.take()
    }

    fn look(&mut self) {
        let Some(under_way) = &mut self.under_way else {
            return;
        };
        match under_way.try_recv() {
            Ok(hashed) => self.hashed = Some(hashed),
            Err(oneshot::error::TryRecvError::Empty) => return,
            Err(oneshot::error::TryRecvError::Closed) => {}
        }
        self.under_way = None;
    }
}

/// Whether `interval` has passed `since`; if so, the next one begins now.
fn restart_if_over(interval: Option<Duration>, since: &mut Instant) -> bool {
    let is_over = interval.is_some_and(|interval| since.elapsed() >= interval);
    if is_over {
        *since = Instant::now();
    }
    is_over
}

/// Source: etcd 3.7, whose leader writes this line at every interval; tools wait for it.
fn log_compaction_check(hashes_count: u64) {
    tracing::info!(
        "number-of-hashes-checked" = hashes_count,
        "finished compaction hash check"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_hash_is_asked_for_while_one_is_under_way() {
        let mut hashing = Hashing::new(HashChecks {
            interval: Some(Duration::ZERO),
            compaction_interval: None,
        });
        assert!(hashing.is_due(1));
        let (done, under_way) = oneshot::channel();
        hashing.under_way = Some(under_way);
        assert!(!hashing.is_due(1));
        done.send((5, 50)).unwrap();
        assert_eq!(hashing.take_hashed(), Some((5, 50)));
        assert!(hashing.is_due(1));
    }
}
