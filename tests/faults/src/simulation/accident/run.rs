//! One run: a green cluster, its accidents, and an operator who follows the product's advice.

use quoin_archive::Timeline;
use quoin_offline::archive::owner_of;
use quoin_state::cluster::ArchiveMark;

use super::{conditions::true_time, estate::Estate};
use crate::simulation::histories::Client;
use crate::simulation::world::{RECOVERY_MAX, World};
use crate::simulation::{CLUSTER_ID, Outcome, Settings, Situation, archive::Checked};

/// The operator acts on an alert after this many upload intervals: two looks at the owner.
const ALERT_INTERVALS: u64 = 13;

/// Runs the accident `first`. Unless the run is calm, up to two others follow.
pub(crate) fn run(seed: u64, settings: &Settings, first: Situation) -> std::io::Result<Outcome> {
    let mut estate = Estate::new(
        seed,
        &Settings {
            situation: Some(first),
            ..settings.clone()
        },
    )?;
    let is_managed = matches!(first, Situation::LateVolume | Situation::ForcedCluster)
        && estate.random.chance(750);
    let count = estate
        .random
        .pick(&[1, 3, 3, 3, 5])
        .filter(|_| !is_managed && !settings.is_calm);
    estate.add_site(CLUSTER_ID, &Vec::from_iter(1..=count.unwrap_or(3)), true)?;
    if is_managed {
        estate.world().manage();
    }
    if let Err(problem) = estate.play(first) {
        estate.record.violated(|| problem.to_string());
    }
    let outcome = estate.worlds[0].outcome(&estate.worlds[0].clients);
    // The members' tasks keep the bucket alive beyond the run.
    std::fs::remove_dir_all(estate.bucket.folder.path())?;
    let [writes, reads] =
        ["txn", "read"].map(|kind| outcome.by_kind.get(kind).copied().unwrap_or(0));
    Ok(Outcome {
        seed,
        writes,
        reads,
        ..outcome
    })
}

impl Estate {
    fn play(&mut self, first: Situation) -> Checked {
        self.world().start();
        self.expect_service()?;
        if !self.run_for(RECOVERY_MAX, |it| it.green_revision(0).is_some()) {
            return Err("archive: the first cluster does not get green".into());
        }
        let more_count = if self.settings.is_calm {
            0
        } else {
            self.random.between(1, 2)
        };
        let more =
            Vec::from_iter((0..more_count).filter_map(|_| self.random.pick(&Situation::ACCIDENTS)));
        for accident in [first].into_iter().chain(more) {
            self.resume_faults();
            self.pass(500, 3000);
            if self.record.violation().is_none() {
                self.suffer(accident)?;
            }
        }
        self.pass(3000, 5000);
        self.check_past()
            .map_err(|problem| format!("archive: {problem}"))?;
        self.expect_service()?;
        Ok(self
            .expect_green()
            .map_err(|problem| format!("archive: {problem}"))?)
    }

    fn suffer(&mut self, accident: Situation) -> Checked {
        self.record.tell(|| format!("accident {accident:?}"));
        let (kind, act): (_, fn(&mut Self) -> Checked) = match accident {
            Situation::RolledBackVolumes => ("accident-rollback", Self::roll_back),
            Situation::ClonedMember => ("accident-cloned-member", Self::clone_member),
            Situation::ClonedCluster => ("accident-cloned-cluster", Self::clone_cluster),
            Situation::LateVolume => ("accident-late-volume", Self::mount_late),
            Situation::ForcedCluster => ("accident-forced", Self::force_cluster),
            Situation::SecondCluster => ("accident-second-cluster", Self::start_second_cluster),
            Situation::LostDisks => ("accident-lost-disks", |it| match it.random.chance(300) {
                true => it.restore_behind_drill(),
                false => it.lose_disks(false),
            }),
            condition => {
                self.begin_condition(condition);
                return Ok(());
            }
        };
        self.record.count(kind);
        act(self)
    }

    /// Ends the faults of machines and networks, and returns the time.
    pub(super) fn heal(&mut self) -> u64 {
        self.next_fault = u64::MAX;
        self.worlds.iter_mut().for_each(World::heal);
        self.record.now()
    }

    /// An archive on a failing storage is seldom green, so the storage works in half of the cases.
    pub(super) fn resume_faults(&mut self) {
        if !self.settings.is_calm {
            self.next_fault = self.record.now() + self.random.below(3000);
            match self.random.chance(500) {
                true => self.bucket.failing.relapse(),
                false => self.bucket.failing.heal(),
            }
        }
    }

    /// Whether each member of production votes, and has answered a read and a write after `time`.
    pub(super) fn serves_since(&self, time: u64) -> bool {
        let (census, members) = (self.census.lock(), &self.worlds[self.production].members);
        self.enabled(self.production).iter().all(|volume| {
            let served_at = census.volumes.get(volume).map_or([0; 2], |it| it.served_at);
            served_at.iter().all(|at| *at > time)
                && members[&volume.1]
                    .node()
                    .is_some_and(|it| it.voters().contains(&volume.1))
        })
    }

    pub(super) fn expect_service(&mut self) -> Checked {
        let healed = self.heal();
        if self.run_for(RECOVERY_MAX, |it| it.serves_since(healed)) {
            return Ok(());
        }
        let nodes = self
            .world()
            .members
            .values()
            .filter_map(|it| Some((it.id, it.node()?.status())));
        Err(format!("not every member serves: {:?}", Vec::from_iter(nodes)).into())
    }

    /// The archived revision, if production's leader is green by a check after `time`.
    fn green_revision(&self, time: u64) -> Option<i64> {
        let health = self.worlds[self.production]
            .leader()?
            .running()?
            .archive_health();
        (health.is_green && true_time(health.checked_at) > time).then_some(health.revision)
    }

    /// Production must get green, if need be by `archive take-over`, and then restore exactly.
    pub(super) fn expect_green(&mut self) -> Checked {
        self.bucket.failing.heal();
        self.bucket.listings.lock().short = (0, 0);
        self.end_conditions(u64::MAX);
        self.is_idle = true;
        self.run_for(RECOVERY_MAX, |it| it.bucket.failing.is_quiet());
        let quiet = self.record.now();
        let is_green = |it: &Self| {
            let leader = it.worlds[it.production]
                .leader()
                .and_then(|it| it.running());
            leader.is_some_and(|leader| it.green_revision(quiet) == Some(leader.store().revision()))
        };
        let mut named = None;
        if !self.run_for(ALERT_INTERVALS * self.bucket.interval, is_green) {
            named = self.follow_advice(None)?;
        }
        let mut has_recovered = self.run_for(RECOVERY_MAX, is_green);
        // A leader may find its fork only after the take-over, and then begins a new timeline.
        if !has_recovered && named.is_some() && self.follow_advice(named)?.is_some() {
            has_recovered = self.run_for(RECOVERY_MAX, is_green);
        }
        let restored = self.unattended(Client::Oracle)?;
        let leader = self.worlds[self.production]
            .leader()
            .ok_or("there is no leader")?;
        let own = self
            .census
            .lock()
            .holding((self.production, leader.id))
            .state;
        if !has_recovered || restored != Ok(own) {
            let health = leader.running().map(|it| it.archive_health());
            return Err(format!(
                "production ends at write {own} with {health:?}, and restores as {restored:?}"
            )
            .into());
        }
        self.check_past()?;
        self.check_descent(own)
    }

    /// A leader that does not own the archive logs the command that hands it over. Runs it unless
    /// it is for the timeline `named` again, and returns the timeline if it has.
    fn follow_advice(&mut self, named: Option<String>) -> Checked<Option<String>> {
        let world = &self.worlds[self.production];
        let leader = world
            .leader()
            .and_then(|it| it.running())
            .ok_or("there is no leader")?;
        let mark = ArchiveMark::read(leader.store().read().backend(), world.around.cluster_id);
        if leader.archive_health().is_owner || named.as_ref() == Some(&mark.timeline) {
            return Ok(None);
        }
        self.record.note("accident-take-over", &[]);
        let storage = self.bucket.access(Client::Operator);
        owner_of(&storage)?.hand_to(&Timeline::new(storage, &mark.timeline))?;
        Ok(Some(mark.timeline))
    }
}
