//! Members that come and go. Whatever is refused is left as it is: a cluster that is
//! not healthy refuses, and must. A change that got no answer may still be carried out.

use std::time::Duration;

use quoin_tests::wires::{Trouble, between};
use tokio::time::{Instant, timeout};

use super::{Begun, CALL_DEADLINE, Nemesis, Open, Remedy, snapshots::NARROW};
use crate::{
    Result,
    soak::{fault::Fault, plan::Planned},
};

/// How long an addition may take: etcd takes none before all members have been connected
/// for five seconds, and may keep a call for seven more.
const ADD_DEADLINE: Duration = Duration::from_secs(30);

/// What a member logs before it ends because it was removed.
const REMOVED: &str = "the member has been permanently removed from the cluster";

impl Nemesis {
    pub(super) async fn begin_membership(&mut self, planned: &Planned, target: usize) -> Begun {
        match planned.fault {
            Fault::Learner => self.add_learner(target, false).await,
            Fault::LateLearner => {
                self.fill().await;
                self.add_learner(target, true).await
            }
            _ => self.replace(target).await,
        }
    }

    /// Removes a member and adds one.
    pub(super) async fn replace(&mut self, gone: usize) -> Begun {
        let mut begun = Begun {
            whom: format!("m{gone}"),
            ..Begun::default()
        };
        if !self.remove(gone).await {
            begun.whom.push_str(", refused");
            return begun;
        }
        begun.proofs.push("removed".to_owned());
        match self.add(gone, false).await {
            Some(added) => begun.whom = format!("m{gone} by m{added}"),
            None => begun.whom.push_str(" by nobody"),
        }
        self.tell_addresses();
        begun
    }

    async fn remove(&mut self, gone: usize) -> bool {
        let Some(through) = self.others(gone).first().copied() else {
            return false;
        };
        self.note_crash(gone);
        self.leaving.insert(gone);
        let removed = timeout(CALL_DEADLINE, self.cluster.remove_member(through, gone)).await;
        if !matches!(removed, Ok(Ok(_))) {
            return false;
        }
        self.note_removal(gone);
        true
    }

    fn note_removal(&mut self, gone: usize) {
        let _ended = self.cluster.kill(gone);
        self.removed.insert(gone);
        self.leaving.remove(&gone);
        self.learners.remove(&gone);
        self.tell_addresses();
    }

    /// Whether a member that was to be removed says that it has been.
    pub(super) fn has_left(&mut self, member: usize) -> bool {
        let process = self.cluster.process(member);
        self.leaving.contains(&member)
            && process.is_ok_and(|process| process.output().contains(REMOVED))
    }

    /// Notes the removals that were carried out after all.
    pub(super) fn see_who_left(&mut self) {
        for member in self.leaving.clone() {
            if self.has_left(member) {
                self.note_removal(member);
            }
        }
    }

    /// The same once all faults are over, by asking the others: a member that is down, or
    /// was cut off, has not heard of its removal.
    pub(super) async fn settle_leaving(&mut self) {
        self.see_who_left();
        for member in self.leaving.clone() {
            if self.is_unlisted(member).await {
                self.note_removal(member);
            }
        }
    }

    /// Whether the first of the others that answers does not list a member.
    async fn is_unlisted(&self, member: usize) -> bool {
        for through in self.others(member) {
            let listed = self.cluster.listed_id(through, member);
            if let Ok(Ok(id)) = timeout(CALL_DEADLINE, listed).await {
                return id.is_none();
            }
        }
        false
    }

    /// Adds a member and starts it.
    async fn add(&mut self, not_through: usize, is_learner: bool) -> Option<usize> {
        let through = self.others(not_through).first().copied()?;
        let first = self.cluster.members_count();
        let added = self.cluster.add_member(through, is_learner);
        let Ok(Ok(added)) = timeout(ADD_DEADLINE, added).await else {
            // Nobody starts it; whether it is a member, nobody has said.
            let in_vain = first..self.cluster.members_count();
            self.removed.extend(in_vain.clone());
            self.doubtful.extend(in_vain);
            self.forget_doubtful().await;
            return None;
        };
        self.added_at = Some(Instant::now());
        if is_learner {
            self.learners.insert(added);
        }
        self.delay(added).ok()?;
        self.cluster.start_member(added).ok()?;
        Some(added)
    }

    /// Removes members that were added without an answer; true if none is left.
    pub(super) async fn forget_doubtful(&mut self) -> bool {
        for member in self.doubtful.clone() {
            let Some(through) = self.at_hand().first().copied() else {
                break;
            };
            let forgotten = async {
                if self.cluster.listed_id(through, member).await?.is_some() {
                    self.cluster.remove_member(through, member).await?;
                }
                Result::Ok(())
            };
            if let Ok(Ok(())) = timeout(CALL_DEADLINE, forgotten).await {
                self.doubtful.remove(&member);
            }
        }
        self.doubtful.is_empty()
    }

    async fn add_learner(&mut self, target: usize, is_late: bool) -> Begun {
        let mut begun = Begun::default();
        let before = is_late.then(|| self.count_snapshots()).flatten();
        let Some(added) = self.add(target, true).await else {
            "refused".clone_into(&mut begun.whom);
            return begun;
        };
        begun.whom = format!("m{added}");
        if is_late {
            let own = between(added, self.positions());
            begun
                .remedies
                .extend(self.trouble(own, Trouble::Line(NARROW)));
        }
        begun.proofs.extend(before);
        begun.remedies.push(Remedy::Shrink(added));
        begun
    }

    /// Gives the learner a vote, once it has caught up.
    pub(super) async fn promote(&mut self, open: &mut Open, step: u32) -> Result<()> {
        let added = open.remedies.iter().find_map(|remedy| match remedy {
            Remedy::Shrink(added) => Some(*added),
            _ => None,
        });
        let Some(added) = added else { return Ok(()) };
        if open.planned.fault == Fault::LateLearner && step == 0 {
            // The line is as wide as the others from now on.
            for remedy in &open.remedies {
                if let Remedy::Lift(laid) = remedy {
                    self.lift(laid)?;
                }
            }
            return Ok(());
        }
        let Some(through) = self.others(added).first().copied() else {
            return Ok(());
        };
        let promoted = timeout(CALL_DEADLINE, self.cluster.promote_member(through, added)).await;
        if let Ok(Ok(_)) = promoted {
            self.learners.remove(&added);
            self.tell_addresses();
            open.proofs.push("promoted".to_owned());
        }
        Ok(())
    }

    /// Removes a member that was added, or leaves it if it may vote and the others do
    /// not let it go.
    pub(super) async fn shrink(&mut self, added: usize) -> Option<String> {
        if self.removed.contains(&added) {
            return Some("removed before".to_owned());
        }
        self.remove(added).await.then(|| "removed".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::super::tests::of;
    use quoin_tests::{
        cluster::{Cluster, Options},
        wait,
    };

    /// Soak seed 640067.
    #[tokio::test]
    async fn a_removal_without_an_answer_may_be_carried_out() {
        let mut nemesis = of(Cluster::start(Options::new(5)).await.unwrap());
        let (stays, ends, is_down) = (2, 3, 4);
        for member in [stays, ends, is_down] {
            assert_eq!(nemesis.remove(member).now_or_never(), None);
        }
        nemesis.cluster.kill(is_down).unwrap();
        for member in [is_down, ends] {
            nemesis.cluster.remove_member(0, member).await.unwrap();
        }
        let process = nemesis.cluster.process(ends).unwrap();
        process.wait_ended(wait::DEADLINE).await.unwrap();
        nemesis.note_crash(ends);
        nemesis.run(&[]).await.unwrap();
        nemesis.recovered(wait::DEADLINE).await.unwrap();
        assert_eq!(nemesis.problems, Vec::<String>::new());
        assert_eq!(nemesis.removed, [ends, is_down].into());

        // Any other end is still a crash.
        nemesis.cluster.process(stays).unwrap().kill().unwrap();
        nemesis.note_crash(stays);
        assert_eq!(nemesis.problems.len(), 1);
    }
}
