//! What faults do to the world.
//!
//! What takes time is noted, and done by the steps that follow. The order in which
//! numbers are drawn here is part of what a seed means.

use std::collections::BTreeSet;
use std::time::Duration;

use quoin_raft::storage::Loss;
use quoin_raft::{MembershipChange, Node};

use super::member::{SimulatedMember, identity};
use super::nemesis::{self, Fault, Victim};
use super::world::World;

impl World {
    pub(super) fn strike(&mut self, fault: Fault) {
        self.record.tell(|| format!("{fault:?}"));
        let now = self.record.now();
        match fault {
            Fault::Crash {
                victim,
                loss,
                is_silent,
                back_after,
            } => {
                for id in self.victims(victim) {
                    self.crash(id, loss, is_silent, back_after);
                }
            }
            Fault::Restart { victim, back_after } => {
                for id in self.victims(victim) {
                    self.record.note("shutdown", &[id]);
                    if let Some(member) = self.members.get(&id) {
                        member.shut_down();
                    }
                    self.dying.insert(id, (now + 500, Loss::Drop, back_after));
                }
            }
            Fault::Pause { victim, time } => {
                for id in self.victims(victim) {
                    self.record.note("pause", &[id, time]);
                    self.paused.insert(id, (now + time, 0));
                }
            }
            Fault::Clock { victim, per_mille } => {
                for id in self.victims(victim) {
                    self.record.note("clock", &[id, per_mille]);
                    self.clocks.insert(id, per_mille);
                }
            }
            Fault::Cut(shape) => {
                let one = match shape {
                    nemesis::Shape::Isolated(victim)
                    | nemesis::Shape::Deaf(victim)
                    | nemesis::Shape::Mute(victim) => victim,
                    _ => Victim::Any,
                };
                let one = self.victims(one).first().copied().unwrap_or(0);
                let ids: Vec<_> = self.members.keys().copied().collect();
                let cut = nemesis::directions(shape, &ids, one, &mut self.random);
                self.record.note("cut", &[cut.len() as u64]);
                self.network.set_cut(cut);
            }
            Fault::Reset => {
                let (one, other) = (self.victims(Victim::Any), self.victims(Victim::Any));
                if let (Some(one), Some(other)) = (one.first(), other.first()) {
                    self.record.note("reset", &[*one, *other]);
                    self.network.reset(*one, *other);
                }
            }
            Fault::Refuse { is_mutual } => {
                let (leader, other) = (self.victims(Victim::Leader), self.victims(Victim::Any));
                if let (Some(leader), Some(other)) = (leader.first(), other.first()) {
                    self.refuse(*leader, *other, is_mutual);
                }
            }
            Fault::Discard { time } => {
                let (one, other) = (self.victims(Victim::Leader), self.victims(Victim::Any));
                if let (Some(one), Some(other)) = (one.first(), other.first()) {
                    self.record.note("discard", &[*one, *other, time]);
                    self.network.discard(*one, *other, now + time);
                }
            }
            Fault::Weather(weather) => {
                self.record
                    .note("weather", &[weather.latency_max, weather.lost]);
                self.network.set_weather(weather);
            }
            Fault::Misdirect { victim } => self.misdirect(victim),
            Fault::Add | Fault::Remove if self.is_managed() => self.strike_managed(),
            Fault::Add => self.add(),
            Fault::Remove => self.remove(),
            Fault::Transfer => self.transfer(),
            fault => self.strike_field(fault),
        }
    }

    fn strike_field(&mut self, fault: Fault) {
        match fault {
            Fault::Heal => {
                self.record.note("heal", &[]);
                self.network.set_cut(BTreeSet::new());
                self.network.set_distance(0);
                self.members.values().for_each(|it| it.pace.set_sync(0));
            }
            Fault::OneWay { is_inbound } => {
                let victims = self.victims(Victim::Any);
                for (to, from) in self.pairs() {
                    if victims.contains(if is_inbound { &to } else { &from }) {
                        self.refuse(to, from, false);
                    }
                }
            }
            Fault::LargePacketsLost(victim) => {
                for id in self.victims(victim) {
                    self.record.note("mtu", &[id]);
                    self.network.lose_large_packets(id);
                }
            }
            Fault::Distance { one_way } => {
                self.record.note("distance", &[one_way]);
                self.network.set_distance(one_way);
            }
            Fault::AllDisksSlow { sync } => {
                self.record.note("slow-syncs", &[sync]);
                self.members.values().for_each(|it| it.pace.set_sync(sync));
            }
            fault => self.strike_disk(fault),
        }
    }

    /// See [`Fault::Refuse`].
    pub(super) fn refuse(&self, leader: u64, other: u64, is_mutual: bool) {
        self.record.note("refuse", &[leader, other]);
        self.network.refuse(other, leader);
        if is_mutual {
            self.network.refuse(leader, other);
        }
        self.network.reset(leader, other);
    }

    fn strike_disk(&mut self, fault: Fault) {
        let now = self.record.now();
        let (victim, what) = match fault {
            Fault::Defragment { victim } => (victim, "defragment"),
            Fault::CrashInWrite { victim, .. } => (victim, "die"),
            Fault::DiskError { victim, .. } => (victim, "eio"),
            Fault::DiskFull { victim, .. } => (victim, "full"),
            Fault::DiskHangs { victim, .. } => (victim, "hang"),
            _ => (Victim::All, "slow"),
        };
        for id in self.victims(victim) {
            self.record.note(what, &[id]);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            let at = member.storage.operations_count();
            match fault {
                Fault::CrashInWrite {
                    operations,
                    loss,
                    back_after,
                    ..
                } => {
                    member.die_at(at + operations);
                    self.dying.insert(id, (now + 3000, loss, back_after));
                }
                Fault::DiskError { operations, .. } => {
                    member.storage.fail_at(at + operations);
                    self.excused.insert(id);
                }
                Fault::DiskFull { bytes, .. } => {
                    let used = member.storage.used_bytes();
                    member.storage.limit_bytes(Some(used + bytes));
                    self.excused.insert(id);
                }
                Fault::Defragment { .. } => {
                    if let Some(running) = member.running() {
                        running.defragment();
                    }
                }
                Fault::DiskHangs { time, .. } => {
                    member.pace.hang_until(now + time);
                    self.hung_until = self.hung_until.max(now + time);
                }
                Fault::DiskSlow { latency_max } => member.pace.set_latency(latency_max),
                _ => {}
            }
        }
    }

    /// The member may be lost by it, so the cluster must be able to do without one for good.
    fn misdirect(&mut self, victim: Victim) {
        let is_whole = !self.members.values().any(SimulatedMember::is_damaged);
        if !is_whole || self.kinds.members || self.members.len() < 3 {
            return;
        }
        if let Some(id) = self.victims(victim).pop()
            && !self.is_excused(id)
            && let Some(member) = self.members.get_mut(&id)
        {
            member.misdirect();
        }
    }

    fn victims(&mut self, victim: Victim) -> Vec<u64> {
        let up: Vec<_> = self
            .members
            .values()
            .filter(|member| member.is_up())
            .collect();
        let ids: Vec<_> = up.iter().map(|member| member.id).collect();
        let leader = up
            .iter()
            .find(|member| member.is_leader())
            .map(|member| member.id);
        let any = self.random.pick(&ids);
        match victim {
            Victim::All => ids,
            Victim::Leader => leader.or(any).into_iter().collect(),
            Victim::Any => any.into_iter().collect(),
        }
    }

    fn add(&mut self) {
        let Some(node) = self.leader().and_then(SimulatedMember::node).cloned() else {
            return;
        };
        if node.membership().len() >= MEMBERS_MAX {
            return;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.record.note("add", &[id]);
        self.change_members(node, id, MembershipChange::Add(identity(id)));
        let random = self.random.fork();
        let mut member = SimulatedMember::new(id, Vec::new(), self.around.clone(), random);
        member.pace.set_latency(self.random.between(0, 8));
        member.start();
        self.members.insert(id, member);
    }

    fn remove(&mut self) {
        let Some(node) = self.leader().and_then(SimulatedMember::node).cloned() else {
            return;
        };
        let ids: Vec<_> = node.membership().iter().map(|member| member.id).collect();
        let chosen = self.random.pick(&ids);
        let Some(id) = chosen.filter(|_| ids.len() > MEMBERS_MIN) else {
            return;
        };
        self.remove_through(node, id);
    }

    pub(super) fn remove_through(&mut self, node: Node, id: u64) {
        if !self.kinds.members {
            // Such a run loses at most one member.
            self.quorum_min = (self.members.len() - 1) / 2 + 1;
        }
        self.record.note("remove", &[id]);
        self.around.oracle.asks_to_remove(id);
        self.change_members(node, id, MembershipChange::Remove(id));
    }

    /// Asks the leader for a change; one that it confirms has to stay.
    pub(super) fn change_members(&self, node: Node, id: u64, change: MembershipChange) {
        let oracle = self.around.oracle.clone();
        if let Some(leader) = self.leader() {
            leader.spawn(async move {
                let is_added = matches!(change, MembershipChange::Add(_));
                if node.change_membership(change).await.is_ok() {
                    oracle.changed_members(id, is_added);
                }
            });
        }
    }

    fn transfer(&mut self) {
        if let Some(leader) = self.leader()
            && let Some(node) = leader.node().cloned()
        {
            self.record.note("transfer", &[leader.id]);
            leader.spawn(async move { drop(node.transfer_leadership(None, TRANSFER_MAX).await) });
        }
    }
}

/// Bounds of membership changes.
const MEMBERS_MIN: usize = 2;
const MEMBERS_MAX: usize = 5;
/// How long a hand-over may take.
const TRANSFER_MAX: Duration = Duration::from_secs(3);
