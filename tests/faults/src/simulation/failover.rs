//! How long calls take on long links and when the leader is lost, and that
//! broken links depose no leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quoin_proto::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse};
use quoin_raft::storage::Loss;

use super::field;
use super::nemesis::Fault;
use super::staged::led;
use super::world::World;

/// Lets `time` milliseconds pass.
fn pass(world: &mut World, time: u64) {
    world.run_until(world.record.now() + time, |_| false);
    assert_eq!(world.record.violation(), None);
}

/// The leader and its term, as `member` knows them.
fn leadership(world: &World, member: u64) -> (Option<u64>, u64) {
    let status = world.members[&member].node().unwrap().status();
    (status.leader, status.term)
}

/// Milliseconds from the crash of the leader until a follower's client, which writes without a
/// pause and has no timeout, gets a write acknowledged that it began after the crash.
fn failover(seed: u64, is_silent: bool) -> u64 {
    let mut world = led(seed);
    let leader = world.leader().unwrap().id;
    let follower = &world.members[&((leader + seed % 2) % 3 + 1)];
    let (follower_id, client) = (
        follower.id,
        follower.running().unwrap().client(Some("root")),
    );
    let acknowledged = Arc::new(AtomicU64::new(0));
    let (begun, record) = (Arc::clone(&acknowledged), world.record.clone());
    follower.spawn(async move {
        loop {
            let (now, request) = (record.now(), LeaseGrantRequest { id: 0, ttl: 60 });
            let grant = client.unary("/etcdserverpb.Lease/LeaseGrant", request);
            if let Ok(LeaseGrantResponse { .. }) = grant.await {
                begun.store(now, Ordering::Relaxed);
            }
        }
    });
    pass(&mut world, 300 + 17 * seed);
    let (crashed, (_, term)) = (world.record.now(), leadership(&world, follower_id));
    world.crash(leader, Loss::Mix, is_silent, 60_000);
    let is_served = |_: &World| acknowledged.load(Ordering::Relaxed) > crashed;
    assert!(world.run_until(crashed + 30_000, is_served));
    assert_eq!(world.record.violation(), None);
    assert_eq!(leadership(&world, follower_id).1, term + 1, "a split vote");
    world.record.now() - crashed
}

#[test]
fn a_leader_whose_process_is_gone_is_replaced_at_once() {
    let times: Vec<_> = (0..6).map(|seed| failover(seed, false)).collect();
    assert!(times.iter().all(|time| *time < 430), "{times:?}");
}

/// Simulated disks and late timers take up to 300 ms of it.
#[test]
fn a_silent_leader_is_replaced_soon_after_the_election_timeout() {
    let times: Vec<_> = (0..6).map(|seed| failover(seed, true)).collect();
    assert!(times.iter().all(|time| *time < 1500), "{times:?}");
}

#[test]
fn members_whose_dials_are_refused_depose_no_healthy_leader() {
    for (seed, is_mutual) in [(0, true), (2, false)] {
        let mut world = led(seed);
        pass(&mut world, 300);
        let leader = world.leader().unwrap().id;
        let before = leadership(&world, leader);
        // In turn, so that the second one asks a member that has released the lease before.
        for follower in (1..=3).filter(|id| *id != leader) {
            world.refuse(leader, follower, is_mutual);
            pass(&mut world, 300);
            if is_mutual {
                assert_eq!(leadership(&world, follower).0, None);
            }
            pass(&mut world, 2200);
            world.network.set_cut([].into());
            pass(&mut world, 500);
            assert!((1..=3).all(|id| leadership(&world, id) == before));
        }
    }
}

/// In simulated time, with a call every 10 ms, so that many are under way at once.
#[test]
fn every_call_on_every_one_of_three_members_takes_one_round_trip() {
    const ROUND_TRIP: u64 = 300;
    let settings = super::Settings {
        is_calm: true,
        ..Default::default()
    };
    let keeps_log = |seed: &u64| World::new(*seed, &settings).unwrap().around.is_roomy();
    let mut world = led((0..).step_by(12).find(keeps_log).unwrap());
    world.clients.end();
    world.strike(Fault::Distance {
        one_way: ROUND_TRIP / 2,
    });
    pass(&mut world, 15_000);
    let times = Arc::new(parking_lot::Mutex::new(Vec::new()));
    for call in 0..120 {
        let member = &world.members[&(call % 3 + 1)];
        let client = member.running().unwrap().client(Some("root"));
        let (times, record) = (Arc::clone(&times), world.record.clone());
        member.spawn(async move {
            let began = record.now();
            assert!(match call % 2 {
                0 => field::write(&client).await,
                _ => field::read(&client).await,
            });
            times.lock().push(record.now() - began);
        });
        pass(&mut world, 10);
    }
    pass(&mut world, 2000);
    let times = times.lock();
    let is_one_trip = |time| (ROUND_TRIP - 20..ROUND_TRIP * 13 / 10).contains(time);
    assert!(
        times.len() == 120 && times.iter().all(is_one_trip),
        "{times:?}"
    );
}

/// The leader wakes up cut off, with answers from before its pause in its sockets.
#[test]
fn only_what_was_asked_after_a_read_began_confirms_it() {
    let mut world = led(0);
    pass(&mut world, 300);
    let leader = world.leader().unwrap().id;
    world.paused.insert(leader, (world.record.now() + 3000, 0));
    pass(&mut world, 100);
    let cut = world.pairs().filter(|(a, b)| [*a, *b].contains(&leader));
    world.network.set_cut(cut.collect());
    let node = world.members[&leader].node().unwrap().clone();
    let (sender, mut read) = tokio::sync::oneshot::channel();
    world.members[&leader].spawn(async move { drop(sender.send(node.read_index(1).await)) });
    pass(&mut world, 5000);
    assert_ne!(world.leader().unwrap().id, leader);
    assert!(read.try_recv().is_err());
    world.strike(Fault::Heal);
    pass(&mut world, 4000);
    assert_eq!(
        read.try_recv().unwrap().unwrap().term,
        leadership(&world, leader).1
    );
}

#[test]
fn a_leader_that_cannot_commit_through_its_one_follower_makes_way() {
    let mut world = led(0);
    pass(&mut world, 1500);
    let leader = world.leader().unwrap().id;
    let far = leader % 3 + 1;
    world.network.set_cut([(leader, far), (far, leader)].into());
    world.network.lose_large_packets(leader);
    world.expect_service("behind a wrong MTU", Some(leader));
    assert_eq!(world.record.violation(), None);
}

#[test]
fn a_leader_that_loses_forwarded_writes_makes_way_and_returns_only_after_the_repair() {
    let settings = super::Settings {
        is_calm: true,
        situation: Some(super::Situation::Priorities),
        ..Default::default()
    };
    let mut world = World::new(0, &settings).unwrap();
    world.members.values_mut().for_each(|member| member.start());
    world.clients.end();
    let is_preferred = |world: &World| world.members[&3].is_leader();
    assert!(world.run_until(30_000, is_preferred));
    pass(&mut world, 1500);
    world.network.lose_large_packets(3);
    let client = world.members[&2].running().unwrap().client(Some("root"));
    let (sender, mut is_written) = tokio::sync::oneshot::channel();
    world.members[&2].spawn(async move { sender.send(field::write(&client).await).unwrap() });
    pass(&mut world, 25_000);
    assert_eq!(is_written.try_recv(), Ok(false));
    assert!(world.members[&2].is_leader());
    assert!(!world.run_until(world.record.now() + 25_000, is_preferred));
    world.strike(Fault::Heal);
    assert!(world.run_until(world.record.now() + 25_000, is_preferred));
    assert_eq!(world.record.violation(), None);
}

/// Its successor is elected at once, so for most of an election timeout there are two.
#[test]
fn a_replaced_leader_that_does_not_know_it_serves_no_read() {
    let mut world = led(0);
    pass(&mut world, 300);
    let old = world.leader().unwrap().id;
    let others = || (1..=3).filter(|id| *id != old);
    others().for_each(|id| world.refuse(old, id, true));
    let is_replaced = |world: &World| others().any(|id| world.members[&id].is_leader());
    assert!(world.run_until(world.record.now() + 500, is_replaced));
    let node = world.members[&old].node().unwrap().clone();
    let (sender, mut read) = tokio::sync::oneshot::channel();
    world.members[&old].spawn(async move { drop(sender.send(node.read_index(1).await)) });
    pass(&mut world, 200);
    assert!(world.members[&old].is_leader() && read.try_recv().is_err());
}
