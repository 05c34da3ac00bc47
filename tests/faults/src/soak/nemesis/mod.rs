//! Does to a cluster what the plan says, and puts it right again.
//!
//! Each group of faults is a file here. A fault leaves remedies behind, which are
//! carried out when it ends and touch nothing that another fault has done: who is
//! down or stopped is counted (`holds`), trouble on wires and loads are lifted one
//! by one. Every fault shows that it had its effect, see [`Span::proof`].

mod degraded;
mod excused;
mod failpoint;
mod holds;
mod interposed;
mod load;
mod maintenance;
mod membership;
mod network;
mod overload;
mod process;
mod recovery;
mod rot;
mod snapshots;
mod span;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quoin_tests::{
    cluster::{Cluster, Member},
    interpose::Felt,
    wires::{End, Laid, Trouble, Way},
};
use tokio::time::{Instant, sleep_until, timeout};

use self::{excused::Excused, holds::Holds, load::Load, recovery::Measuring, rot::Rot};
pub use self::{
    recovery::{RECOVERY_GOAL, Recovery},
    span::Span,
};
use super::{
    addresses::Addresses,
    admin,
    delays::Delays,
    fault::{Fault, Group},
    means::Means,
    plan::{Moment, Planned, moments},
    recorder::Recorder,
    told::Told,
};
use crate::{Error, Result, failpoints::Case};

/// How long a call about the cluster may take.
const CALL_DEADLINE: Duration = Duration::from_secs(10);

/// What puts a fault right.
#[derive(Debug)]
enum Remedy {
    /// Starts a member that this fault holds down.
    Start(usize),
    /// Lets a member go on that this fault has stopped.
    Resume(usize),
    /// Lifts trouble.
    Lift(Arc<Laid>),
    /// Ends a load.
    Stop(Load),
    /// Removes a member that this fault has added.
    Shrink(usize),
    /// Starts a member whose files this fault has damaged.
    Rotten(usize),
    /// Takes a fault of a member's disk or clock away; with what it had felt before.
    Interposed(usize, Fault, Felt),
    /// Disarms a failpoint of a member; with how often it had acted before.
    Disarm(usize, Case, usize),
}

/// A fault that goes on.
#[derive(Debug)]
struct Open {
    planned: Planned,
    span: Span,
    /// Whom it meets.
    member: usize,
    remedies: Vec<Remedy>,
    proofs: Vec<String>,
    /// How far it puts the member's clock off.
    shift_nanoseconds: i64,
}

/// How a fault has begun.
#[derive(Debug, Default)]
struct Begun {
    /// To whom it happens, in words.
    whom: String,
    remedies: Vec<Remedy>,
    /// What shows that it happens, if that is known already.
    proofs: Vec<String>,
}

impl Begun {
    /// It is a call, which is over already.
    fn ask(&mut self, asked: admin::Asked) {
        self.whom = asked.whom;
        self.proofs.extend(asked.is_done.then(|| "done".to_owned()));
    }
}

/// A cluster and what is wrong with it.
#[derive(Debug)]
pub struct Nemesis {
    /// The cluster.
    pub cluster: Cluster,
    /// Everything that was done, in the order of its end.
    pub spans: Vec<Span>,
    /// How soon the cluster served again.
    pub recoveries: Vec<Recovery>,
    /// What must not happen, whatever is done to a cluster.
    pub problems: Vec<String>,
    means: Means,
    /// What links and syncs take without any fault.
    delays: Delays,
    recorder: Arc<Recorder>,
    told: Told,
    addresses: Addresses,
    /// Members that are gone for good.
    removed: BTreeSet<usize>,
    /// Members that may have been added, without a process.
    doubtful: BTreeSet<usize>,
    /// Members whose removal got no answer: it may be carried out at any time.
    leaving: BTreeSet<usize>,
    /// When the last member was added.
    added_at: Option<Instant>,
    /// Members without a vote: they do not serve.
    learners: BTreeSet<usize>,
    holds: Holds,
    /// By position in the plan.
    open: BTreeMap<usize, Open>,
    measuring: Option<Measuring>,
    rot: Rot,
    /// Members that had a reason to end by themselves, and may do so yet.
    excused: Excused,
    /// The store has been made large enough that a snapshot takes time.
    is_filled: bool,
}

impl Nemesis {
    /// One for `cluster`.
    #[must_use]
    pub fn new(
        cluster: Cluster,
        means: Means,
        recorder: Arc<Recorder>,
        told: Told,
        addresses: Addresses,
    ) -> Self {
        Self {
            cluster,
            spans: Vec::new(),
            recoveries: Vec::new(),
            problems: Vec::new(),
            means,
            delays: Delays::None,
            recorder,
            told,
            addresses,
            removed: BTreeSet::new(),
            doubtful: BTreeSet::new(),
            leaving: BTreeSet::new(),
            added_at: None,
            learners: BTreeSet::new(),
            holds: Holds::default(),
            open: BTreeMap::new(),
            measuring: None,
            rot: Rot::default(),
            excused: Excused::default(),
            is_filled: false,
        }
    }

    /// Carries a plan out and puts everything right at its end.
    ///
    /// # Errors
    /// A process cannot be started or reached.
    pub async fn run(&mut self, plan: &[Planned]) -> Result<()> {
        let mut started = Instant::now();
        for (at, moment, position) in moments(plan) {
            sleep_until(started + at).await;
            let began = Instant::now();
            self.see_who_left();
            match (moment, plan.get(position)) {
                (Moment::Begin, Some(planned)) => self.begin(position, *planned).await?,
                (Moment::Step(step), _) => self.step(position, step).await?,
                _ => self.end(position).await?,
            }
            // What took long moves the rest: no fault becomes shorter by it.
            started += began.elapsed();
        }
        let before = self.at_hand();
        self.settle().await?;
        if self.at_hand() != before {
            self.measure_again();
        }
        Ok(())
    }

    async fn begin(&mut self, position: usize, planned: Planned) -> Result<()> {
        self.stop_measuring();
        let from = self.recorder.now();
        let running = self.at_hand();
        let one = running.get(planned.choice % running.len().max(1)).copied();
        let Some(one) = one else { return Ok(()) };
        let member = match planned.fault {
            Fault::KillLeader | Fault::PauseLeader | Fault::IsolateLeader | Fault::RemoveLeader => {
                self.leader().await.unwrap_or(one)
            }
            // Two that follow have nothing to say to each other.
            Fault::Bridge => self.leader().await.unwrap_or(one),
            _ => one,
        };
        let begun = match planned.fault.group() {
            Group::Process => self.begin_process(&planned, member, &running).await?,
            Group::Network => self.begin_network(&planned, member, &running)?,
            Group::Maintenance => self.begin_maintenance(&planned, member, &running).await?,
            Group::Membership => self.begin_membership(&planned, member).await,
            Group::Overload => self.begin_overload(&planned).await,
            Group::Rot => self.begin_rot(&planned, member)?,
            Group::Disk | Group::Clock => self.begin_interposed(&planned, member)?,
        };
        let span = Span {
            fault: planned.fault,
            whom: begun.whom,
            from,
            to: from,
            proof: None,
        };
        let open = Open {
            planned,
            span,
            member,
            remedies: begun.remedies,
            proofs: begun.proofs,
            shift_nanoseconds: 0,
        };
        let mut open = open;
        if planned.fault.group() == Group::Clock {
            self.jump(&mut open, 0);
        }
        self.open.insert(position, open);
        if matches!(planned.fault.group(), Group::Clock | Group::Disk) {
            self.interpose_all()?;
        }
        Ok(())
    }

    async fn step(&mut self, position: usize, step: u32) -> Result<()> {
        let Some(mut open) = self.open.remove(&position) else {
            return Ok(());
        };
        let done = match open.planned.fault {
            Fault::Flap | Fault::SnapshotStorm => self.toggle(&mut open),
            Fault::KillStarting => self.kill_while_it_starts(&mut open, step).await,
            Fault::KillSending => self.kill_while_it_sends(&mut open, step).await,
            Fault::Rolling | Fault::RollingBuilds => self.roll(&mut open, step).await,
            Fault::Learner | Fault::LateLearner => self.promote(&mut open, step).await,
            Fault::ClockJumps => {
                self.jump(&mut open, step + 1);
                Ok(())
            }
            _ => Ok(()),
        };
        let (member, fault) = (open.member, open.planned.fault);
        self.open.insert(position, open);
        if fault == Fault::ClockJumps {
            self.interpose(member)?;
        }
        done
    }

    async fn end(&mut self, position: usize) -> Result<()> {
        let Some(mut open) = self.open.remove(&position) else {
            return Ok(());
        };
        self.check_available(open.planned.fault).await;
        self.prove_snapshots(&mut open);
        for remedy in std::mem::take(&mut open.remedies) {
            self.remedy(remedy, &mut open.proofs).await?;
        }
        let mut span = open.span;
        span.to = self.recorder.now();
        let proof = open.proofs.join(", ");
        let essential = span.fault.essential().unwrap_or_default();
        span.proof = (!proof.is_empty() && proof.contains(essential)).then_some(proof);
        if self.open.is_empty() {
            self.measure(span.fault);
        }
        self.spans.push(span);
        Ok(())
    }

    async fn remedy(&mut self, remedy: Remedy, proofs: &mut Vec<String>) -> Result<()> {
        match remedy {
            Remedy::Start(member) => self.let_up(member)?,
            Remedy::Resume(member) => self.let_go(member)?,
            Remedy::Lift(laid) => proofs.extend(self.lift(&laid)?),
            Remedy::Stop(load) => proofs.extend(self.stop(load).await),
            Remedy::Shrink(member) => proofs.extend(self.shrink(member).await),
            Remedy::Rotten(member) => proofs.extend(self.start_rotten(member).await?),
            Remedy::Interposed(member, fault, before) => {
                proofs.extend(self.heal(member, fault, before).await?);
            }
            Remedy::Disarm(member, case, before) => {
                proofs.extend(self.disarm(member, case, before).await?);
            }
        }
        Ok(())
    }

    /// Makes trouble for as long as a fault goes on.
    fn trouble(&self, ways: Vec<Way>, trouble: Trouble) -> Result<Remedy> {
        Ok(Remedy::Lift(self.cluster.wires()?.trouble(ways, trouble)))
    }

    /// Ends trouble; tells whether anybody met it.
    fn lift(&self, laid: &Laid) -> Result<Option<String>> {
        self.cluster.wires()?.lift(laid);
        let bites = laid.bites();
        Ok((bites > 0).then(|| format!("met {bites} times")))
    }

    /// What others than the faults have to be done before the end.
    async fn settle(&mut self) -> Result<()> {
        self.settle_leaving().await;
        self.settle_excused().await?;
        if !self.forget_doubtful().await {
            let names = format!("{:?}", self.doubtful);
            return Err(Error::malformed(names, "members that cannot be removed"));
        }
        self.settle_rot().await?;
        for learner in self.learners.clone() {
            if self.shrink(learner).await.is_none() {
                let name = format!("m{learner}");
                return Err(Error::malformed(name, "a learner that cannot be removed"));
            }
        }
        Ok(())
    }

    /// Waits until every member that is not gone serves.
    ///
    /// # Errors
    /// One has ended, or does not serve in time.
    pub async fn recovered(&mut self, within: Duration) -> Result<()> {
        self.await_measured(within).await;
        self.settle_excused().await?;
        for member in self.at_hand() {
            let ready = timeout(within, self.cluster.wait_member_ready(member));
            let late = |_elapsed| Error::Timeout {
                what: format!("m{member} to serve after the faults"),
                waited: within,
                seen: "no answer".to_owned(),
            };
            ready.await.map_err(late)??;
        }
        Ok(())
    }

    /// Whether a member has a reason to end by itself.
    fn may_end(&self, member: usize) -> bool {
        let mut open = self.open.values().filter(|open| open.member == member);
        self.excused.has(member)
            || self.rot.is_suspect(member)
            || open.any(|open| open.planned.fault.may_end())
    }

    /// Members that run and belong to the cluster.
    fn at_hand(&self) -> Vec<usize> {
        let running = self.cluster.running().into_iter();
        running
            .filter(|member| !self.removed.contains(member))
            .collect()
    }

    /// All other members that run.
    fn others(&self, than: usize) -> Vec<usize> {
        let at_hand = self.at_hand().into_iter();
        at_hand.filter(|member| *member != than).collect()
    }

    /// Clients go to all members that are not gone.
    fn tell_addresses(&self) {
        let members = 0..self.cluster.members_count();
        let serving = members
            .filter(|member| !self.removed.contains(member) && !self.learners.contains(member));
        let members = serving.filter_map(|member| self.cluster.member(member).ok());
        self.addresses.set(members.map(Member::wired_url).collect());
    }

    /// The leader, as somebody who answers names it.
    async fn leader(&self) -> Option<usize> {
        let at_hand = self.at_hand();
        let urls: Vec<_> = at_hand.iter().map(|one| self.cluster.url(*one)).collect();
        let (leader, _) = admin::leader(&urls).await;
        leader.and_then(|position| at_hand.get(position).copied())
    }
}

/// One end of a wire.
fn member(position: usize) -> End {
    End::Member(position)
}

#[cfg(test)]
mod tests {
    use super::*;
    use super::{excused::Due, rot::Decision};
    use quoin_tests::cluster::Options;

    /// One for a cluster without members.
    fn of_nobody() -> Nemesis {
        let options = Options::new(0).binary(Some("none".into()));
        of(Cluster::prepare(options).unwrap())
    }

    pub(super) fn of(cluster: Cluster) -> Nemesis {
        Nemesis::new(
            cluster,
            Means::default(),
            Arc::default(),
            Told::new(0),
            Addresses::new(Vec::new()),
        )
    }

    /// A fault that goes on.
    fn open(fault: Fault) -> Open {
        Open {
            planned: Planned {
                fault,
                choice: 0,
                from: Duration::ZERO,
                to: Duration::ZERO,
            },
            span: Span {
                fault,
                whom: String::new(),
                from: 0,
                to: 0,
                proof: None,
            },
            member: 0,
            remedies: Vec::new(),
            proofs: Vec::new(),
            shift_nanoseconds: 0,
        }
    }

    #[tokio::test]
    async fn a_damaged_member_that_neither_serves_nor_refuses_is_a_problem() {
        let mut nemesis = of_nobody();
        let served = nemesis.conclude(2, Some(Decision::Serves)).await.unwrap();
        assert_eq!(served.as_deref(), Some("nobody needed them"));
        nemesis.open.insert(0, open(Fault::Halves));
        assert_eq!(nemesis.conclude(2, None).await.unwrap(), None);
        assert_eq!(nemesis.problems, Vec::<String>::new());
        nemesis.open.clear();
        assert_eq!(nemesis.conclude(2, None).await.unwrap(), None);
        let problem = "m2 neither serves nor refuses after 30s";
        assert_eq!(nemesis.problems, [problem]);
    }

    #[test]
    fn a_member_that_runs_on_after_a_failed_sync_is_a_problem() {
        let mut nemesis = of_nobody();
        nemesis.excuse(1, Due::May);
        nemesis.open.insert(0, open(Fault::Pause));
        nemesis.excuse(2, Due::Must);
        assert_eq!(nemesis.problems, Vec::<String>::new());
        assert!(nemesis.may_end(1) && nemesis.may_end(2) && !nemesis.may_end(3));
        nemesis.open.clear();
        nemesis.excuse(2, Due::Must);
        let problem = "m2 still runs 30s after a sync of its files failed";
        assert_eq!(nemesis.problems, [problem]);
    }
}
