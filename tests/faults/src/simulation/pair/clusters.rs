//! The two clusters of a run, and the step that advances both.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use quoin_state::moving::MoveMark;

use crate::simulation::asking::Asker;
use crate::simulation::clients::{Clients, Workloads};
use crate::simulation::hosts::Hosts;
use crate::simulation::ledger::{FOLLOWER, Ledger, SOURCE};
use crate::simulation::link::{Dialer, Link};
use crate::simulation::{
    Settings, Situation, oracle::Oracle, random::Random, record::Record, world::World,
};

pub(crate) struct Pair {
    pub(super) situation: Situation,
    pub(super) record: Record,
    pub(super) random: Random,
    pub(super) worlds: [World; 2],
    pub(super) link: Arc<Link>,
    /// They call both clusters.
    pub(super) clients: Clients,
    /// Whether a world's own clients run, which call only that cluster.
    pub(super) has_own_clients: [bool; 2],
    /// Each running verb that has a limit of the pause holds a clone.
    pub(super) limited_verbs: Arc<()>,
}

impl Pair {
    pub(crate) fn new(
        seed: u64,
        settings: &Settings,
        situation: Situation,
    ) -> std::io::Result<Self> {
        let (record, mut random) = (Record::new(settings.is_told), Random::new(!seed));
        let is_to_etcd = situation == Situation::MoveFromEtcd;
        let link = Arc::new(Link::open(record.clone(), random.fork(), is_to_etcd)?);
        let oracle = Oracle::new(record.clone());
        let second = oracle.for_follower();
        oracle.ledger().is_of_etcd = is_to_etcd;
        oracle.ledger().replicates_back = is_to_etcd && Random::new(seed).chance(300);
        let source = World::observed_by(seed, settings, record.clone(), oracle.clone())?;
        let mut follower = World::observed_by(random.number(), settings, record.clone(), second)?;
        follower.step = source.step;
        let workloads = Workloads {
            // A follower polls etcd's users, so a withdrawal takes effect there later.
            has_tenants: Workloads::of(seed).has_tenants && !is_to_etcd,
            ..Workloads::default()
        };
        let clients = Clients::start(
            record.clone(),
            oracle,
            Hosts::default(),
            None,
            workloads,
            random.fork(),
        )?;
        Ok(Self {
            situation,
            record,
            random,
            worlds: [source, follower],
            link,
            clients,
            has_own_clients: [false; 2],
            limited_verbs: Arc::default(),
        })
    }

    /// Gives `--follow` to the members of a cluster, from their next start on.
    pub(super) fn set_follow(&self, side: usize) {
        let (link, hosts) = (
            Arc::clone(&self.link),
            self.worlds[1 - side].around.hosts.clone(),
        );
        self.worlds[side]
            .around
            .dialer
            .get_or_init(|| Arc::new(Dialer { link, hosts }));
    }

    /// Steps for `time` at most. Returns whether `is_over` or a violation ended it.
    pub(super) fn run_for(&mut self, time: u64, is_over: impl Fn(&Self) -> bool) -> bool {
        let until = self.record.now() + time;
        while self.record.violation().is_none() && !is_over(self) {
            if self.record.now() >= until {
                return false;
            }
            self.step();
        }
        true
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.clients.shared.oracle.ledger()
    }

    pub(super) fn mark(&self, side: usize) -> MoveMark {
        self.ledger().sides[side].mark.clone()
    }

    /// The cluster on which the next switch is asked for.
    pub(super) fn standby(&self) -> usize {
        if self.mark(SOURCE).follows() {
            SOURCE
        } else {
            FOLLOWER
        }
    }

    fn step(&mut self) {
        let World { step, slack, .. } = self.worlds[SOURCE];
        let (now, time) = (self.record.now() + step, Duration::from_millis(step));
        let ran = self.worlds.each_mut().map(|world| world.run_members(now));
        // Clients use etcd up to the moment of a cut, so they race with the fence.
        let is_retired = self.ledger().is_etcd_retired();
        self.worlds[SOURCE].around.hosts.set_retired(is_retired);
        let served = self.worlds[usize::from(is_retired)..].iter();
        self.clients
            .shared
            .hosts
            .replace(served.flat_map(|world| world.around.hosts.all()));
        if self.ledger().changed_at == now && !self.clients.shared.is_ended() {
            self.put_everywhere();
        }
        self.clients.run(time, slack);
        for (side, world) in self.worlds.iter_mut().enumerate() {
            if self.has_own_clients[side] {
                world.clients.run(time, slack);
            }
            if world.around.oracle.is_watching() {
                world.inspect(now, &ran[side]);
            }
        }
    }

    /// Sends a put to every member. The regular clients seldom write during a short phase.
    fn put_everywhere(&mut self) {
        for host in self.clients.shared.hosts.all() {
            let shared = Arc::clone(&self.clients.shared);
            let client = u32::MAX - shared.new_number() as u32;
            let mut asker = Asker::new(client, shared, self.random.fork(), 1, 1);
            self.clients.spawn(async move { asker.put(host).await });
        }
    }
}
