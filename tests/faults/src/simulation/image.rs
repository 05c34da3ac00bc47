//! An operator's work on the disk of a member: a snapshot, a restore, `--force-new-cluster`.

use std::sync::{Arc, OnceLock};

use quoin_raft::storage::{FaultyStorage, Loss};
use quoin_raft::{LogStore, Member, Origin, Pump};
use quoin_server::backend::SimulatedDisk;
use quoin_server::bootstrap::{Ground, StartError};

use super::archive::Checked;
use super::member::{SimulatedMember, copy};
use super::stepped::SteppedRuntime;

/// A copy of a volume, with the identity that is stored on it.
pub(super) struct Image {
    storage: FaultyStorage,
    state: SimulatedDisk,
    raft_id: u64,
    founders: Vec<Member>,
    origin: Origin,
}

impl SimulatedMember {
    /// The member may be running.
    pub(super) fn image(&self) -> Image {
        let (storage, config) = (
            copy(&self.storage),
            self.raft_config(Arc::new(Default::default)),
        );
        Image {
            state: self.state.copy(storage.clone()),
            storage,
            raft_id: self.raft_id,
            founders: config.members,
            origin: config.origin,
        }
    }

    pub(super) fn attach(&mut self, image: Image) {
        assert!(!self.is_up());
        (self.storage, self.state, self.raft_id) = (image.storage, image.state, image.raft_id);
        (self.founders, self.origin) = (image.founders, image.origin);
    }

    /// Fills the empty disk from a snapshot stream.
    pub(super) fn restore(&mut self, stream: &[u8]) -> Checked {
        self.offline(|ground| ground.restore(stream)).map(drop)
    }

    /// Gives it `--force-new-cluster`, and returns the last index of its log after that.
    pub(super) fn force(&mut self) -> Checked<u64> {
        self.is_forced = true;
        self.offline(Ground::force)
    }

    /// `work` blocks until its writes are durable, so the log is written at once.
    fn offline(&mut self, work: impl FnOnce(Ground) -> Result<(), StartError>) -> Checked<u64> {
        assert!(!self.is_up());
        let (config, opened) = (
            self.raft_config(Arc::new(Default::default)),
            Arc::new(OnceLock::<Pump>::new()),
        );
        let runtime = SteppedRuntime::new()?;
        let _entered = runtime.handle().enter();
        let slot = Arc::downgrade(&opened);
        let write = move || {
            let pump = slot.upgrade().and_then(|slot| slot.get().cloned());
            while pump.as_ref().is_some_and(|it| it.begin() && it.finish()) {}
        };
        let (log, pump) = LogStore::open_pumped(Arc::new(self.storage.clone()), &config, write)?;
        let pump = opened.get_or_init(|| pump).clone();
        let done = work(self.ground(config, &log, pump, Arc::new(Default::default))?);
        self.around.network.leave(self.id, false);
        self.storage = self.storage.after_crash(Loss::Drop);
        self.state = self.state.after_crash(self.storage.clone());
        done?;
        Ok(log.last().map_or(0, |last| last.index))
    }
}
