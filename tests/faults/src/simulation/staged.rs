//! What rare seeds once ran into, brought about on purpose: a seed means another run as soon
//! as the code changes.

use std::collections::BTreeSet;

use quoin_raft::MembershipChange;
use quoin_raft::storage::Loss;

use super::Settings;
use super::member::SimulatedMember;
use super::world::World;

/// Simulated milliseconds within which what is awaited happens.
const DEADLINE: u64 = 30_000;

/// Three members, one of which leads and has applied something.
pub(super) fn led(seed: u64) -> World {
    let settings = Settings {
        is_calm: true,
        ..Settings::default()
    };
    let mut world = World::new(seed, &settings).unwrap();
    world.members.values_mut().for_each(SimulatedMember::start);
    let has_applied = |leader: &SimulatedMember| leader.applied_index() > 5;
    assert!(world.run_until(DEADLINE, |world| world.leader().is_some_and(has_applied)));
    world
}

/// Asks a member, if it runs, to remove one, and lets a step pass.
fn ask_to_remove(world: &mut World, asked: u64, gone: u64) {
    world.around.oracle.asks_to_remove(gone);
    let member = &world.members[&asked];
    if let Some(node) = member.node().cloned() {
        let change = MembershipChange::Remove(gone);
        member.spawn(async move { drop(node.change_membership(change).await) });
    }
    world.run_until(world.record.now() + 1, |_| false);
}

/// Asks a leader that is being removed for a further change at every step, until it is gone.
fn pester(world: &mut World, leader: u64) {
    while !world.members[&leader].is_removed {
        ask_to_remove(world, leader, leader % 3 + 1);
        assert_eq!(world.record.violation(), None);
        assert!(world.record.now() < DEADLINE, "member {leader} stays");
    }
}

/// Seed 20076: openraft panics at a change by a leader that is no member any more.
#[test]
fn a_leader_that_has_removed_itself_makes_no_further_change() {
    for mut world in (0..4).map(led) {
        let leader = world.leader().unwrap().id;
        ask_to_remove(&mut world, leader, leader);
        pester(&mut world, leader);
    }
}

/// Seed 30002070: openraft merges a change with the joint configuration that it finds, and
/// panics if that one removes the leader.
#[test]
fn a_leader_that_finds_its_removal_half_done_makes_no_other_change() {
    for mut world in (0..4).map(led) {
        let leader = world.leader().unwrap().id;
        let others = (1..=3).filter(|id| *id != leader);
        // With their slow clocks the others do not stand before it does again.
        world.clocks = others.clone().map(|id| (id, 300)).collect();
        let unheard = others.map(|id| (id, leader));
        world.network.set_cut(unheard.collect());
        ask_to_remove(&mut world, leader, leader);
        world.run_until(world.record.now() + 100, |_| false);
        for id in 1..=3 {
            world.crash(id, Loss::Mix, false, 1);
        }
        world.network.set_cut([].into());
        pester(&mut world, leader);
    }
}

/// Seed 140040528: a run was judged while a client still waited for the answer to a put, which
/// was therefore in the store and not in the history.
#[test]
fn a_settled_run_has_all_that_its_clients_will_ever_tell() {
    let told = |world: &World| {
        let shared = &world.clients.shared;
        (shared.history.lock().len(), shared.leases.lock().len())
    };
    for mut world in (0..8).map(led) {
        world.clients.end();
        // Outside of a process of its own, leases go by the real clock and may outlive the test.
        let is_over = |world: &World| world.is_settled() || world.clients.have_asked();
        assert!(world.run_until(DEADLINE, is_over));
        let when_settled = told(&world);
        world.run_until(world.record.now() + 4000, |_| false);
        assert_eq!(world.record.violation(), None);
        assert_eq!(told(&world), when_settled);
    }
}

/// Seed 200017424: for a minute a watch came only to members whose addition was lost, and the
/// run did not settle.
#[test]
fn in_the_end_clients_find_members_alone() {
    let found = |world: &mut World| -> BTreeSet<u64> {
        let hosts = (0..100).filter_map(|_| world.around.hosts.pick(&mut world.random));
        hosts.map(|host| host.id).collect()
    };
    let mut world = led(0);
    let random = world.random.fork();
    let mut stranger = SimulatedMember::new(4, Vec::new(), world.around.clone(), random);
    stranger.start();
    world.members.insert(4, stranger);
    assert!(world.run_until(DEADLINE, |world| world.members[&4].running().is_some()));
    assert_eq!(found(&mut world), [1, 2, 3, 4].into());
    world.hide_strangers();
    assert_eq!(found(&mut world), [1, 2, 3].into());
}

#[test]
fn a_leader_is_elected_while_a_member_installs_a_snapshot() {
    let settings = Settings {
        is_calm: true,
        ..Settings::default()
    };
    let is_fit = |seed: &u64| {
        let around = World::new(*seed, &settings).unwrap().around;
        around.keeps_few_bytes() && !around.install_duration().is_zero()
    };
    let mut world = led((0..).find(is_fit).unwrap());
    let leader = world.leader().unwrap().id;
    let away = leader % 3 + 1;
    let is_installing = |world: &World| {
        let node = world.members[&away].node();
        node.is_some_and(|node| node.metrics().snapshots_installing.value() == 1)
    };
    world.crash(away, Loss::Mix, false, 4000);
    assert!(world.run_until(DEADLINE, is_installing));
    world.crash(leader, Loss::Mix, false, DEADLINE);
    assert!(world.run_until(DEADLINE, |world| world.leader().is_some()));
    assert!(is_installing(&world), "the election waited for the install");
    let before = world.leader().unwrap().applied_index();
    let has_caught_up = |world: &World| world.members[&away].applied_index() > before + 10;
    assert!(world.run_until(DEADLINE, has_caught_up));
    assert_eq!(world.record.violation(), None);
    let metrics = world.members[&away].node().unwrap().metrics();
    assert_eq!(metrics.snapshots_received.value(), 1);
}

/// Member 3 was founded with other data. It gets no entry, and gives no vote even when the
/// cluster needs one.
#[test]
fn a_member_of_another_origin_is_no_part_of_any_quorum() {
    let settings = Settings {
        is_calm: true,
        ..Settings::default()
    };
    for seed in 0..2 {
        let mut world = World::new(seed, &settings).unwrap();
        for member in world.members.values_mut() {
            member.origin.fingerprint = if member.id == 3 { 2 } else { 1 };
            member.start();
        }
        let has_applied = |leader: &SimulatedMember| leader.applied_index() > 5;
        assert!(world.run_until(DEADLINE, |world| world.leader().is_some_and(has_applied)));
        let leader = world.leader().unwrap().id;
        world.crash(leader, Loss::Mix, false, DEADLINE);
        let is_led = |world: &World| world.members.values().any(SimulatedMember::is_leader);
        assert!(!world.run_until(world.record.now() + 5000, is_led));
        assert_eq!(world.members[&3].applied_index(), 0);
    }
}
