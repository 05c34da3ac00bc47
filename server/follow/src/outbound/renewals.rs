//! Renews the old etcd's leases. An expiry there would make a revision of etcd's own.
//!
//! The fence refuses expiries, but etcd renews no lease that has run out behind it. Only a new
//! leader of etcd gives such a lease its TTL again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::{cmp::Reverse, collections::BTreeMap, convert::Infallible, time::Duration};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use quoin_proto::etcdserverpb::MoveLeaderRequest;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, Result, within};
use crate::session::Session;
use crate::source::{Connection, Link, Prefer, path};

const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// Renewals between two looks for the most urgent ones.
const STEP_COUNT: usize = 512;
pub(crate) const RENEWALS_IN_FLIGHT: usize = 64;
/// etcd does not answer the renewal of a lease that has run out.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

const NOT_RENEWED: Error =
    Error::HeldBack("its leases are not all renewed yet; if this lasts, restart its leader");

/// The leases that etcd has.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// The TTL to which etcd has raised a shorter one; 0 until it does.
    pub(super) least_ttl: Mutex<i64>,
    leases: Mutex<BTreeMap<i64, Lease>>,
    /// A lease that has run out. Each attempt to renew it would leave a goroutine waiting in etcd.
    expired: Mutex<Option<i64>>,
    bypass: Mutex<Bypass>,
    /// The passes of renewals that have begun, and that have ended.
    passes_counts: [AtomicU64; 2],
}

/// On the replay's connection, renewals would queue behind a whole batch when the bandwidth drops.
#[derive(Debug, Default)]
struct Bypass {
    replayed: Weak<Connection>,
    /// To the same endpoint; `None` if that dial has failed.
    own: Option<Arc<Connection>>,
}

impl Bypass {
    /// A revival gives up the connection to etcd's former leader, which the replay must leave too.
    fn share_failure(&self) {
        if self.own.as_ref().is_some_and(|it| it.is_broken())
            && let Some(replayed) = self.replayed.upgrade()
        {
            replayed.give_up();
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// Seconds, as etcd has granted them; until the first renewal, as this cluster has.
    ttl: i64,
    /// When the last answered renewal was sent.
    renewed: Option<Instant>,
}

impl Lease {
    /// Whether so many thirds of the TTL may have passed.
    fn has_used(&self, thirds: u32) -> bool {
        self.renewed.is_none_or(|at| {
            at.elapsed() > Duration::from_secs(self.ttl.unsigned_abs()) / 3 * thirds
        })
    }
}

impl Renewals {
    pub(super) fn insert(&self, id: i64, ttl: i64, renewed: Option<Instant>) {
        self.leases.lock().insert(id, Lease { ttl, renewed });
    }

    pub(super) fn remove(&self, id: i64) {
        self.leases.lock().remove(&id);
    }

    pub(super) fn ttl(&self, id: i64) -> Option<i64> {
        self.leases.lock().get(&id).map(|lease| lease.ttl)
    }

    pub(super) fn ids(&self) -> Vec<i64> {
        self.leases.lock().keys().copied().collect()
    }

    /// Succeeds if every lease has a third of its TTL left.
    pub(super) fn check_fresh(&self) -> Result<()> {
        match self.leases.lock().values().any(|lease| lease.has_used(2)) {
            true => Err(NOT_RENEWED),
            false => Ok(()),
        }
    }

    /// Fails while a lease has run out behind the fence, which stops a rollback.
    pub(super) fn check_alive(&self) -> Result<()> {
        self.expired.lock().map_or(Ok(()), |_| Err(NOT_RENEWED))
    }

    /// `None` while etcd may count a stream of this cluster; else a number that each pass raises.
    pub(super) fn idle_mark(&self) -> Option<u64> {
        let counts = self.passes_counts.each_ref();
        let [begun, ended] = counts.map(|it| it.load(Ordering::Relaxed));
        (begun == ended && self.expired.lock().is_none()).then_some(ended)
    }

    /// Gives every lease its whole TTL, the shortest last.
    pub(super) async fn renew_all(&self, session: &Session) -> Result<()> {
        let mut ids = self.ids();
        ids.sort_by_cached_key(|id| Reverse(self.ttl(*id)));
        self.renew(session, ids).await
    }

    /// Runs until dropped.
    pub(super) async fn run(&self, session: &Session) -> Infallible {
        while session.mark().has_way_back() {
            let due = self.due();
            let is_behind = due.len() == STEP_COUNT;
            // A failure shows as a lease that is not fresh.
            if self.renew(session, due).await.is_err() || !is_behind {
                sleep(LOOK_INTERVAL).await;
            }
        }
        std::future::pending().await
    }

    /// Opens a connection for renewals beside `replayed`, if there is none and the member answers.
    pub(super) async fn open_bypass(&self, link: &Link, replayed: &Arc<Connection>) {
        let is_tried = |it: &Bypass| it.replayed.ptr_eq(&Arc::downgrade(replayed));
        if self.leases.lock().is_empty() || is_tried(&self.bypass.lock()) {
            return;
        }
        let own = link.connect_beside(replayed).await.ok().map(Arc::new);
        let replayed = Arc::downgrade(replayed);
        *self.bypass.lock() = Bypass { replayed, own };
    }

    /// The bypass ends with the replay's connection, so that both leave a failed member.
    async fn connection(&self, session: &Session) -> Result<Arc<Connection>> {
        self.bypass.lock().share_failure();
        let shared = session.link()?.shared().await?;
        let mut bypass = self.bypass.lock();
        if !bypass.replayed.ptr_eq(&Arc::downgrade(&shared)) {
            bypass.own = None;
        }
        Ok(bypass.own.clone().unwrap_or(shared))
    }

    /// The shortest leases first.
    fn due(&self) -> Vec<i64> {
        let leases = self.leases.lock();
        let mut due: Vec<_> = leases
            .iter()
            .filter(|(_, lease)| lease.has_used(1))
            .collect();
        due.sort_by_key(|(_, lease)| (lease.ttl, lease.renewed));
        due.into_iter()
            .map(|(id, _)| *id)
            .take(STEP_COUNT)
            .collect()
    }

    async fn renew(&self, session: &Session, ids: Vec<i64>) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        self.passes_counts[0].fetch_add(1, Ordering::Relaxed);
        let had_answers = self.expired.lock().is_none();
        let renewed = self.renew_each(session, ids).await;
        self.passes_counts[1].fetch_add(1, Ordering::Relaxed);
        // One late answer may be the link's fault. After other failures, the next pass finds out on
        // the shared connection whether the member has failed.
        let is_first_timeout = had_answers && self.expired.lock().is_some();
        if renewed.is_err() && !is_first_timeout {
            *self.bypass.lock() = Bypass::default();
        }
        renewed
    }

    async fn renew_each(&self, session: &Session, ids: Vec<i64>) -> Result<()> {
        let etcd = &self.connection(session).await?;
        let expired = *self.expired.lock();
        if let Some(id) = expired {
            // The other leases can wait, because a revival restarts them all.
            revive(session, etcd, id).await?;
            *self.expired.lock() = None;
        }
        let answers = stream::iter(ids).map(|id| async move {
            (
                id,
                Instant::now(),
                timeout(ANSWER_TIMEOUT, etcd.renew(id)).await,
            )
        });
        let mut answers = answers.buffer_unordered(RENEWALS_IN_FLIGHT);
        while let Some((id, sent, answer)) = answers.next().await {
            let Ok(ttl) = answer else {
                *self.expired.lock() = Some(id);
                return Err(NOT_RENEWED);
            };
            let (ttl, mut leases) = (ttl?, self.leases.lock());
            // The mirror may have revoked the lease meanwhile, and granted it again.
            if leases
                .get(&id)
                .is_some_and(|lease| lease.renewed < Some(sent))
            {
                match ttl {
                    0 => leases.remove(&id),
                    ttl => leases.insert(
                        id,
                        Lease {
                            ttl,
                            renewed: Some(sent),
                        },
                    ),
                };
            }
        }
        Ok(())
    }
}

/// Renews every lease, so that none runs out between the fence and the guard's first renewals. etcd
/// answers for one that has just run out when it has revoked it.
pub(crate) async fn renew_before_fence(session: &Session) -> Result<()> {
    let renewals = Renewals::default();
    for (id, ttl) in session.lease_ttls() {
        renewals.insert(id, ttl, None);
    }
    renewals.renew_all(session).await
}

/// Moves etcd's leadership if the lease has run out.
async fn revive(session: &Session, etcd: &Connection, id: i64) -> Result<()> {
    // The renewal may as well have met a frozen member, and then the other leases cannot wait.
    let asked = within(ANSWER_TIMEOUT / 2, "a lease's TTL", etcd.time_to_live(id));
    if asked.await??.is_none_or(|lease| lease.ttl > 0) {
        return Ok(());
    }
    let leader = session.link()?.connect(Prefer::Leader).await?;
    let mut others = leader.voters().await?;
    others.retain(|member| member.id != leader.member_id);
    let Some(target_id) = others.choose(&mut rand::rng()).map(|member| member.id) else {
        return Err(NOT_RENEWED);
    };
    tracing::info!(
        "a lease has run out in the fenced etcd; moving its leadership to restart the TTLs"
    );
    let moved = leader
        .call(path::MOVE_LEADER, &MoveLeaderRequest { target_id })
        .await;
    etcd.give_up();
    moved
}
