//! Conditions that may slow a cluster down but must not stop it: a round's constant delays,
//! and the check that members serve during `all-disks-slow` and `one-way-dial`.

use std::time::Duration;

use quoin_tests::wires::{Line, Trouble, between};
use tokio::{task::JoinSet, time::timeout};

use super::{CALL_DEADLINE, Nemesis, recovery::wait_served};
use crate::{
    Result,
    soak::{delays::Delays, fault::Fault, means::Server},
};

/// Time for several elections on slow disks.
const SERVE_DEADLINE: Duration = Duration::from_secs(30);

impl Nemesis {
    /// Delays the links and syncs of all members, future ones included. Call it once.
    ///
    /// # Errors
    /// The cluster has no wires, or a control file cannot be written.
    pub fn set_delays(&mut self, delays: Delays) -> Result<()> {
        self.delays = delays;
        self.positions().try_for_each(|member| self.delay(member))
    }

    /// Delays a member's syncs, and its links to the members at lower positions.
    pub(super) fn delay(&self, member: usize) -> Result<()> {
        if self.delays != Delays::None {
            let line = Trouble::Line(Line {
                delay: self.delays.round_trip() / 2,
                jitter: Duration::ZERO,
                loss_percent: 0,
                rate: None,
            });
            let wires = self.cluster.wires()?;
            wires.trouble(between(member, 0..member), line);
        }
        match self.cluster.member(member)?.control {
            Some(_) => self.interpose(member),
            None => Ok(()),
        }
    }

    /// Prolongs a fault that is about to end until enough members answer a linearizable read,
    /// and reports a problem if they do not.
    pub(super) async fn check_available(&mut self, fault: Fault) {
        let mut voters = self.at_hand();
        voters.retain(|member| !self.learners.contains(member));
        let needed_count = match fault {
            Fault::AllDisksSlow => voters.len() / 2 + 1,
            Fault::OneWayDial => voters.len(),
            _ => return,
        };
        if self.may_be_unavailable() {
            return;
        }
        let probe = |member: &usize| wait_served(self.cluster.url(*member), CALL_DEADLINE);
        let mut probes: JoinSet<()> = voters.iter().map(probe).collect();
        let mut served_count = 0;
        let served = timeout(SERVE_DEADLINE, async {
            while served_count < needed_count && probes.join_next().await.is_some() {
                served_count += 1;
            }
        });
        if served.await.is_err() {
            self.problems.push(format!(
                "only {served_count} of {} members served within {SERVE_DEADLINE:?} of {fault}",
                voters.len()
            ));
        }
    }

    /// Whether something other than the ending fault can keep a member from serving.
    fn may_be_unavailable(&self) -> bool {
        let has_other_build =
            self.means.server == Server::Etcd || self.means.other_binary.is_some();
        // A joiner has to dial its peers for the member list.
        let has_joiner = self
            .added_at
            .is_some_and(|at| at.elapsed() < SERVE_DEADLINE);
        has_other_build
            || has_joiner
            || !(self.open.is_empty() && self.doubtful.is_empty() && self.leaving.is_empty())
            || self.positions().any(|member| self.may_end(member))
    }
}
