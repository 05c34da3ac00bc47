//! Changes of the membership as the leader makes them: one at a time, each
//! checked against the members it finds.
//!
//! A leader that is to be removed hands its leadership over first and lets the
//! next leader remove it, so that the cluster is never without one for longer
//! than that takes.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use quoin_proto::etcdserverpb::Member;
use quoin_raft::{MembershipChange, MembershipError, Node, transport::Transport};
use quoin_state::alarm::Alarms;
use quoin_state::cluster::{
    Candidate, Cluster, Reconfiguration, ReconfigurationError, Rules, View,
};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::Instant,
};

use super::admission;
use super::reconfigure_call::{ReconfigureCall, Reconfigured};

/// Makes changes. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Reconfigurer {
    node: Node,
    cluster: Cluster,
    alarms: Alarms,
    rules: Rules,
    /// A member that is silent for longer is not active.
    silence_max: Duration,
    /// Held over check and change: what was checked must still hold.
    turn: Arc<Mutex<()>>,
    /// Dials applicants; `None` without `--manage-membership`.
    transport: Option<Weak<dyn Transport>>,
}

/// The right to check and make one change.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    reconfigurer: &'a Reconfigurer,
    _guard: MutexGuard<'a, ()>,
}

impl Reconfigurer {
    /// Changes the membership of `node` by `rules`.
    pub(crate) fn new(
        node: Node,
        cluster: Cluster,
        alarms: Alarms,
        rules: Rules,
        election_timeout: Duration,
        transport: Option<Weak<dyn Transport>>,
    ) -> Self {
        Self {
            node,
            cluster,
            alarms,
            rules,
            silence_max: election_timeout,
            turn: Arc::default(),
            transport,
        }
    }

    /// Waits until no other change is under way. Take it before the proof that this
    /// member leads: from then on nobody else changes what the check will see.
    ///
    /// # Errors
    /// That takes too long: ask again. Nobody waits without end, so that no change
    /// is made long after its client went away.
    pub(super) async fn turn(&self) -> Result<Turn<'_>, String> {
        let guard = tokio::time::timeout(TURN_WAIT_MAX, self.turn.lock()).await;
        let guard = guard.map_err(|_elapsed| "another change of the members is under way");
        Ok(Turn {
            reconfigurer: self,
            _guard: guard?,
        })
    }
}

impl Turn<'_> {
    /// Makes a change, or says why not.
    ///
    /// # Errors
    /// It is not known whether the change was made, or another member has to be
    /// asked: ask again.
    pub(super) async fn reconfigure(self, call: ReconfigureCall) -> Result<Reconfigured, String> {
        self.reconfigurer.reconfigure(call).await
    }

    /// Adds an empty managed member, after removing its former self. No operator has asked for
    /// that, so the quorum checks apply even without `--strict-reconfig-check`.
    ///
    /// # Errors
    /// The reason why the applicant must ask again.
    pub(super) async fn admit(self, applicant: &Member) -> Result<(), String> {
        let mut strict = self.reconfigurer.clone();
        strict.rules.is_strict = true;
        let transport = strict.transport.as_ref().and_then(Weak::upgrade);
        let transport = transport.ok_or("the leader runs without --manage-membership")?;
        let active = strict.node.members_heard(strict.silence_max);
        let changes = admission::plan(applicant, &strict.members(), &active)?;
        admission::confirm_address(&*transport, applicant).await?;
        if let [
            Reconfiguration::Remove(former),
            add @ Reconfiguration::Add {
                is_learner: true, ..
            },
        ] = &changes[..]
        {
            // After the removal, a second attempt would not know that the member was a learner.
            let mut after = strict.view();
            after.members.retain(|member| member.id != *former);
            strict
                .check(add, &after)
                .map_err(|reason| format!("the leader cannot {add}: {reason}"))?;
        }
        for change in changes {
            let text = change.to_string();
            let made = strict
                .reconfigure(ReconfigureCall {
                    change,
                    is_repeated: false,
                })
                .await?;
            made.map_err(|reason| {
                let advice = admission::advice(reason, &strict.members());
                format!("the leader cannot {text}: {reason}{advice}")
            })?;
        }
        Ok(())
    }
}

impl Reconfigurer {
    async fn reconfigure(&self, call: ReconfigureCall) -> Result<Reconfigured, String> {
        if call.is_repeated && call.change.is_done(&self.view()) {
            return Ok(Ok(self.members()));
        }
        let checked = once_heard(|| self.check(&call.change, &self.view())).await;
        if let Err(refused) = checked {
            tracing::warn!(change = %call.change, reason = %refused, "refused a member change");
            return Ok(Err(refused));
        }
        if call.change == Reconfiguration::Remove(self.node.status().member_id) {
            self.hand_over().await?;
        }
        let result = self
            .node
            .change_membership(self.planned(&call.change))
            .await;
        match result {
            Ok(()) => {
                tracing::info!(change = %call.change, "changed the members");
                Ok(Ok(self.members()))
            }
            Err(error) => refusal(&error, call.is_repeated).map(Err),
        }
    }

    fn check(&self, change: &Reconfiguration, view: &View) -> Result<(), ReconfigurationError> {
        change.check(view, self.rules)?;
        // Ids are never used again. Source: etcd 3.7, which says so in these words.
        match change {
            Reconfiguration::Add { id, .. } if self.cluster.is_removed(*id) => {
                Err(ReconfigurationError::NotFound)
            }
            // It would raise the quorum, and can neither serve nor lead until it is repaired.
            Reconfiguration::Promote(id) if self.alarms.quarantined_since(*id).is_some() => {
                Err(ReconfigurationError::LearnerNotReady)
            }
            Reconfiguration::Remove(id)
                if self.rules.is_strict && self.is_last_sound(*id, view) =>
            {
                Err(ReconfigurationError::LastSound)
            }
            _ => Ok(()),
        }
    }

    /// Whether `id` is the only voter that answers and is not quarantined.
    fn is_last_sound(&self, id: u64, view: &View) -> bool {
        let answering = view.voting.intersection(&view.active);
        let sound = answering.filter(|it| self.alarms.quarantined_since(**it).is_none());
        sound.eq([&id])
    }

    fn view(&self) -> View {
        let members = self.members().into_iter().map(|member| Candidate {
            id: member.id,
            peer_urls: member.peer_urls,
            is_learner: member.is_learner,
            is_started: !member.name.is_empty(),
        });
        View {
            members: members.collect(),
            voting: self.node.voters(),
            active: self
                .node
                .members_heard(self.silence_max)
                .into_iter()
                .collect(),
            removed: self.cluster.removed().into_iter().collect(),
        }
    }

    fn members(&self) -> Vec<Member> {
        self.cluster.members(self.node.membership())
    }

    fn planned(&self, change: &Reconfiguration) -> MembershipChange {
        let member = |id, peer_urls: &Vec<String>, is_learner| quoin_raft::Member {
            id,
            name: String::new(),
            peer_urls: peer_urls.clone(),
            is_learner,
        };
        match change {
            Reconfiguration::Add {
                id,
                peer_urls,
                is_learner,
            } => MembershipChange::Add(member(*id, peer_urls, *is_learner)),
            Reconfiguration::Remove(id) => MembershipChange::Remove(*id),
            Reconfiguration::Update { id, peer_urls } => {
                MembershipChange::Update(member(*id, peer_urls, false))
            }
            Reconfiguration::Promote(id) => MembershipChange::Promote(*id),
        }
    }

    /// # Errors
    /// Another member leads now.
    async fn hand_over(&self) -> Result<(), String> {
        let moved = self.node.transfer_leadership(None, HAND_OVER_MAX).await;
        match moved {
            Ok(()) => Err("leadership was handed over: ask the new leader".to_owned()),
            Err(error) => {
                tracing::warn!(%error, "the leader is removed while it leads");
                Ok(())
            }
        }
    }
}

/// The answer of a `check` that is made anew while too few members seem to be there: a new
/// leader has heard of those who confirmed it, and the others answer a moment later.
async fn once_heard(
    check: impl Fn() -> Result<(), ReconfigurationError>,
) -> Result<(), ReconfigurationError> {
    let deadline = Instant::now() + FIRST_ANSWERS_MAX;
    loop {
        match check() {
            Err(ReconfigurationError::Unhealthy) if Instant::now() < deadline => {
                tokio::time::sleep(FIRST_ANSWERS_PAUSE).await;
            }
            checked => return checked,
        }
    }
}

/// What Raft's refusal of a change that was allowed says to who asked for it.
///
/// # Errors
/// Ask again: it is not known whether the change was made.
fn refusal(error: &MembershipError, is_repeated: bool) -> Result<ReconfigurationError, String> {
    match error {
        // It was there when that was checked. So an earlier leader had begun to remove it,
        // perhaps for this very call, and that comes to its end now.
        MembershipError::NotFound(_) if is_repeated => Err(error.to_string()),
        MembershipError::NotFound(_) => Ok(ReconfigurationError::NotFound),
        MembershipError::Exists(_) => Ok(ReconfigurationError::IdInUse),
        MembershipError::NotReady(_) => Ok(ReconfigurationError::LearnerNotReady),
        MembershipError::Elsewhere => Ok(ReconfigurationError::Elsewhere),
        _ => Err(error.to_string()),
    }
}

/// Longest wait for members that a new leader has not heard of: more than a round trip.
const FIRST_ANSWERS_MAX: Duration = Duration::from_millis(500);
/// Pause before a look at who has answered meanwhile.
const FIRST_ANSWERS_PAUSE: Duration = Duration::from_millis(10);
/// Longest wait for another change: shorter than its client waits for both.
const TURN_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longest wait for a new leader before the removal goes on without.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// What comes of a check that refuses the first few times.
    async fn heard_after(
        refusals_count: u32,
        refused: ReconfigurationError,
    ) -> Result<(), ReconfigurationError> {
        let left = Cell::new(refusals_count);
        let check = || match left.replace(left.get().saturating_sub(1)) {
            0 => Ok(()),
            _ => Err(refused),
        };
        once_heard(check).await
    }

    #[tokio::test(start_paused = true)]
    async fn members_that_answer_a_moment_later_count() {
        let unhealthy = ReconfigurationError::Unhealthy;
        assert_eq!(heard_after(2, unhealthy).await, Ok(()));
        assert_eq!(heard_after(u32::MAX, unhealthy).await, Err(unhealthy));
        // Whatever else is wrong does not pass by itself.
        let not_found = ReconfigurationError::NotFound;
        assert_eq!(heard_after(1, not_found).await, Err(not_found));
    }

    #[test]
    fn a_removal_that_ends_while_it_is_asked_for_again_is_no_mistake() {
        let gone = MembershipError::NotFound(7);
        assert!(refusal(&gone, true).is_err());
        assert_eq!(refusal(&gone, false), Ok(ReconfigurationError::NotFound));
    }
}
