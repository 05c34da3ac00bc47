//! A managed member whose volume returns after its removal, and the proof that lets it delete that.

use quoin_offline::redundancy::Contents;

use super::estate::Estate;
use crate::simulation::histories::VolumeId;
use crate::simulation::{archive::Checked, world::RECOVERY_MAX};

impl Estate {
    /// A managed member starts once without its volume, and replaces itself.
    pub(super) fn mount_late(&mut self) -> Checked {
        let all = self.enabled(self.production);
        let late = self.random.pick(&all).ok_or("production has no member")?;
        let Some(host) = self.member(late).seat.as_ref().map(|it| it.host) else {
            // The members of a restored site would get other ids on empty disks.
            return match self.production == 0 && all.len() > 1 && self.random.chance(600) {
                true => self.start_empty(late),
                false => self.lose_disks(true),
            };
        };
        self.member(late).expect_removal();
        self.world().seat_anew(host, "unmounted");
        self.pass(1000, 7000);
        self.world().seat(host, late.1);
        self.enable(&[late]);
        self.pass(1000, 3000);
        self.expect_service()?;
        match self.member(late).is_removed {
            true => self.rejoin(late),
            false => Ok(()),
        }
    }

    /// A removed member joins again if it is managed. It may delete its old data only if its new
    /// state has every write of the old log.
    pub(super) fn rejoin(&mut self, old: VolumeId) -> Checked {
        let Some(host) = self.member(old).seat.as_ref().map(|it| it.host) else {
            return Ok(());
        };
        let (new, cluster_id) = (
            (old.0, self.world().next_id),
            self.world().around.cluster_id,
        );
        self.world().seat_anew(host, "set-aside");

        // `Contents::read` needs real files, so a forced copy applies the whole log instead.
        let (copy, snapshot) = (
            (self.add_site(cluster_id, &[old.1], false)?, old.1),
            self.snapshot(old),
        );
        self.attach(copy, snapshot);
        let index = self
            .member(copy)
            .force()
            .map(|forced_index| forced_index - 1);
        let Ok(index) = index else {
            // Its log has its own removal.
            return self.expect_service();
        };
        self.enable(&[copy]);
        let replayed = |it: &Self| it.census.lock().holding(copy).points.get(&index).copied();
        self.run_for(RECOVERY_MAX, |it| replayed(it).is_some());
        let (state, end) = replayed(self).ok_or("the data that was set aside cannot be read")?;
        self.disable(&[copy]);

        self.expect_service()?;
        let live = self
            .member(new)
            .running()
            .ok_or("the new member is down")?
            .store()
            .read();
        let is_deleted = Contents { cluster_id, end }
            .check_redundant(cluster_id, &live)
            .is_ok();
        self.record.count(if is_deleted {
            "accident-old-data-deleted"
        } else {
            "accident-old-data-kept"
        });
        let census = self.census.lock();
        match is_deleted && !census.tree.has(census.volumes[&new].state, state) {
            true => {
                Err(format!("member {old:?} deletes write {state}, which its cluster lacks").into())
            }
            false => Ok(()),
        }
    }
}
