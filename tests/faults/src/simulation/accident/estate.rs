//! The sites of a run, and the step that advances them all.

use std::collections::BTreeSet;
use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quoin_raft::{StopReason, storage::Loss};

use super::{conditions::Conditions, restores::Restores, workload};
use crate::simulation::histories::{Bucket, Census, Site, VolumeId};
use crate::simulation::member::{SimulatedMember, identity};
use crate::simulation::nemesis::{self, Fault};
use crate::simulation::{Settings, hosts::Hosts, oracle::Oracle, process, random::Random};
use crate::simulation::{record::Record, stepped::SteppedRuntime, world::World};

/// The mean time between two requests to a site, in milliseconds.
const REQUEST_GAP: u64 = 90;
/// The archive is restored this often; a multiple of every step's length.
const RESTORE_GAP: u64 = 600;

pub(super) struct Estate {
    pub(super) settings: Settings,
    pub(super) record: Record,
    pub(super) random: Random,
    pub(super) census: Arc<Mutex<Census>>,
    pub(super) bucket: Bucket,
    pub(super) restores: Restores,
    pub(super) conditions: Conditions,
    /// By site. Their own clients and oracles do not run.
    pub(super) worlds: Vec<World>,
    /// The site whose data the operator wants.
    pub(super) production: usize,
    /// Production gets no writes.
    pub(super) is_idle: bool,
    /// The members that have stopped because they found a fork.
    pub(super) halted: BTreeSet<VolumeId>,
    /// The founder that runs on an empty disk, until it stops for that.
    pub(super) emptied: Option<VolumeId>,
    pub(super) next_fault: u64,
    clients: SteppedRuntime,
}

impl Estate {
    pub(super) fn new(seed: u64, settings: &Settings) -> io::Result<Self> {
        let (record, mut random) = (Record::new(settings.is_told), Random::new(!seed));
        let census = Arc::default();
        let bucket = Bucket::draw(&record, &census, &mut random)?;
        bucket.failing.heal();
        Ok(Self {
            settings: settings.clone(),
            record,
            random,
            census,
            bucket,
            restores: Restores::default(),
            conditions: Conditions::default(),
            worlds: Vec::new(),
            production: 0,
            is_idle: false,
            halted: BTreeSet::new(),
            emptied: None,
            next_fault: u64::MAX,
            clients: SteppedRuntime::new()?,
        })
    }

    /// Adds a site with production's settings, and empty members that have not started.
    pub(super) fn add_site(
        &mut self,
        cluster_id: u64,
        ids: &[u64],
        has_archive: bool,
    ) -> io::Result<usize> {
        let (number, record) = (self.worlds.len(), self.record.clone());
        let calm = Settings {
            is_calm: true,
            ..self.settings.clone()
        };
        let oracle = Oracle::new(record.clone());
        let mut world = World::observed_by(self.random.number(), &calm, record.clone(), oracle)?;
        if let Some(first) = self.worlds.first() {
            (world.step, world.around) = (first.step, first.around.clone());
            (world.around.network, world.around.hosts) = (world.network.clone(), Hosts::default());
        }
        world.kinds.members = false;
        world.around.cluster_id = cluster_id;
        world.around.site = Some(Site {
            number,
            cluster: self.census.lock().add_cluster(),
            census: Arc::clone(&self.census),
            bucket: has_archive.then(|| self.bucket.clone()),
            record,
        });
        world.members.clear();
        for id in ids {
            let founders = ids.iter().copied().map(identity).collect();
            let member =
                SimulatedMember::new(*id, founders, world.around.clone(), self.random.fork());
            member.pace.set_latency(self.random.between(0, 8));
            world.members.insert(*id, member);
        }
        self.worlds.push(world);
        Ok(number)
    }

    pub(super) fn world(&mut self) -> &mut World {
        &mut self.worlds[self.production]
    }

    pub(super) fn member(&mut self, (site, id): VolumeId) -> &mut SimulatedMember {
        self.worlds[site]
            .members
            .get_mut(&id)
            .expect("a site forgets no member")
    }

    /// The members of `site` that run, or that restart by themselves.
    pub(super) fn enabled(&self, site: usize) -> Vec<VolumeId> {
        let members = self.worlds[site].members.values();
        members
            .filter(|it| !it.is_removed)
            .map(|it| (site, it.id))
            .collect()
    }

    /// Cuts the power of these machines until [`Self::enable`].
    pub(super) fn disable(&mut self, volumes: &[VolumeId]) {
        for &(site, id) in volumes {
            self.worlds[site].crash(id, Loss::Mix, self.random.chance(500), 1);
            self.member((site, id)).is_removed = true;
        }
    }

    pub(super) fn enable(&mut self, volumes: &[VolumeId]) {
        for &(site, id) in volumes {
            if std::mem::take(&mut self.member((site, id)).is_removed) {
                // Only sets the time of its start.
                self.worlds[site].crash(id, Loss::Mix, false, self.random.between(1, 400));
            }
        }
    }

    /// Steps for a drawn number of milliseconds.
    pub(super) fn pass(&mut self, least: u64, most: u64) {
        let time = self.random.between(least, most);
        self.run_for(time, |_| false);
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

    fn step(&mut self) {
        let World { step, slack, .. } = self.worlds[0];
        let now = self.record.now() + step;
        for site in 0..self.worlds.len() {
            let ran = self.worlds[site].run_members(now);
            self.inspect(site, &ran);
            self.send_request(site, step);
        }
        self.clients.step(Duration::from_millis(step), slack);
        if now >= self.next_fault {
            self.next_fault = now + self.random.between(1, 5000);
            let site = self
                .random
                .between(self.production as u64, self.worlds.len() as u64 - 1);
            let world = &mut self.worlds[site as usize];
            // A misdirected write costs a member, which a cluster cannot spare beside an accident.
            match nemesis::draw(&mut self.random, world.kinds) {
                None | Some(Fault::Misdirect { .. }) => {}
                Some(fault) => world.strike(fault),
            }
        }
        self.bucket.failing.step(now);
        self.end_conditions(now);
        if (self.may_have_become_right() || now.is_multiple_of(RESTORE_GAP))
            && let Err(problem) = self.check_latest()
        {
            self.record.violated(|| format!("archive: {problem}"));
        }
        if let Some(panic) = process::panicked() {
            self.record.violated(|| format!("panic: {panic}"));
        }
    }

    fn send_request(&mut self, number: usize, step: u64) {
        let around = &self.worlds[number].around;
        if self.random.below(REQUEST_GAP) < step
            && let Some((host, site)) = around.hosts.pick(&mut self.random).zip(around.site.clone())
        {
            let is_idle = self.is_idle && number == self.production;
            self.clients
                .handle()
                .spawn(workload::ask(site, host, is_idle, self.random.fork()));
        }
    }

    fn inspect(&mut self, site: usize, ran: &[u64]) {
        for &id in ran {
            let (member, volume) = (&self.worlds[site].members[&id], (site, id));
            let Some(running) = member.running() else {
                continue;
            };
            if running.is_quarantined() {
                self.record
                    .violated(|| format!("member {volume:?} is in quarantine"));
            }
            let mut census = self.census.lock();
            census
                .holding(volume)
                .note_log(member.last_index(), member.synced_index());
            let may_fork = census.cluster_of(volume).rolled_back_quorum.is_some();
            drop(census);
            match member.stopped() {
                Some(StopReason::DataLost { .. }) if self.emptied == Some(volume) => {
                    self.record.note("accident-empty-member-halts", &[id]);
                    self.emptied = None;
                }
                Some(StopReason::Forked { .. } | StopReason::DataLost { .. }) if may_fork => {
                    self.record.note("accident-survivor-halts", &[id]);
                    self.halted.insert(volume);
                }
                Some(StopReason::Cloned { .. }) if member.raft_id != id => {
                    self.record.note("accident-clone-halts", &[id]);
                }
                _ => continue,
            }
            // Stands for the marker file that refuses later starts.
            self.disable(&[volume]);
        }
        let world = &mut self.worlds[site];
        if world.is_managed() {
            world.inspect_managed();
        }
        world.see_who_stopped(ran);
    }
}
