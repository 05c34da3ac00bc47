//! Voters, learners, promotion and the transfer of leadership.
//!
//! A new member joins as a learner first, whatever it is to become: a voter
//! that is not up yet would stall every write. The node's `is_learner` flag
//! says what was asked for; whoever leads promotes nodes without it once they
//! have caught up, and finishes a joint configuration an earlier leader left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::entry::RaftPayload;
use openraft::errors::{ChangeMembershipError, ClientWriteError, PreconditionFailed, RaftError};
use openraft::membership::RaftMembershipEdit;
use openraft::raft::Precondition;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, Instant, RaftMetrics};
use quoin_failpoint::failpoint;

use crate::core::quorum::ask_report;
use crate::core::{Core, presence};
use crate::error::{MembershipError, StopReason, TransferError};
use crate::member::{Member, MembershipChange};
use crate::protocol::types::{Membership, PeerNode, TypeConfig};
use crate::state_machine::StateMachine;
use crate::transport::frame::Kind;
use crate::transport::{Class, ask_roster};

type Change = ChangeMembers<u64, PeerNode>;

/// Changes the membership; only on the leader.
pub(crate) async fn change<S: StateMachine>(
    core: &Core<S>,
    change: MembershipChange,
) -> Result<(), MembershipError> {
    let leadership = core.leadership();
    if !leadership.is_leader {
        return Err(MembershipError::NotLeader {
            leader: leadership.leader,
        });
    }
    if matches!(change, MembershipChange::Add(_)) {
        presence::check_before_growth(core).await?;
    }
    let mut attempts = 0;
    loop {
        let metrics = core.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        if !may_change(core.shared.member_id, membership) {
            return Err(MembershipError::NotLeader { leader: None });
        }
        let submitted = match membership.get_joint_config().len() {
            0 | 1 => {
                let (planned, retain) = plan(change.clone(), membership, &metrics)?;
                submit(core, &metrics, planned, retain).await
            }
            // openraft would merge both, and panic if the earlier one removes this leader.
            _ => Err(Submit::InProgress("an earlier change is half done".into())),
        };
        match submitted {
            // An earlier change, ours or a promotion, is about to be committed.
            Err(Submit::InProgress(_)) if attempts < IN_PROGRESS_ATTEMPTS_MAX => {
                attempts += 1;
                TypeConfig::sleep(IN_PROGRESS_PAUSE).await;
            }
            result => return result.map_err(MembershipError::from),
        }
    }
}

/// A leader that was removed leads on for a moment, and openraft takes no further
/// change from it: the next leader makes it.
fn may_change(own: u64, membership: &Membership) -> bool {
    membership.get_node(&own).is_some()
}

/// Moves leadership to `target` or to the best voter.
pub(crate) async fn transfer<S: StateMachine>(
    core: &Core<S>,
    target: Option<u64>,
    timeout: Duration,
) -> Result<(), TransferError> {
    let own = core.shared.member_id;
    let mut leadership = core.shared.leadership.subscribe();
    if !leadership.borrow_and_update().is_leader {
        return Err(TransferError::NotLeader);
    }
    if target == Some(own) {
        return Ok(());
    }
    // A restarted member can serve before the leader's control connection to it is back.
    let member = target.filter(|id| core.membership().membership().get_node(id).is_some());
    let link = member.map(|id| core.link(id, Class::Control));
    if let Some(link) = link.filter(|link| !link.is_connected()) {
        let limit = timeout.min(core.config.election_timeout);
        let _ = TypeConfig::timeout(limit, ask_report(&link)).await;
    }
    hand_over(core, |id| target.is_none_or(|it| it == id)).await?;
    // Somebody else than the target may be elected when that does not stand.
    let is_wanted = |leader: u64| leader != own && target.is_none_or(|target| target == leader);
    let moved = leadership.wait_for(|now| now.leader.is_some_and(is_wanted));
    match TypeConfig::timeout(timeout, moved).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(TransferError::Stopped),
        Err(_) => Err(TransferError::Timeout),
    }
}

/// Tells the best of the wanted voters to take over. Returns before it does.
pub(crate) async fn hand_over<S: StateMachine>(
    core: &Core<S>,
    is_wanted: impl Fn(u64) -> bool,
) -> Result<u64, TransferError> {
    let metrics = core.raft.metrics().borrow_watched().clone();
    let own = core.shared.member_id;
    // One that has just ended was heard of lately too, and would leave nobody to lead.
    let is_fit =
        |member| !core.handler.is_unfit(member) && core.link(member, Class::Control).is_connected();
    // openraft's heartbeats are answered after a sync, so a hung disk counts as silence here.
    let recent = core.config.election_timeout + core.quorum_delay() * 3;
    let priority = |id| (is_wanted(id) && is_fit(id)).then(|| core.priority(id).unwrap_or(0));
    let target = best_target(&metrics, own, recent, priority).ok_or(TransferError::NoTarget)?;
    failpoint!("raft-transfer-before-told", |_text| Err(
        TransferError::NoTarget
    ));
    let told = core.raft.trigger().transfer_leader(target).await;
    told.map_err(|_| TransferError::Stopped)?;
    Ok(target)
}

/// While this member leads: promotes who has caught up, finishes what an
/// earlier leader left half done.
pub(crate) async fn upkeep_loop<S: StateMachine>(core: Arc<Core<S>>) {
    let own = core.shared.member_id;
    let mut server = core.server.clone();
    loop {
        let needed = server.wait_for(|server| {
            let membership = server.membership_config.membership();
            server.state.is_leader() && may_change(own, membership) && needs_upkeep(membership)
        });
        if needed.await.is_err() {
            return;
        }
        let metrics = core.raft.metrics().borrow_watched().clone();
        if let Some(change) = upkeep(metrics.membership_config.membership(), &metrics)
            && let Err(error) = submit(&core, &metrics, change, false).await
        {
            tracing::debug!(?error, "membership upkeep has to be tried again");
        }
        TypeConfig::sleep(core.config.heartbeat_interval).await;
    }
}

/// Stops this member once it has applied its own removal, or was told of it by another one,
/// which is as a rule sooner. One that leads goes on for a moment: the others learn from it
/// that the change is committed, and one of them takes over.
pub(crate) async fn leave<S: StateMachine>(core: Arc<Core<S>>) {
    let mut left = core.shared.left.subscribe();
    if left.wait_for(|left| *left).await.is_err() {
        return;
    }
    let mut leadership = core.shared.leadership.subscribe();
    let led_by_others = leadership.wait_for(|now| !now.is_leader);
    let _ = TypeConfig::timeout(core.config.election_timeout, led_by_others).await;
    failpoint!("raft-leave-before-stop");
    core.stop(StopReason::Removed);
}

/// A member without a vote starts no election in which it would find out that it
/// was removed. So while it hears of no leader it asks the others now and then:
/// one that knows of the removal refuses the connection, and that stops this one.
pub(crate) async fn ask_around<S: StateMachine>(core: Arc<Core<S>>) {
    let own = core.shared.member_id;
    let pause = core.config.election_timeout;
    let mut leadership = core.shared.leadership.subscribe();
    while leadership
        .wait_for(|now| now.leader.is_none())
        .await
        .is_ok()
    {
        TypeConfig::sleep(pause).await;
        if core.shared.stop.borrow().is_some() {
            return;
        }
        let membership = Arc::clone(&core.shared.membership.read());
        if leadership.borrow().leader.is_some() || membership.voter_ids().any(|id| id == own) {
            continue;
        }
        if core.shared.precedes_join(&membership) {
            ask_contacts(&core, &membership).await;
            continue;
        }
        for (other, _) in membership.nodes().filter(|(id, _)| **id != own) {
            // Who leads may answer, but does not replicate to this member.
            let link = core.link(*other, Class::Control);
            let readers_count = 0_u32.to_le_bytes().to_vec();
            let asked = link.call(Kind::ReadIndex, readers_count, Vec::new());
            let _ = TypeConfig::timeout(pause, asked).await;
        }
    }
}

/// A member whose log does not list it yet has no link on which it could be refused, so
/// it asks who was removed. Whatever else it hears, or does not, it goes on waiting.
async fn ask_contacts<S: StateMachine>(core: &Core<S>, earlier: &Membership) {
    let peers = core.peers.shared();
    let listed = Vec::from_iter(earlier.nodes().flat_map(|(_, node)| node.peer_urls.iter()));
    for url in core.config.contacts.iter().chain(listed) {
        let asked = ask_roster(&*peers.transport, url, core.config.election_timeout).await;
        if asked.is_ok_and(|roster| roster.has_removed(peers.own)) {
            core.shared.left.send_replace(true);
            return;
        }
    }
}

/// Proposes a change of the membership that `metrics` tell of, and of no other: a leader
/// that has just removed itself may not know it yet, and openraft panics when it goes on.
async fn submit<S: StateMachine>(
    core: &Core<S>,
    metrics: &RaftMetrics<TypeConfig>,
    change: Change,
    retain: bool,
) -> Result<(), Submit> {
    failpoint!("raft-membership-before-submit", |text| Err(Submit::Failed(
        MembershipError::Refused(text)
    )));
    let after = |last_membership_log_id| {
        [Precondition::LastMembershipLogId {
            last_membership_log_id,
        }]
    };
    let changed = async {
        let mut last = *metrics.membership_config.log_id();
        if let Some(joint) = joint_step(metrics.membership_config.membership(), &change) {
            let entered = core
                .raft
                .append_membership(joint, RaftPayload::blank(), after(last));
            last = Some(entered.await?.log_id);
        }
        core.raft
            .change_membership_if(change, retain, after(last))
            .await
    };
    match changed.await {
        Ok(_) => {
            failpoint!("raft-membership-after-commit");
            Ok(())
        }
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            error @ (ChangeMembershipError::InProgress(_)
            | ChangeMembershipError::UncommittedLeaderLog(_)),
        ))) => Err(Submit::InProgress(error.to_string())),
        Err(RaftError::APIError(ClientWriteError::PreconditionFailed(error))) => {
            let is_ours = matches!(
                &error,
                PreconditionFailed::LastMembershipLogIdMismatch { expected, .. }
                    if expected == metrics.membership_config.log_id()
            );
            Err(match is_ours {
                true => Submit::InProgress(error.to_string()),
                // That of the second step: the first is committed, and the upkeep
                // was quicker to finish the change.
                false => Submit::Failed(MembershipError::Unknown(error.to_string())),
            })
        }
        Err(RaftError::Fatal(_)) => Err(Submit::Failed(MembershipError::Stopped)),
        Err(RaftError::APIError(error)) => Err(Submit::Failed(match error {
            ClientWriteError::ForwardToLeader(forward) => MembershipError::NotLeader {
                leader: forward.leader_id,
            },
            error @ ClientWriteError::LogEntryDiscarded(_) => {
                MembershipError::Unknown(error.to_string())
            }
            error => MembershipError::Refused(error.to_string()),
        })),
    }
}

/// The joint configuration with which a change of the voters begins.
///
/// openraft would add or remove one voter in a single entry, which the new voters alone commit. A
/// recovery relies on a quorum of the old voters having seen the change.
fn joint_step(current: &Membership, change: &Change) -> Option<Membership> {
    let goal = change.clone().apply(current, true).ok()?;
    match (
        &current.get_joint_config()[..],
        &goal.get_joint_config()[..],
    ) {
        ([old], [new]) if old != new && !new.is_empty() => {
            let nodes = goal.nodes().map(|(id, node)| (*id, node.clone()));
            Membership::new(vec![old.clone(), new.clone()], BTreeMap::from_iter(nodes)).ok()
        }
        _ => None,
    }
}

/// Why openraft did not take a change.
#[derive(Debug)]
enum Submit {
    /// Another one is not committed yet.
    InProgress(String),
    Failed(MembershipError),
}

impl From<Submit> for MembershipError {
    fn from(submit: Submit) -> Self {
        match submit {
            Submit::InProgress(text) => Self::Refused(text),
            Submit::Failed(error) => error,
        }
    }
}

/// The change as openraft wants it, after our own checks.
fn plan(
    change: MembershipChange,
    membership: &Membership,
    metrics: &RaftMetrics<TypeConfig>,
) -> Result<(Change, bool), MembershipError> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let known = |id: u64| {
        membership
            .get_node(&id)
            .ok_or(MembershipError::NotFound(id))
    };
    match change {
        MembershipChange::Add(member) => {
            if membership.get_node(&member.id).is_some() {
                return Err(MembershipError::Exists(member.id));
            }
            Ok((ChangeMembers::AddNodes(node_of(member)), true))
        }
        MembershipChange::Promote(id) => {
            known(id)?;
            if voters.contains(&id) {
                return Err(MembershipError::Refused(format!(
                    "member {id:x} is no learner"
                )));
            }
            if !has_caught_up(metrics, id) {
                return Err(MembershipError::NotReady(id));
            }
            Ok((ChangeMembers::AddVoterIds(BTreeSet::from([id])), true))
        }
        MembershipChange::Remove(id) => {
            known(id)?;
            let ids = BTreeSet::from([id]);
            if !voters.contains(&id) {
                return Ok((ChangeMembers::RemoveNodes(ids), false));
            }
            Ok((ChangeMembers::RemoveVoters(ids), false))
        }
        MembershipChange::Update(member) => {
            let is_learner = known(member.id)?.is_learner;
            Ok((
                ChangeMembers::SetNodes(node_of(Member {
                    is_learner,
                    ..member
                })),
                true,
            ))
        }
    }
}

fn node_of(member: Member) -> BTreeMap<u64, PeerNode> {
    BTreeMap::from([(member.id, PeerNode::from(member))])
}

fn needs_upkeep(membership: &Membership) -> bool {
    membership.get_joint_config().len() > 1 || waiting_voters(membership).next().is_some()
}

/// Nodes that are to vote but do not yet.
fn waiting_voters(membership: &Membership) -> impl Iterator<Item = u64> + '_ {
    membership
        .non_write_voter_ids()
        .filter(|id| membership.get_node(id).is_some_and(|node| !node.is_learner))
}

fn upkeep(membership: &Membership, metrics: &RaftMetrics<TypeConfig>) -> Option<Change> {
    let configs = membership.get_joint_config();
    if configs.len() > 1 {
        return configs.last().cloned().map(ChangeMembers::ReplaceAllVoters);
    }
    let ready = waiting_voters(membership).find(|id| has_caught_up(metrics, *id))?;
    Some(ChangeMembers::AddVoterIds(BTreeSet::from([ready])))
}

/// Within a tenth of the log, as etcd asks, or a small absolute distance.
/// Source: etcd 3.7, learner readiness is 90 % of the leader's progress.
fn has_caught_up(metrics: &RaftMetrics<TypeConfig>, member: u64) -> bool {
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|replication| replication.get(&member));
    let Some(Some(matched)) = matched else {
        return false;
    };
    let last = metrics.last_log_index.unwrap_or(0);
    let voters_count = metrics.membership_config.voter_ids().count();
    is_in_sync(last.saturating_sub(matched.index), last, voters_count)
}

/// Beside a single voter a tenth is too much: every write needs both from then on, and would
/// wait until the second one has the rest, or another snapshot if the rest is purged.
fn is_in_sync(lag: u64, last: u64, voters_count: usize) -> bool {
    lag <= CAUGHT_UP_ENTRIES || (voters_count > 1 && lag <= last / 10)
}

/// Of the voters that have caught up, were heard of lately and have a priority, that with the
/// highest, and then with the longest log.
fn best_target(
    metrics: &RaftMetrics<TypeConfig>,
    own: u64,
    recent: Duration,
    priority: impl Fn(u64) -> Option<u8>,
) -> Option<u64> {
    let voters = metrics
        .membership_config
        .voter_ids()
        .collect::<BTreeSet<_>>();
    let matched = |id: &u64| {
        let matched = metrics.replication.as_ref()?.get(id).copied().flatten();
        matched.map(|id| id.index)
    };
    let is_recent = |id: &u64| {
        let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(id));
        heard.is_some_and(|at| at.as_ref().is_some_and(|at| at.elapsed() < recent))
    };
    let candidates = voters.into_iter().filter(|id| *id != own && is_recent(id));
    // openraft waits for the rest of the log itself; a far laggard would
    // leave the cluster without a leader meanwhile.
    let least = metrics.last_log_index?.saturating_sub(CAUGHT_UP_ENTRIES);
    candidates
        .filter(|id| priority(*id).is_some() && matched(id) >= Some(least))
        .max_by_key(|id| (priority(*id), matched(id), std::cmp::Reverse(*id)))
}

/// Entries a follower may lack and still count as caught up: under load it is
/// always a few rounds behind.
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 1000;
/// Pause before a change is tried again behind an uncommitted one.
const IN_PROGRESS_PAUSE: Duration = Duration::from_millis(20);
/// Five seconds of such pauses; then the caller is told.
const IN_PROGRESS_ATTEMPTS_MAX: u32 = 250;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_voter_does_not_hold_writes_up_until_it_has_a_tenth_of_the_log() {
        let (last, lag) = (1_000_000, 100_000);
        assert!(is_in_sync(lag, last, 2) && !is_in_sync(lag + 1, last, 2));
        assert!(!is_in_sync(lag, last, 1) && is_in_sync(CAUGHT_UP_ENTRIES, last, 1));
    }
}
