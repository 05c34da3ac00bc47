//! Accidents of production's volumes: a rollback, a loss, a clone, and `--force-new-cluster`.

use quoin_raft::storage::Loss;

use super::estate::Estate;
use crate::simulation::histories::{Holding, VolumeId};
use crate::simulation::{
    archive::Checked, image::Image, member::SimulatedMember, world::RECOVERY_MAX,
};

/// A clone's machine has at least this id on the network.
const FIRST_CLONE_ID: u64 = 0x40;

/// A disk snapshot, and the writes in it.
pub(super) struct Snapshot(Image, Holding);

impl Estate {
    pub(super) fn snapshot(&mut self, volume: VolumeId) -> Snapshot {
        let mut holding = self.census.lock().holding(volume).clone();
        holding.restart();
        Snapshot(self.member(volume).image(), holding)
    }

    /// Stops a machine, and replaces its disk.
    pub(super) fn attach(&mut self, volume: VolumeId, Snapshot(image, mut holding): Snapshot) {
        self.disable(&[volume]);
        self.member(volume).attach(image);
        holding.cluster = self.worlds[volume.0]
            .around
            .site
            .as_ref()
            .map_or(0, |it| it.cluster);
        self.census.lock().volumes.insert(volume, holding);
    }

    /// Some volumes return from snapshots. The survivors are down, cut off or running meanwhile.
    pub(super) fn roll_back(&mut self) -> Checked {
        let mut all = self.enabled(self.production);
        self.random.shuffle(&mut all);
        let quorum = all.len() / 2 + 1;
        let count = self
            .random
            .pick(&[1, quorum, quorum, quorum, all.len()])
            .unwrap_or(1);
        let ((victims, survivors), mut snapshots) = (all.split_at(count), Vec::new());
        for volume in victims {
            snapshots.push((*volume, self.snapshot(*volume)));
            self.pass(0, 300);
        }
        self.pass(200, 4000);
        self.record.tell(|| format!("{victims:?} are rolled back"));
        for (volume, snapshot) in snapshots {
            self.attach(volume, snapshot);
            let mut census = self.census.lock();
            let cluster = census.cluster_of(volume);
            cluster.rolled_back_quorum = Some(quorum);
            cluster.rollbacks_count += 1;
        }
        match self.random.below(3) {
            0 => self.disable(survivors),
            1 => self.cut_off(survivors),
            _ => {}
        }
        self.enable(victims);
        self.pass(1000, 6000);
        self.cut_off(&[]);
        self.enable(&Vec::from_iter(
            survivors
                .iter()
                .copied()
                .filter(|it| !self.halted.contains(it)),
        ));
        self.pass(1000, 3000);
        self.resolve_fork(&all)
    }

    /// All members must serve again, or one must halt. The operator then keeps either history.
    fn resolve_fork(&mut self, all: &[VolumeId]) -> Checked {
        let healed = self.heal();
        if !self.run_for(RECOVERY_MAX, |it| {
            it.serves_since(healed) || !it.halted.is_empty()
        }) {
            return Err("after a rollback, a member neither serves nor halts".into());
        }
        let Some(survivor) = self.halted.first().copied() else {
            return Ok(());
        };
        self.pass(0, 2000);
        self.halted.clear();
        self.disable(all);
        let kept = self.random.pick(all).filter(|_| self.random.chance(300));
        self.force(kept.unwrap_or(survivor))
    }

    /// After an outage, a founder starts without its volume, and with it the members that lack the
    /// last writes. Together they are a majority.
    pub(super) fn start_empty(&mut self, victim: VolumeId) -> Checked {
        let all = self.enabled(self.production);
        let mut others = Vec::from_iter(all.iter().copied().filter(|it| *it != victim));
        self.random.shuffle(&mut others);
        let (behind, current) = others.split_at(all.len() / 2);
        self.cut_off(behind);
        self.pass(1000, 4000);
        self.disable(&all);
        self.cut_off(&[]);
        let (volume, random) = (self.snapshot(victim), self.random.fork());
        let old = self.member(victim);
        let empty = SimulatedMember::new(old.id, old.founders.clone(), old.around.clone(), random);
        self.attach(victim, Snapshot(empty.image(), Holding::default()));
        self.emptied = Some(victim);
        for volumes in [&[victim], behind, current] {
            self.enable(volumes);
            self.pass(1000, 5000);
        }
        self.heal();
        if !self.run_for(RECOVERY_MAX, |it| it.emptied.is_none()) {
            return Err("a member runs on under the id of a volume that it has lost".into());
        }
        self.attach(victim, volume);
        self.enable(&[victim]);
        self.expect_service()
    }

    /// A copy of a member's machine runs on the same network, under another name and address.
    pub(super) fn clone_member(&mut self) -> Checked {
        let all = self.enabled(self.production);
        let Some(original) = self.random.pick(&all).filter(|_| all.len() > 1) else {
            return self.clone_cluster();
        };
        let (snapshot, random) = (self.snapshot(original), self.random.fork());
        self.pass(0, 1500);
        let world = self.world();
        let clone = (original.0, FIRST_CLONE_ID + world.members.len() as u64);
        let member = SimulatedMember::new(clone.1, Vec::new(), world.around.clone(), random);
        world.members.insert(clone.1, member);
        self.attach(clone, snapshot);
        let began = self.record.now();
        self.enable(&[clone]);
        if self.random.chance(800) {
            self.pass(0, 800);
            let back_after = self.random.between(500, 4000);
            self.world().crash(original.1, Loss::Mix, false, back_after);
        }
        self.pass(4000, 6000);
        self.disable(&[clone]);
        let holding = self
            .census
            .lock()
            .volumes
            .remove(&clone)
            .unwrap_or_default();
        match holding.served_at.iter().any(|at| *at > began) {
            true => Err(format!("a clone has served in the place of member {original:?}").into()),
            false => Ok(()),
        }
    }

    /// The quorum is lost, and a member that may be behind is forced. Then the others return.
    pub(super) fn force_cluster(&mut self) -> Checked {
        let mut others = self.enabled(self.production);
        self.random.shuffle(&mut others);
        let forced = others.pop().ok_or("production has no member")?;
        if self.random.chance(700) {
            self.cut_off(&[forced]);
            self.pass(100, 3500);
        }
        self.disable(&others);
        self.force(forced)?;
        self.resume_faults();
        for volume in &others {
            self.enable(&[*volume]);
            self.pass(0, 3000);
        }
        self.heal();
        if !self.run_for(RECOVERY_MAX, |it| it.enabled(forced.0) == [forced]) {
            return Err("a member runs on beside the cluster that was forced without it".into());
        }
        others.into_iter().try_for_each(|it| self.rejoin(it))
    }

    /// Starts a member with `--force-new-cluster`, and without it once it has served.
    fn force(&mut self, volume: VolumeId) -> Checked {
        self.record.note("force", &[volume.1]);
        self.disable(&[volume]);
        let others = self
            .world()
            .members
            .values_mut()
            .filter(|it| it.id != volume.1);
        others.for_each(SimulatedMember::expect_removal);
        let cluster = self.census.lock().add_cluster();
        self.census.lock().holding(volume).cluster = cluster;
        self.world()
            .around
            .site
            .iter_mut()
            .for_each(|it| it.cluster = cluster);
        self.member(volume).force()?;
        self.enable(&[volume]);
        self.pass(0, 2000);
        self.expect_service()?;
        self.disable(&[volume]);
        self.member(volume).is_forced = false;
        self.enable(&[volume]);
        Ok(())
    }

    fn cut_off(&mut self, volumes: &[VolumeId]) {
        let is_inside = |id: &u64| volumes.iter().any(|it| it.1 == *id);
        let world = self.world();
        world.network.set_cut(
            world
                .pairs()
                .filter(|(from, to)| is_inside(from) != is_inside(to))
                .collect(),
        );
    }
}
