//! A cluster with `--manage-membership`, whose hosts lose or damage their disks, come and go.
//!
//! Faults begin before the founding. Beside the oracle's checks: no cluster is founded while a disk
//! belongs to another, no member with a disk is removed unasked, and in the end every host votes.

use std::collections::{BTreeMap, BTreeSet};

use quoin_raft::MembershipChange;
use quoin_raft::storage::Loss;

use super::member::SimulatedMember;
use super::nemesis::Fault;
use super::seat::Seat;
use super::world::{RECOVERY_MAX, World};

const HOSTS_MAX: u64 = 5;
/// Milliseconds in which empty members must not act: the time for which they listen, two surveys
/// that time out, and a pause.
const RESTRAINT: u64 = 13_500;

/// The hosts of a managed cluster.
#[derive(Default)]
pub(super) struct Managed {
    /// The current member of each host.
    occupants: BTreeMap<u64, u64>,
    /// The leader's voters, and an index of its log at which they are committed.
    voters: (Vec<BTreeSet<u64>>, u64),
    foundings_count: usize,
}

impl World {
    /// Turns the founders into empty managed members, before they start.
    pub(super) fn manage(&mut self) {
        let hosts_count = self.members.len() as u64;
        for (id, member) in &mut self.members {
            member.seat = Some(Seat::new(*id, hosts_count));
            self.managed.occupants.insert(*id, *id);
        }
        self.next_id = HOSTS_MAX + 1;
    }

    pub(super) fn is_managed(&self) -> bool {
        !self.managed.occupants.is_empty()
    }

    /// The hosts' current members.
    fn seated(&self) -> impl Iterator<Item = (&SimulatedMember, &Seat)> {
        let members = self
            .managed
            .occupants
            .values()
            .filter_map(|id| self.members.get(id));
        members.filter_map(|member| Some((member, member.seat.as_ref()?)))
    }

    fn staying(&self) -> BTreeSet<u64> {
        self.seated()
            .filter(|(_, seat)| !seat.is_leaving)
            .map(|(it, _)| it.id)
            .collect()
    }

    /// Stores the applicants' decisions, and checks them and the leader's removals.
    pub(super) fn inspect_managed(&mut self) {
        let decided = self
            .members
            .values_mut()
            .filter_map(|it| Some((it.id, it.take_decision()?)));
        for (id, enrolment) in Vec::from_iter(decided) {
            let is_founder = !enrolment.founders.is_empty();
            self.record
                .note(if is_founder { "found" } else { "enrol" }, &[id]);
            if is_founder
                && let Some((other, _)) = self
                    .seated()
                    .find(|it| it.1.enrolment.is_some() || it.1.is_damaged)
            {
                let other = other.id;
                self.record
                    .violated(|| format!("member {id} founds a cluster beside member {other}"));
            }
            self.managed.foundings_count += usize::from(is_founder);
            self.around.oracle.changed_members(id, true);
            if let Some(seat) = self.members.get_mut(&id).and_then(|it| it.seat.as_mut()) {
                seat.enrolment = Some(enrolment);
            }
            let back_after = self.random.between(1, 300);
            self.crash(id, Loss::Drop, false, back_after);
        }
        let nodes = self
            .members
            .values()
            .filter_map(|it| Some((it, it.node()?)));
        let leaders = nodes.filter(|(member, _)| member.is_leader());
        let Some((leader, node)) = leaders.max_by_key(|(_, node)| node.status().term) else {
            return;
        };
        if let Some(id) = self.staying().into_iter().find(|id| node.is_removed(*id)) {
            self.record
                .violated(|| format!("member {id} has its disk, and was removed unasked"));
        }
        if node.voters_in_log() != self.managed.voters.0 {
            // The entry may not have reached the log yet.
            self.managed.voters = (node.voters_in_log(), leader.last_index() + 1);
        }
    }

    /// Stands for the faults that add and remove members: a lost disk, or a host more or less.
    pub(super) fn strike_managed(&mut self) {
        let hosts_count = self.managed.occupants.len() as u64;
        let host = self.random.between(1, HOSTS_MAX).min(hosts_count + 1);
        let occupant = self
            .seated()
            .find(|(it, seat)| seat.host == host && !it.is_removed);
        let is_founding =
            self.around.oracle.newest().0 == 0 && self.members.values().all(|it| !it.is_lost);
        match occupant.map(|(member, _)| member.id) {
            None if self.leader().is_some() => self.seat_anew(host, "scale-up"),
            // The others elect the founder without it.
            Some(_) if host > 1 && is_founding => self.seat_anew(host, "wipe"),
            Some(id) if self.can_spare(id) => match self.random.chance(750) {
                true if self.next_id.is_multiple_of(2) => self.damage_files(host),
                true => self.seat_anew(host, "wipe"),
                false => self.scale_down(id),
            },
            _ => {}
        }
    }

    /// Whether a quorum of disks is left without `victim`, also if a lost learner is promoted.
    fn can_spare(&self, victim: u64) -> bool {
        let (sets, committed_at) = &self.managed.voters;
        let (Some(node), [voters]) = (self.leader().and_then(SimulatedMember::node), &sets[..])
        else {
            return false;
        };
        let mut left = self.staying();
        left.remove(&victim);
        let members = node
            .membership()
            .into_iter()
            .map(|it| it.id)
            .chain(voters.clone());
        let gone: BTreeSet<_> = members.filter(|id| !left.contains(id)).collect();
        self.around.oracle.newest().0 >= *committed_at && (voters & &left).len() > gone.len()
    }

    fn scale_down(&mut self, id: u64) {
        let node = self.leader().and_then(SimulatedMember::node).cloned();
        if let (Some(node), Some(seat)) = (
            node,
            self.members.get_mut(&id).and_then(|it| it.seat.as_mut()),
        ) {
            seat.is_leaving = true;
            self.record.note("scale-down", &[id]);
            self.around.oracle.asks_to_remove(id);
            self.change_members(node, id, MembershipChange::Remove(id));
        }
    }

    /// Gives `host` the disk of member `id`, and stops the member that it had.
    pub(super) fn seat(&mut self, host: u64, id: u64) {
        if let Some(former) = self.managed.occupants.insert(host, id) {
            let is_silent = self.random.chance(500);
            self.crash(former, Loss::Drop, is_silent, 1);
            self.around.oracle.asks_to_remove(former);
            self.members
                .entry(former)
                .and_modify(|it| (it.is_lost, it.is_removed) = (true, true));
        }
        self.network.assign(host, id);
    }

    /// Gives `host` an empty disk.
    pub(super) fn seat_anew(&mut self, host: u64, kind: &'static str) {
        let id = self.next_id;
        self.next_id += 1;
        self.record.note(kind, &[host, id]);
        self.seat(host, id);
        let mut member =
            SimulatedMember::new(id, Vec::new(), self.around.clone(), self.random.fork());
        member.seat = Some(Seat::new(host, self.managed.occupants.len() as u64));
        self.members.insert(id, member);
        // Only sets the time of its start.
        let back_after = self.random.between(1, 1500);
        self.crash(id, Loss::Drop, false, back_after);
    }

    /// The member of `host` cannot open its files, and asks to be replaced (`--self-repair`).
    fn damage_files(&mut self, host: u64) {
        let id = self.next_id;
        self.seat_anew(host, "damage-files");
        if let Some(seat) = self.members.get_mut(&id).and_then(|it| it.seat.as_mut()) {
            seat.is_damaged = true;
        }
    }

    /// Runs until every host that stays has a voter.
    pub(super) fn expect_all_hosts_to_vote(&mut self) {
        let is_whole = |world: &Self| {
            let node = world.leader().and_then(SimulatedMember::node);
            node.is_some_and(|node| world.staying().is_subset(&node.voters()))
        };
        if self.is_managed() && !self.run_until(self.record.now() + RECOVERY_MAX, is_whole) {
            self.record
                .violated(|| format!("not all of {:?} have become voters", self.staying()));
        }
    }

    /// The first host loses its disk, and still lists only itself, as before the cluster grew.
    fn wipe_with_outdated_list(&mut self) {
        let id = self.next_id;
        self.seat_anew(1, "wipe-outdated-list");
        self.members
            .entry(id)
            .and_modify(|it| it.seat = Some(Seat::new(1, 1)));
        self.run_until(self.record.now() + RESTRAINT, |_| false);
    }

    /// Ends a run: all disks but one are lost, and the empty members must wait, whether or not they
    /// reach the last one, and also if it is damaged. Once it is lost, they must found a cluster.
    pub(super) fn lose_all_disks(&mut self) {
        let staying = self.seated().filter(|(_, seat)| !seat.is_leaving);
        let Some((last, last_host)) = staying.last().map(|(it, seat)| (it.id, seat.host)) else {
            return;
        };
        if last_host != 1 && self.staying().contains(&self.managed.occupants[&1]) {
            self.wipe_with_outdated_list();
        }
        for host in (1..=self.managed.occupants.len() as u64).filter(|it| *it != last_host) {
            self.seat_anew(host, "wipe-majority");
        }
        self.network.set_cut(
            self.pairs()
                .filter(|(a, b)| [*a, *b].contains(&last))
                .collect(),
        );
        let has_acted =
            |world: &Self| world.seated().filter(|it| it.1.enrolment.is_some()).count() > 1;
        for time in [RESTRAINT, RESTRAINT / 3] {
            if self.run_until(self.record.now() + time, has_acted) {
                self.record
                    .violated(|| "a cluster without a quorum has admitted a member".into());
            }
            self.strike(Fault::Heal);
        }
        self.damage_files(last_host);
        self.run_until(self.record.now() + RESTRAINT, |_| false);
        self.seat_anew(last_host, "wipe-last");
        let deadline = self.record.now() + RECOVERY_MAX;
        if !self.run_until(deadline, |world| world.managed.foundings_count == 2) {
            self.record
                .violated(|| "all members are empty, and none founds a cluster".into());
        }
    }
}
