//! One of the product's failpoints, armed for a while.

use std::time::Duration;

use tokio::time::timeout;

use super::{Begun, Nemesis, Remedy, excused::Due, interposed::END_DEADLINE};
use crate::{
    Result,
    failpoints::{Case, Deed, Scene, all_cases, arm, disarm, scene_of},
    soak::plan::Planned,
};

/// How long a member may take to be armed, while other faults go on.
const ARM_DEADLINE: Duration = Duration::from_secs(1);

/// One of the cases that a member comes to while it serves. The others need a start, a tool or
/// a snapshot at the right moment, which `faults failpoints` stages.
fn chosen(choice: usize) -> Option<Case> {
    let mut cases = all_cases();
    cases.retain(|case| scene_of(case.point.name) == Scene::Steady);
    cases.get(choice.checked_rem(cases.len())?).copied()
}

impl Nemesis {
    pub(super) async fn arm(&mut self, planned: &Planned, target: usize) -> Result<Begun> {
        let mut begun = Begun::default();
        let Some(case) = chosen(planned.choice) else {
            return Ok(begun);
        };
        begun.whom = format!("m{target} at {case}");
        let before = self.acted_count(target, &case);
        let armed = arm(&self.cluster, target, case.point.name, case.deed.actions());
        // Whoever is down or stopped is not armed.
        if let Ok(Ok(())) = timeout(ARM_DEADLINE, armed).await {
            begun.remedies.push(Remedy::Disarm(target, case, before));
        }
        Ok(begun)
    }

    /// Ends it; starts a member that was killed, or ended for an error.
    pub(super) async fn disarm(
        &mut self,
        member: usize,
        case: Case,
        before: usize,
    ) -> Result<Option<String>> {
        let name = case.point.name;
        let disarmed = timeout(ARM_DEADLINE, disarm(&self.cluster, member, name)).await;
        if disarmed.is_err() {
            // It is stopped, and still armed when it goes on.
            self.excuse(member, Due::May);
        }
        let acted_count = self.acted_count(member, &case).saturating_sub(before);
        if acted_count == 0 {
            return Ok(None);
        }
        let within = match case.ends_process() {
            true => END_DEADLINE,
            false => Duration::ZERO,
        };
        let ended = self.revive(member, None, within).await?;
        if ended.is_none() && case.deed == Deed::Error {
            self.excuse(member, Due::May);
        }
        Ok(Some(ended.unwrap_or_else(|| "acted".to_owned())))
    }

    /// Lines in which a member says that the place has acted.
    fn acted_count(&self, member: usize, case: &Case) -> usize {
        let Ok(member) = self.cluster.member(member) else {
            return 0;
        };
        let log = std::fs::read(&member.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        log.matches(&case.proof()).count()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn plans_arm_what_a_serving_member_comes_to_and_nothing_else() {
        let armed = (0..all_cases().len()).filter_map(chosen);
        let armed: BTreeSet<_> = armed.map(|case| case.point.name).collect();
        for name in ["wal-append-before-sync", "apply-before-commit"] {
            assert!(armed.contains(name), "{name}");
        }
        for name in ["wal-open-before-remove", "raft-repair-before-fetch"] {
            assert!(quoin_failpoint::find(name).is_some(), "{name}");
            assert!(!armed.contains(name), "{name}");
        }
    }
}
