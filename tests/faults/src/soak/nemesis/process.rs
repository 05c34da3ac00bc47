//! Processes that end, stop and start.

use std::{fs, time::Duration};

use quoin_tests::wait;
use tokio::time::{sleep, timeout};

use super::{Begun, Nemesis, Open, Remedy};
use crate::{
    Result,
    soak::{fault::Fault, means::Server, plan::Planned},
};

/// How long a member may take to end when it is asked to, while other faults go on;
/// it is killed then.
const END_DEADLINE: Duration = Duration::from_secs(5);

/// The same for etcd, which gives streams that are open seven seconds, and promises
/// nothing about it.
const ETCD_END_DEADLINE: Duration = Duration::from_secs(10);

/// A process has stopped when all its threads have.
const STOP_DEADLINE: Duration = Duration::from_millis(300);

/// How long a rolling restart waits for a member before it goes on to the next one.
const ROLL_DEADLINE: Duration = Duration::from_secs(3);

/// The line with which a member says that it serves.
const SERVES: &str = "ready to serve client requests";

/// A start that is cut off is so long at most.
const START_MAX_MILLIS: usize = 400;

impl Nemesis {
    pub(super) async fn begin_process(
        &mut self,
        planned: &Planned,
        target: usize,
        running: &[usize],
    ) -> Result<Begun> {
        let mut begun = Begun {
            whom: format!("m{target}"),
            ..Begun::default()
        };
        match planned.fault {
            Fault::Failpoint => return self.arm(planned, target).await,
            Fault::Pause | Fault::PauseLeader => {
                self.hold_still(target)?;
                let stopped = wait::until("a stopped process", STOP_DEADLINE, async || {
                    self.is_stopped(target).ok_or("running")
                });
                begun.proofs.extend(stopped.await.ok());
                begun.remedies.push(Remedy::Resume(target));
            }
            Fault::Terminate => {
                self.hold_down(target);
                begun.proofs.push(self.terminate(target).await?);
                begun.remedies.push(Remedy::Start(target));
            }
            Fault::Rolling | Fault::RollingBuilds => "all".clone_into(&mut begun.whom),
            Fault::KillAll => {
                "all".clone_into(&mut begun.whom);
                for member in running {
                    self.take_down(*member, &mut begun)?;
                }
            }
            Fault::KillSending => {
                self.fill().await;
                begun.remedies.push(self.write_much());
                self.take_down(target, &mut begun)?;
                begun.proofs.clear();
            }
            _ => {
                self.take_down(target, &mut begun)?;
                if planned.fault == Fault::KillStarting {
                    // The first end is not one during a start.
                    begun.proofs.clear();
                }
            }
        }
        Ok(begun)
    }

    fn take_down(&mut self, member: usize, begun: &mut Begun) -> Result<()> {
        self.hold_down(member);
        begun.proofs.extend(self.kill(member)?);
        begun.remedies.push(Remedy::Start(member));
        Ok(())
    }

    /// SIGKILL. Who has ended before has done so by itself.
    pub(super) fn kill(&mut self, member: usize) -> Result<Option<String>> {
        let may_end = self.may_end(member);
        let Ok(process) = self.cluster.process(member) else {
            return Ok(None);
        };
        let killed = match process.ended() {
            None => Some("killed".to_owned()),
            Some(_) if may_end => None,
            Some(_) => {
                let error = process.ended_error();
                self.problems.push(error.to_string());
                None
            }
        };
        self.cluster.kill(member)?;
        Ok(killed)
    }

    /// Notes that a member has ended by itself without a reason, before it is started anew
    /// or replaced. One that was added may have given up joining.
    pub(super) fn note_crash(&mut self, member: usize) {
        let may_end = self.may_end(member) || self.has_left(member);
        let is_founder = member < self.means.members_count;
        let Ok(process) = self.cluster.process(member) else {
            return;
        };
        // Only who is called to account is waited for: the others can still be signalled.
        let has_to_run = !may_end && (is_founder || process.output().contains(SERVES));
        if has_to_run && process.ended().is_some() {
            let error = process.ended_error();
            self.problems.push(error.to_string());
        }
    }

    /// SIGTERM, and SIGKILL for who does not end while other faults keep it from that.
    async fn terminate(&mut self, member: usize) -> Result<String> {
        self.note_crash(member);
        let is_prompt = self.means.server == Server::Quoin;
        let deadline = if is_prompt {
            END_DEADLINE
        } else {
            ETCD_END_DEADLINE
        };
        // One that is stopped would never end.
        self.cluster.process(member)?.resume()?;
        let process = self.cluster.process(member)?;
        process.terminate()?;
        let ended = process.wait_ended(deadline).await;
        let is_ended = ended.is_ok();
        if !is_ended && self.open.is_empty() && is_prompt {
            let problem = format!("m{member} did not end {END_DEADLINE:?} after SIGTERM");
            self.problems.push(problem);
        }
        self.cluster.kill(member)?;
        let how = if is_ended {
            "ended"
        } else {
            "had to be killed"
        };
        Ok(how.to_owned())
    }

    /// What the system says of a process that does not run.
    fn is_stopped(&mut self, member: usize) -> Option<String> {
        let id = self.cluster.process(member).ok()?.id();
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        let (_, state) = stat.rsplit_once(") ")?;
        state.starts_with('T').then(|| "stopped".to_owned())
    }

    /// Starts a member and kills it before it serves.
    pub(super) async fn kill_while_it_starts(&mut self, open: &mut Open, step: u32) -> Result<()> {
        let member = open.member;
        let is_held_twice = !self.is_held_by(open);
        if self.removed.contains(&member) || is_held_twice {
            return Ok(());
        }
        self.start_anew(member)?;
        let step = usize::try_from(step).unwrap_or(0) + 1;
        let millis = open.planned.choice.wrapping_mul(37 * step) % START_MAX_MILLIS;
        sleep(Duration::from_millis(u64::try_from(millis).unwrap_or(0))).await;
        let Ok(process) = self.cluster.process(member) else {
            return Ok(());
        };
        let serves = process.output().contains(SERVES);
        let killed = self.kill(member)?;
        if killed.is_some() && !serves {
            open.proofs.push(format!("after {millis} ms"));
        }
        Ok(())
    }

    /// Whether a fault alone holds its member down.
    pub(super) fn is_held_by(&self, open: &Open) -> bool {
        let mut held = open.remedies.iter();
        held.any(|remedy| matches!(remedy, Remedy::Start(member) if *member == open.member))
            && self.holds.is_held_once(open.member)
    }

    /// Restarts the next member, with the other build if that is the fault.
    pub(super) async fn roll(&mut self, open: &mut Open, step: u32) -> Result<()> {
        let at_hand = self.at_hand();
        let step = usize::try_from(step).unwrap_or(0);
        let turn = open.planned.choice + step;
        let next = at_hand.get(turn % at_hand.len().max(1)).copied();
        let (Some(member), true) = (next, step < at_hand.len()) else {
            return Ok(());
        };
        let how = self.terminate(member).await?;
        if open.planned.fault == Fault::RollingBuilds {
            let is_other = self.cluster.member(member)?.binary.is_some();
            let other = self.means.other_binary.clone().filter(|_| !is_other);
            self.cluster.set_member_binary(member, other)?;
        }
        self.start(member)?;
        open.proofs.push(format!("m{member} {how}"));
        if self.cluster.process(member).is_ok() {
            // Late is not wrong here: other faults may go on.
            let _ = timeout(ROLL_DEADLINE, self.cluster.wait_member_ready(member)).await;
        }
        Ok(())
    }
}
