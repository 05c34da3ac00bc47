//! One run: the members, their clients and the faults, step by step.
//!
//! A step lets a few milliseconds pass: what is due arrives, every member runs for
//! that long in an order that is drawn, then the clients do, then the oracle looks at
//! those that have not slept through it (`stepped`).
//! Nothing passes from one member to another within a step. What faults do to it is in
//! `strike`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quoin_raft::StopReason;
use quoin_raft::storage::Loss;
use quoin_server::bootstrap::SimulatedMember as Running;

use super::changes::Changes;
use super::clients::{Clients, Workloads};
use super::judge::{Times, judge};
use super::ledger::IDS_PER_CLUSTER;
use super::managed::Managed;
use super::member::{SimulatedMember, identity};
use super::nemesis::{self, DISCARD_MAX, Fault, Kinds};
use super::network::{Network, Weather};
use super::oracle::Oracle;
use super::random::Random;
use super::record::Record;
use super::surroundings::Surroundings;
use super::{Outcome, Settings, Situation, process};

/// Everything of a run.
pub(super) struct World {
    seed: u64,
    /// What the run begins with.
    field: Option<Situation>,
    /// The least that a quorum can be in this run.
    pub(super) quorum_min: usize,
    pub(super) record: Record,
    oracle: Oracle,
    pub(super) network: Network,
    pub(super) around: Surroundings,
    pub(super) members: BTreeMap<u64, SimulatedMember>,
    pub(super) managed: Managed,
    pub(super) clients: Clients,
    pub(super) random: Random,
    pub(super) kinds: Kinds,
    /// Milliseconds of a step.
    pub(super) step: u64,
    /// By how much timers may be late, but for those of disks.
    pub(super) slack: Duration,
    pub(super) next_id: u64,
    pub(super) next_fault: u64,
    /// Longest time between two faults.
    fault_gap_max: u64,
    /// Members that come back, and when.
    returns: BTreeMap<u64, u64>,
    /// Members that crash once their disk has failed, or at the latest then; what
    /// their disk loses and when they come back.
    pub(super) dying: BTreeMap<u64, (u64, Loss, u64)>,
    /// Members that stand still, until when and for how long already.
    pub(super) paused: BTreeMap<u64, (u64, u64)>,
    /// Speed of clocks, in 1000.
    pub(super) clocks: BTreeMap<u64, u64>,
    /// Members whose disk was made to fail since their start.
    pub(super) excused: BTreeSet<u64>,
    /// What a disk was asked before is not answered earlier than this.
    pub(super) hung_until: u64,
}

impl World {
    pub(super) fn new(seed: u64, settings: &Settings) -> std::io::Result<Self> {
        let record = Record::new(settings.is_told);
        Self::observed_by(seed, settings, record.clone(), Oracle::new(record))
    }

    /// A cluster of a pair has no situation of the field, and no faults until `next_fault` is set.
    pub(super) fn observed_by(
        seed: u64,
        settings: &Settings,
        record: Record,
        oracle: Oracle,
    ) -> std::io::Result<Self> {
        let (mut random, is_alone) = (Random::new(seed), !oracle.ledger().is_pair);
        let has_faults = is_alone && !settings.is_calm;
        let mut around = Surroundings::of_seed(seed, settings, &record, &oracle, &mut random)?;
        let count = random.pick(&[1, 3, 3, 3, 3, 4, 5, 5]).unwrap_or(3);
        let drawn = Situation::OF_THE_FIELD.get((seed % FIELD_SEEDS) as usize);
        let field = settings.situation.or(drawn.copied().filter(|_| has_faults));
        let field = field.filter(|field| Situation::OF_THE_FIELD.contains(field));
        around.begin_with(field);
        let count = if settings.is_calm { 3 } else { count };
        let is_managed = settings.situation == Some(Situation::Managed);
        let count = if field.is_some() || is_managed {
            count.max(3)
        } else {
            count
        };
        let first_id = 1 + oracle.side as u64 * IDS_PER_CLUSTER;
        let ids = first_id..first_id + count;
        let founders: Vec<_> = ids.clone().map(identity).collect();
        let mut members = BTreeMap::new();
        for id in ids {
            let member = SimulatedMember::new(id, founders.clone(), around.clone(), random.fork());
            member.pace.set_latency(random.between(0, 8));
            members.insert(id, member);
            oracle.changed_members(id, true);
        }
        let clients = Clients::start(
            record.clone(),
            oracle.clone(),
            around.hosts.clone(),
            settings.plant,
            if is_alone {
                Workloads::of(seed)
            } else {
                Workloads::default()
            },
            random.fork(),
        )?;
        let mut kinds = Kinds::draw(&mut random);
        kinds.members |= is_managed;
        // Removals leave two members, of which one may not vote yet.
        let quorum_min = if kinds.members {
            1
        } else {
            members.len() / 2 + 1
        };
        Ok(Self {
            seed,
            field,
            quorum_min,
            record,
            oracle,
            network: around.network.clone(),
            around,
            managed: Managed::default(),
            members,
            clients,
            kinds,
            step: random.pick(&[1, 3, 6, 10]).unwrap_or(3),
            slack: slack(seed),
            next_id: first_id + count,
            next_fault: if has_faults { 3000 } else { u64::MAX },
            fault_gap_max: random.between(500, 8000),
            returns: BTreeMap::new(),
            dying: BTreeMap::new(),
            paused: BTreeMap::new(),
            clocks: BTreeMap::new(),
            excused: BTreeSet::new(),
            hung_until: 0,
            random,
        })
    }

    /// Runs to the end, or to the first violation.
    pub(super) fn run(mut self, settings: &Settings) -> Outcome {
        if settings.situation == Some(Situation::Strangers) {
            self.create_strangers();
        }
        if settings.situation == Some(Situation::Managed) {
            self.manage();
            if !settings.is_calm {
                (self.next_fault, self.fault_gap_max) = (1, self.fault_gap_max / 3);
            }
        }
        self.start();
        if let Some(situation) = self.field {
            let next_fault = std::mem::replace(&mut self.next_fault, u64::MAX);
            self.endure(situation);
            self.next_fault = next_fault;
        }
        let trouble = settings.trouble_seconds * 1000;
        let trouble = self.random.between(trouble / 2, trouble);
        self.run_until(self.record.now() + trouble, |_| false);
        self.heal();
        self.expect_all_hosts_to_vote();
        if self.kinds.network && !settings.is_calm {
            // Comes last, because any later crash, cut or election frees a stalled follower.
            self.strike(Fault::Discard { time: DISCARD_MAX });
            self.run_until(self.record.now() + DISCARD_MAX, |_| false);
        }
        let before = self.clients.counts().0;
        let calm = self.record.now();
        let served = self.run_until(calm + RECOVERY_MAX, |world| {
            world.record.now() > calm + CALM_MIN && world.clients.counts().0 > before
        });
        if !served {
            self.record
                .violated(|| "no write was acknowledged after all faults were healed".into());
        }
        if self.seed % CHURNED_SEEDS == 2 && !settings.is_calm {
            self.end_under_churn();
        }
        self.clients.end();
        let ended = self.record.now() + LAST_ANSWERS;
        self.run_until(ended + RECOVERY_MAX, |world| {
            world.record.now() > ended && world.leader().is_some()
        });
        self.outwait_full_store();
        self.hide_strangers();
        match settings.situation {
            Some(Situation::LatePut) => self.begin_late_put(),
            Some(Situation::LostFrames) => self.lose_last_frames(ended + RECOVERY_MAX),
            _ => {}
        }
        self.run_until(ended + RECOVERY_MAX, |world| {
            let archive = world.around.archive.as_ref();
            world.is_settled() && archive.is_none_or(|archive| archive.settled(calm).is_ok())
        });
        if self.record.violation().is_none() {
            if self.is_settled() {
                self.judge(calm);
            } else {
                self.record.violated(|| self.unsettled());
            }
        }
        if self.is_managed() {
            self.lose_all_disks();
        }
        self.outcome(&self.clients)
    }

    pub(super) fn start(&mut self) {
        self.members.values_mut().for_each(SimulatedMember::start);
    }

    /// Steps until `until` or until it `is_over`, which is returned.
    pub(super) fn run_until(&mut self, until: u64, is_over: impl Fn(&Self) -> bool) -> bool {
        while self.record.now() < until && self.record.violation().is_none() {
            if is_over(self) {
                return true;
            }
            self.step();
        }
        self.record.violation().is_some()
    }

    fn step(&mut self) {
        let now = self.record.now() + self.step;
        let ran = self.run_members(now);
        self.clients
            .run(Duration::from_millis(self.step), self.slack);
        self.inspect(now, &ran);
    }

    /// Advances the faults, the network and the members to `now`. Returns the members that ran.
    pub(super) fn run_members(&mut self, now: u64) -> Vec<u64> {
        self.record.set_now(now);
        process::set_now(now * 1000);
        if now >= self.next_fault {
            self.next_fault = now + self.random.between(1, self.fault_gap_max);
            if let Some(fault) = nemesis::draw(&mut self.random, self.kinds) {
                self.strike(fault);
            }
            if self.is_managed() && self.random.chance(400) {
                self.strike_managed();
            }
        }
        self.network.deliver(now);
        if let Some(archive) = &self.around.archive {
            archive.step(now);
        }
        self.come_and_go(now);
        let mut ran: Vec<u64> = self.members.keys().copied().collect();
        self.random.shuffle(&mut ran);
        ran.retain(|id| self.run_member(*id, now));
        ran.sort_unstable();
        ran
    }

    /// The checks at the end of a step.
    pub(super) fn inspect(&mut self, now: u64, ran: &[u64]) {
        for id in ran {
            self.members.entry(*id).and_modify(SimulatedMember::look);
        }
        if now.is_multiple_of(FORGET_EVERY) {
            let applied = self.members.values().map(SimulatedMember::applied_index);
            self.oracle.forget_below(applied.min().unwrap_or(0));
        }
        self.check_durable();
        if self.is_managed() {
            self.inspect_managed();
        }
        self.see_who_stopped(ran);
        if let Some(panic) = process::panicked() {
            self.record.violated(|| format!("panic: {panic}"));
        }
    }

    /// Whatever a member has applied must be durable on a quorum, before any crash shows it.
    fn check_durable(&self) {
        let (applied, _) = self.oracle.newest();
        let members = self.members.values();
        let count = members.filter(|it| it.durable_index >= applied).count();
        if count < self.quorum_min {
            self.record
                .violated(|| format!("entry {applied} is applied, and durable on {count} members"));
        }
    }

    /// Whether it has run.
    fn run_member(&mut self, id: u64, now: u64) -> bool {
        let Some(member) = self.members.get_mut(&id) else {
            return false;
        };
        // A timer fires at the end of a step, and its task runs in the next one.
        let mut is_awake = now < member.pace.works_until() + 2 * self.step;
        if let Some((until, stood)) = self.paused.get_mut(&id) {
            *stood += self.step;
            if now < *until {
                return false;
            }
            let stood = *stood - self.step;
            self.paused.remove(&id);
            member.resume(Duration::from_millis(stood));
            is_awake = true;
        }
        let rate = self.clocks.get(&id).copied().unwrap_or(1000);
        let slack = if is_awake { Duration::ZERO } else { self.slack };
        member.run(Duration::from_micros(self.step * rate), slack)
    }

    /// Crashes who is to crash, starts who is to come back.
    fn come_and_go(&mut self, now: u64) {
        let is_dead = |id: &u64, by: u64| {
            let member = self.members.get(id);
            now >= by || member.is_some_and(SimulatedMember::has_dead_disk)
        };
        let dead = self
            .dying
            .iter()
            .filter(|(id, (by, _, _))| is_dead(id, *by));
        let dead: Vec<_> = dead.map(|(id, plan)| (*id, *plan)).collect();
        for (id, (_, loss, back_after)) in dead {
            self.crash(id, loss, true, back_after);
        }
        let back = self.returns.iter().filter(|(_, at)| now >= **at);
        let back: Vec<_> = back.map(|(id, _)| *id).collect();
        for id in back {
            self.returns.remove(&id);
            self.excused.remove(&id);
            if let Some(member) = self.members.get_mut(&id)
                && !member.is_removed
            {
                member.start();
            }
        }
    }

    pub(super) fn crash(&mut self, id: u64, loss: Loss, is_silent: bool, back_after: u64) {
        self.dying.remove(&id);
        self.paused.remove(&id);
        if let Some(member) = self.members.get_mut(&id) {
            member.crash(loss, is_silent);
            self.returns.insert(id, self.record.now() + back_after);
        }
    }

    /// A member that stops by itself must have a reason.
    pub(super) fn see_who_stopped(&mut self, ran: &[u64]) {
        let stopped = ran.iter().filter(|id| !self.returns.contains_key(id));
        let stopped = stopped.filter_map(|id| Some((*id, self.members.get(id)?.stopped()?)));
        let stopped: Vec<_> = stopped.collect();
        for (id, reason) in stopped {
            match reason {
                StopReason::Removed => {
                    self.record.note("removed", &[id]);
                    if let Some(member) = self.members.get_mut(&id) {
                        member.is_removed = true;
                    }
                }
                _ if self.is_excused(id) => self.record.note("stopped", &[id]),
                reason => self
                    .record
                    .violated(|| format!("member {id} stopped by itself: {reason}")),
            }
            let back_after = self.random.between(1, 3000);
            self.crash(id, Loss::Mix, false, back_after);
        }
    }

    /// Whether something was done to a member for which it may stop.
    pub(super) fn is_excused(&self, id: u64) -> bool {
        let member = self.members.get(&id);
        self.excused.contains(&id)
            || self.dying.contains_key(&id)
            || member.is_some_and(SimulatedMember::is_damaged)
    }

    pub(super) fn leader(&self) -> Option<&SimulatedMember> {
        self.members.values().find(|member| member.is_leader())
    }

    /// Ends all trouble: everything is as on a good day.
    pub(super) fn heal(&mut self) {
        let now = self.record.now();
        self.record.note("calm", &[]);
        self.next_fault = u64::MAX;
        self.strike(Fault::Heal);
        if let Some(archive) = &self.around.archive {
            archive.heal();
        }
        self.network.set_weather(Weather {
            latency_max: 2,
            lost: 0,
            resend_after: 100,
        });
        self.clocks.clear();
        let paused: Vec<_> = self.paused.keys().copied().collect();
        for id in paused {
            if let Some((until, _)) = self.paused.get_mut(&id) {
                *until = now;
            }
        }
        let faulty: BTreeSet<_> = self
            .excused
            .iter()
            .chain(self.dying.keys())
            .copied()
            .collect();
        for id in faulty {
            self.crash(id, Loss::Mix, false, 1);
        }
        self.excused.clear();
        for at in self.returns.values_mut() {
            *at = (*at).min(now + 500);
        }
        for member in self.members.values_mut() {
            member.pace.set_latency(2);
            member.pace.hang_until(0);
        }
    }

    /// Who runs and does not belong to the cluster, as one whose addition was lost, has
    /// nothing to tell a watch: clients do not find it any more.
    pub(super) fn hide_strangers(&self) {
        let Some(node) = self.leader().and_then(SimulatedMember::node) else {
            return;
        };
        let members = node.membership();
        for (id, simulated) in &self.members {
            if members.iter().all(|member| member.id != *id) {
                self.around.hosts.leave(*id);
                if simulated.running().is_some() && simulated.applied_index() == 0 {
                    self.record.count("stranger");
                }
            }
        }
    }

    /// Every member that belongs to the cluster and is not lost is where the newest is, no
    /// lease lives, no client is in the midst of anything, and all watches were told.
    pub(super) fn is_settled(&self) -> bool {
        let last = self.oracle.changes(Changes::last_revision);
        self.do_members_agree()
            && self.has_no_leases()
            && self.clients.have_asked()
            && self.clients.have_watched(last)
    }

    pub(super) fn do_members_agree(&self) -> bool {
        self.all_members(|running| running.position() == self.oracle.newest())
    }

    pub(super) fn has_no_leases(&self) -> bool {
        self.all_members(|running| running.leases().is_empty())
    }

    /// Whether there is a leader, and each of its members is lost or meets `condition`.
    fn all_members(&self, condition: impl Fn(&Running) -> bool) -> bool {
        let Some(node) = self.leader().and_then(SimulatedMember::node) else {
            return false;
        };
        node.membership().iter().all(|member| {
            let member = self.members.get(&member.id);
            member.is_some_and(|it| it.is_lost || it.running().is_some_and(|it| condition(it)))
        })
    }

    fn unsettled(&self) -> String {
        let mut text = format!("members did not settle at {:?}:", self.oracle.newest());
        for member in self.members.values() {
            let status = member.node().map(|node| node.status());
            let leases = member.running().map(|running| running.leases());
            text.push_str(&format!(" {}: {status:?}, leases {leases:?};", member.id));
        }
        let last = self.oracle.changes(Changes::last_revision);
        let is_asked = self.clients.have_asked();
        text.push_str(&format!(" clients are done: {is_asked};"));
        let is_watched = self.clients.have_watched(last);
        text.push_str(&format!(" watches are at the end: {is_watched}"));
        text
    }

    /// What clients were told, and what members have, once more.
    fn judge(&self, calm: u64) {
        for member in self.members.values() {
            let Some(running) = member.running() else {
                continue;
            };
            let (id, alarms) = (member.id, running.alarms());
            if !alarms.is_empty() {
                let violated = format!("member {id} has alarms: {alarms:?}");
                self.record.violated(|| violated);
            }
            // A founder that was lost before its first start holds up the finalization.
            let has_lost_member = self.members.values().any(|it| it.is_lost);
            if member.is_leader() && !has_lost_member && running.store().read().point().is_none() {
                self.record.violated(|| format!("member {id} has no epoch"));
            }
        }
        self.compare_members();
        if let Err(broken) = judge(&self.clients.shared, self.times(calm), self.is_searched()) {
            self.record.violated(|| broken);
        }
        if let Some(archive) = &self.around.archive {
            archive.judge(calm);
        }
    }

    /// Compares every store, and the leader's member list, with the oracle's.
    pub(super) fn compare_members(&self) {
        for member in self.members.values() {
            let Some(running) = member.running() else {
                continue;
            };
            self.oracle.compare(member.id, running.store());
            if member.is_leader() && running.position() == self.oracle.newest() {
                let members = running.node().membership();
                let members = members.iter().map(|member| member.id).collect();
                self.oracle.compare_members(&members);
            }
        }
    }

    pub(super) fn times(&self, calm: u64) -> Times {
        let led = self.oracle.led_at();
        let led = led.max(calm.max(self.hung_until) + CALM_MIN / 2);
        // A leader whose quorum needs a member that installs a snapshot commits nothing, and so
        // ends no lease, until the install is done.
        let install = self.around.install_duration().as_secs() * 1000;
        Times {
            ended: self.record.now(),
            calm: led + install,
            fastest: if self.kinds.clocks { CLOCK_MAX } else { 1000 },
        }
    }

    pub(super) fn is_searched(&self) -> bool {
        self.seed.is_multiple_of(SEARCHED_SEEDS)
    }

    pub(super) fn outcome(&self, clients: &Clients) -> Outcome {
        let (hash, events) = self.record.hash();
        let (writes, reads) = clients.counts();
        Outcome {
            seed: self.seed,
            hash: format!("{hash:016x}"),
            events,
            simulated_ms: self.record.now(),
            cpu_ms: process::cpu_time()
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
            writes,
            reads,
            by_kind: self.record.by_kind(),
            violation: self.record.violation(),
            lines: self.record.lines(),
        }
    }
}

/// By how much timers may be late in the run of a seed.
fn slack(seed: u64) -> Duration {
    Duration::from_millis(match seed % 12 {
        0 => 0,
        1..4 => 10,
        4..8 => 20,
        _ => 30,
    })
}

/// Of so many seeds, one begins with each situation of the field.
const FIELD_SEEDS: u64 = 23;
/// In one seed of so many the leader keeps changing while the clients end (`churn`).
const CHURNED_SEEDS: u64 = 5;
/// Milliseconds after which the oracle forgets what no member can hold any more.
const FORGET_EVERY: u64 = 1000;
/// Milliseconds without trouble in which clients go on.
const CALM_MIN: u64 = 3000;
/// Milliseconds without trouble within which everything must be well again.
pub(super) const RECOVERY_MAX: u64 = 60_000;
/// Milliseconds that pass at least between the end of the clients and the verdict.
const LAST_ANSWERS: u64 = 3500;
/// One seed in so many is judged by search as well, which takes its time.
const SEARCHED_SEEDS: u64 = 8;
/// What the fastest clock shows while 1000 seconds pass.
const CLOCK_MAX: u64 = 1400;
