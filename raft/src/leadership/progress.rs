//! Asks whether requests get through this leader, and whether they would through another member.
//!
//! Heartbeats are small, wait for no disk, and use the leader's own connections. So followers start
//! no election although their requests fail. The leader therefore follows a request's whole path,
//! from the follower to apply, and makes way if another voter reports none of its trouble. What
//! slows all members alike moves no leader, because an election would only add to the wait.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep};

use super::delays::Meter;
use crate::core::{Core, membership};
use crate::protocol::{quorum::is_quorum, types::shown};
use crate::state_machine::StateMachine;

const LOOKS_PER_TIMEOUT: u32 = 4;
/// Election timeouts from which a stage counts as hung. A report of a working quorum allows one,
/// and can be two old, so disks that all hang at once move no leader.
const HUNG_TIMEOUTS: u32 = 4;
/// A successor's longest recent delay must be so many times shorter than the leader's present one.
const ADVANTAGE_FACTOR: u32 = 4;
/// Looks after which a transfer that has had no effect is repeated.
const RETRY_LOOKS: usize = 12;

/// Where requests stop, in the order of their path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("followers hear this member, but cannot dial it; check where its peer URL leads")]
    Dial,
    #[error("the disk of its log does not answer")]
    Log,
    #[error("a read of its log does not end; check that disk")]
    Read,
    #[error(
        "a quorum answers heartbeats, but does not store log entries; check the MTU and the disks \
         with `quoinctl endpoint links --cluster`"
    )]
    Replication,
    #[error("this member does not apply or answer requests; check the disk of its data directory")]
    Apply,
}

/// Runs as long as the member.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>) {
    let timeout = core.config.election_timeout;
    let (mut meter, mut reached, mut resigned_looks) = (Meter::new(), Instant::now(), 0_usize);
    loop {
        sleep(timeout / LOOKS_PER_TIMEOUT).await;
        let delay = meter.measure(&core);
        for (id, _) in core.membership().nodes() {
            let is_failing = is_failing(&core, *id);
            let conditions = &core.shared.conditions;
            conditions.update(*id, |peer| peer.link.is_replication_failing = is_failing);
        }
        if core.leading().is_none() || core.is_reachable() {
            reached = Instant::now();
        }
        let has_resigned = core.followers.has_resigned(core.log_store.latest_term());
        resigned_looks = if has_resigned { resigned_looks + 1 } else { 0 };
        if core.leading().is_some() {
            for obstacle in obstacles(&core, reached.elapsed(), delay) {
                if let Some(to) = make_way(&core, obstacle, delay).await {
                    tracing::warn!(to = format!("{to:x}"), "giving up leadership: {obstacle}");
                    break;
                }
            }
        } else if has_resigned && resigned_looks.is_multiple_of(RETRY_LOOKS) {
            repeat_transfer(&core, resigned_looks / RETRY_LOOKS).await;
        }
    }
}

fn obstacles<S: StateMachine>(
    core: &Core<S>,
    unreached: Duration,
    delay: Duration,
) -> Vec<Obstacle> {
    let (own, timeout) = (core.shared.member_id, core.config.election_timeout);
    let (stored, hung) = (core.membership(), timeout * HUNG_TIMEOUTS);
    let voters = stored.membership();
    let answers = |id| id == own || core.is_heard(id);
    let is_hung = |id| core.sync_time(id) >= Some(hung);
    let stores = |id| answers(id) && !is_hung(id) && !is_failing(core, id);
    // A follower that is behind needs the leader's disk too.
    let is_stalled = is_quorum(voters, answers) && (is_hung(own) || !is_quorum(voters, stores));
    // The followers commit without this disk, but then on one disk less than the cluster has.
    let committed = core.raft.data_metrics().borrow_watched().local_committed;
    let is_spared = committed.map_or(0, |id| shown(&id).index) > core.log_store.durable().index();
    let is_slower = core.log_store.writing_for() >= timeout.max(core.quorum_sync_time() * 2);
    // The follower that waits for those entries stays behind until another member leads.
    let is_unread = core.log_store.reading_for() >= hung.max(core.quorum_sync_time() * 2);
    // Such a read counts in the sync time too, but calls for a successor that has been faster.
    let is_only_unread = is_unread && core.log_store.writing_for() < hung;
    let found = [
        (unreached >= hung).then_some(Obstacle::Dial),
        (is_slower && is_spared && core.is_leader()).then_some(Obstacle::Log),
        (is_unread && core.is_leader()).then_some(Obstacle::Read),
        (is_stalled && !is_only_unread).then_some(Obstacle::Replication),
        (delay >= hung).then_some(Obstacle::Apply),
    ];
    found.into_iter().flatten().collect()
}

/// Hands over to a voter that would not meet `obstacle`, if there is one.
async fn make_way<S: StateMachine>(
    core: &Core<S>,
    obstacle: Obstacle,
    delay: Duration,
) -> Option<u64> {
    let report = |id| {
        core.shared
            .conditions
            .report(id)
            .filter(|_| core.is_heard(id))
    };
    // A voter that waits for this member's disk calls itself ready too, but could not take over.
    let is_current = |id| {
        let metrics = core.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = (metrics.replication.as_ref()).and_then(|it| *it.get(&id)?);
        matched >= metrics.local_committed
    };
    // A former leader remembers its delay, so disks that are all slow move the leader only once.
    let is_faster = |id, delay| {
        report(id).is_some_and(|it| it.is_ready && it.delay_max * ADVANTAGE_FACTOR <= delay)
    };
    match obstacle {
        Obstacle::Log => membership::hand_over(core, is_current).await.ok(),
        Obstacle::Read | Obstacle::Apply => {
            let delay = delay.max(core.log_store.reading_for());
            let would_do = |id| is_current(id) && is_faster(id, delay);
            membership::hand_over(core, would_do).await.ok()
        }
        Obstacle::Dial | Obstacle::Replication => {
            // A target that lacks entries does not take over. But a leader that hands over falls
            // silent, and the others elect one.
            let would_do = |id: &u64| report(*id).is_some_and(|it| it.has_other_quorum);
            let stored = core.membership();
            let target = (stored.voter_ids().filter(would_do)).min_by_key(|id| core.rank(*id))?;
            let told = core.raft.trigger().transfer_leader(target).await;
            told.ok().map(|()| target)
        }
    }
}

/// openraft cannot take a transfer back, and only its own timer lets a leader campaign. Any voter's
/// campaign raises the term, which frees this member.
async fn repeat_transfer<S: StateMachine>(core: &Core<S>, attempt: usize) {
    let is_reached = |id: &u64| core.shared.conditions.report(*id).is_some();
    let reached: Vec<u64> = core.membership().voter_ids().filter(is_reached).collect();
    if let Some(turn) = attempt.checked_rem(reached.len()) {
        let _ = core.raft.trigger().transfer_leader(reached[turn]).await;
    }
}

fn is_failing<S: StateMachine>(core: &Core<S>, peer: u64) -> bool {
    core.shared.conditions.loses_large(peer)
        || (core.is_heard(peer) && core.followers.is_failing(peer))
}
