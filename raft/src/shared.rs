//! What both sides of the thread boundary see: the raft thread writes, the
//! server reads. Nothing here blocks the raft thread for longer than a copy.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::conditions::Conditions;
use crate::error::StopReason;
use crate::history::{AppliedTerms, Forks, Side};
pub use crate::leader_view::Leadership;
use crate::metrics::Metrics;
use crate::protocol::conversions::{members_of, removed_between};
use crate::protocol::types::Membership;
use crate::transport::{Identity, Roster};

/// State of a member that its handles read.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) member_id: u64,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) conditions: Conditions,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) stop: watch::Sender<Option<StopReason>>,
    /// True once the thread has ended and the log is closed.
    pub(crate) ended: watch::Sender<bool>,
    /// Shown index of the last applied entry; 0 for none.
    pub(crate) applied: AtomicU64,
    pub(crate) applied_terms: Arc<AppliedTerms>,
    /// Apply waits because the state machine asks for backpressure.
    pub(crate) is_apply_paused: AtomicBool,
    /// The newest membership in the log.
    pub(crate) membership: RwLock<Arc<Membership>>,
    /// The membership that is applied.
    pub(crate) applied_membership: RwLock<Arc<Membership>>,
    /// In the newest membership this member is to stay without a vote.
    pub(crate) is_learner: AtomicBool,
    /// True once this member was in an applied membership and no longer is, or another one
    /// says so.
    pub(crate) left: watch::Sender<bool>,
    pub(crate) forks: Forks,
    /// The term for which this member lets another candidate go first, and until when.
    deferred: Mutex<Option<(u64, Instant)>>,
    /// Whether this member stands for election.
    stands: AtomicBool,
    /// See [`crate::Node::keep_leadership`].
    pub(crate) keeps_leadership: AtomicBool,
    /// Members that were in an applied membership and no longer are.
    removed: Mutex<HashSet<u64>>,
    /// Notified when `removed` may have grown.
    pub(crate) removals: watch::Sender<()>,
    /// Members that are refused although no applied membership lacks them yet.
    refused: HashSet<u64>,
}

impl Shared {
    pub(crate) fn new(
        member_id: u64,
        metrics: Arc<Metrics>,
        removed: Vec<u64>,
        stands: bool,
        refused: HashSet<u64>,
    ) -> Self {
        Self {
            member_id,
            metrics,
            conditions: Conditions::default(),
            leadership: watch::channel(Leadership::default()).0,
            stop: watch::channel(None).0,
            ended: watch::channel(false).0,
            applied: AtomicU64::new(0),
            applied_terms: Arc::default(),
            is_apply_paused: AtomicBool::new(false),
            membership: RwLock::default(),
            applied_membership: RwLock::default(),
            is_learner: AtomicBool::new(false),
            left: watch::channel(removed.contains(&member_id)).0,
            forks: Forks::default(),
            deferred: Mutex::new(None),
            stands: AtomicBool::new(stands),
            keeps_leadership: AtomicBool::new(false),
            removed: Mutex::new(removed.into_iter().collect()),
            removals: watch::channel(()).0,
            refused,
        }
    }

    /// Records why the member stopped; the first reason stays.
    pub(crate) fn set_stopped(&self, reason: StopReason) {
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            if first {
                *stop = Some(reason);
            }
            first
        });
    }

    pub(crate) fn stands(&self) -> bool {
        self.stands.load(Ordering::Acquire)
    }

    pub(crate) fn set_standing(&self, stands: bool) {
        self.stands.store(stands, Ordering::Release);
    }

    /// Only the first call for a term counts, because the other candidate may never win.
    pub(crate) fn defer(&self, term: u64, until: Instant) {
        let mut deferred = self.deferred.lock();
        *deferred = deferred
            .filter(|(last, _)| *last == term)
            .or(Some((term, until)));
    }

    pub(crate) fn is_deferring(&self) -> bool {
        self.deferred
            .lock()
            .is_some_and(|(_, until)| Instant::now() < until)
    }

    pub(crate) fn note_applied(&self, shown_index: u64) {
        self.applied.store(shown_index, Ordering::Release);
    }

    /// A membership was applied: whoever left is removed for good, because
    /// member ids are never used again.
    pub(crate) fn note_members(&self, before: &Membership, after: &Membership) {
        let mut removed = self.removed.lock();
        removed.extend(removed_between(before, after));
        removed.retain(|id| after.get_node(id).is_none());
        if removed.contains(&self.member_id) {
            self.left.send_replace(true);
        }
        drop(removed);
        self.removals.send_replace(());
        *self.applied_membership.write() = Arc::new(after.clone());
    }

    /// Members of which only a snapshot says that they were removed.
    pub(crate) fn note_removed(&self, members: Vec<u64>) {
        if members.contains(&self.member_id) {
            self.left.send_replace(true);
        }
        self.removed.lock().extend(members);
        self.removals.send_replace(());
    }

    pub(crate) fn is_removed(&self, member: u64) -> bool {
        self.refused.contains(&member) || self.removed.lock().contains(&member)
    }

    /// Every id for which [`Self::is_removed`] holds.
    pub(crate) fn removed(&self) -> BTreeSet<u64> {
        self.removed.lock().union(&self.refused).copied().collect()
    }

    /// What a new member asks for, with the names that members have published.
    pub(crate) fn roster(
        &self,
        own: Identity,
        published_name: impl Fn(u64) -> Option<String>,
    ) -> Roster {
        let mut members = members_of(&Arc::clone(&self.applied_membership.read()));
        if self.stop.borrow().is_some() {
            // A removed member may wait in its process, and must not pass for one that runs.
            members.clear();
        }
        for member in &mut members {
            member.name = published_name(member.id).unwrap_or_default();
        }
        let removed = self.removed.lock().iter().copied().collect();
        Roster::new(own, members, removed)
    }

    pub(crate) fn urls_of(&self, member: u64) -> Arc<[String]> {
        let membership = Arc::clone(&self.membership.read());
        membership
            .get_node(&member)
            .filter(|_| !self.precedes_join(&membership))
            .map(|node| node.peer_urls.clone())
            .unwrap_or_default()
    }

    /// Whether a joiner is still replaying the memberships from before it was added. Their
    /// addresses may lead to the same ids in another cluster: the original of a forced copy.
    pub(crate) fn precedes_join(&self, newest: &Membership) -> bool {
        let lacks_own = |it: &Membership| it.get_node(&self.member_id).is_none();
        lacks_own(newest) && lacks_own(&self.applied_membership.read()) && !*self.left.borrow()
    }
}

impl Side for Shared {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.membership.read().voter_ids().collect()
    }

    fn has_removed(&self, member: u64) -> bool {
        self.is_removed(member)
    }

    fn forks(&self) -> &Forks {
        &self.forks
    }

    fn stop(&self, reason: StopReason) {
        self.set_stopped(reason);
    }
}
