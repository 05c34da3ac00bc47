//! A fresh cluster of three members, with the cgroups and the disk that a scenario asks for.

use std::{net::SocketAddr, rc::Rc, time::Duration};

use quoin_proto::etcdserverpb::{MoveLeaderRequest, maintenance_client::MaintenanceClient};
use quoin_tests::cluster::{Cluster, Options, refused};

use crate::{
    Result,
    compare::{loaded::address, system::System},
    overload::{cgroup::Cgroup, scenario::Scenario, slow_disk::SlowDisk},
};

/// Members of the cluster.
const MEMBERS_COUNT: usize = 3;

/// Position of the member whose backend is on the slow disk, if there is one.
pub(super) const SLOW_MEMBER: usize = 2;

/// How long a member may take to tell its term.
const STATUS_MAX: Duration = Duration::from_secs(3);

/// What confines the members.
#[derive(Debug)]
pub(super) struct Confinement {
    pub(super) disk: Option<SlowDisk>,
    /// One group per member, or none.
    memory: Vec<Rc<Cgroup>>,
    memory_mib: Option<u64>,
}

impl Confinement {
    /// Creates one memory cgroup per member if `memory_mib` is given.
    pub(super) fn new(memory_mib: Option<u64>) -> Result<Self> {
        let limits = memory_mib
            .into_iter()
            .flat_map(|mib| [mib << 20; MEMBERS_COUNT]);
        let groups = limits.map(|bytes| Cgroup::with_memory(bytes).map(Rc::new));
        Ok(Self {
            disk: None,
            memory: groups.collect::<Result<_>>()?,
            memory_mib,
        })
    }

    /// Adds the slow disk, with room for `data_bytes`, a received snapshot and overhead.
    pub(super) fn add_disk(&mut self, data_bytes: u64) -> Result<()> {
        let group = match self.memory.get(SLOW_MEMBER) {
            Some(group) if group.is_v2() => Rc::clone(group),
            _ => Rc::new(Cgroup::with_io()?),
        };
        self.disk = Some(SlowDisk::mount(data_bytes * 6 + (1 << 30), group)?);
        Ok(())
    }
}

/// Running members. The fields drop in order: the processes end before their groups go.
#[derive(Debug)]
pub(super) struct Testbed {
    pub(super) cluster: Cluster,
    pub(super) confinement: Confinement,
    pub(super) pids: Vec<u32>,
}

impl Testbed {
    /// Starts the members and waits until they serve.
    pub(super) async fn start(
        system: &System,
        scenario: &Scenario,
        confinement: Confinement,
    ) -> Result<Self> {
        let limit = confinement.memory_mib.filter(|_| !system.is_etcd());
        let quota = scenario.quota_bytes();
        let options = Options::new(MEMBERS_COUNT)
            .binary(Some(system.binary.clone()))
            .flags(limit.map(|mib| format!("--memory-limit={mib}MiB")))
            .flags(quota.map(|bytes| format!("--quota-backend-bytes={bytes}")));
        let mut testbed = Self {
            cluster: Cluster::prepare(options)?,
            confinement,
            pids: Vec::new(),
        };
        for position in 0..MEMBERS_COUNT {
            testbed.start_member(position)?;
        }
        testbed.cluster.wait_ready().await?;
        Ok(testbed)
    }

    fn start_member(&mut self, position: usize) -> Result<()> {
        let disk = self.confinement.disk.as_ref();
        let disk = disk.filter(|_| position == SLOW_MEMBER);
        if let Some(disk) = disk {
            let log = format!(
                "--wal-dir={}",
                self.cluster.member(position)?.data.display()
            );
            let data = format!("--data-dir={}", disk.root().join("data").display());
            self.cluster.set_flags(position, &[&log, &data])?;
        }
        self.cluster.start_member(position)?;
        let pid = self.cluster.process(position)?.id();
        self.pids.push(pid);
        let groups = [
            self.confinement.memory.get(position),
            disk.map(|disk| &disk.group),
        ];
        groups
            .into_iter()
            .flatten()
            .try_for_each(|group| group.add(pid))
    }

    /// The leader's client address. The member with the slow disk is made to hand over first.
    pub(super) async fn leader(&self) -> Result<SocketAddr> {
        let mut leader = self.cluster.wait_leader().await?;
        if leader == SLOW_MEMBER && self.confinement.disk.is_some() {
            let target_id = self.cluster.member_id(leader, 0).await?;
            let mut client = MaintenanceClient::new(self.cluster.channel(leader)?);
            let moved = client.move_leader(MoveLeaderRequest { target_id }).await;
            moved.map_err(refused("MoveLeader"))?;
            leader = self.cluster.wait_leader().await?;
        }
        address(&self.cluster, leader)
    }

    /// The highest term that a member reports; zero if none answers.
    pub(super) async fn term(&self) -> u64 {
        let mut term = 0;
        for position in 0..MEMBERS_COUNT {
            let status = tokio::time::timeout(STATUS_MAX, self.cluster.status(position)).await;
            if let Ok(Ok(status)) = status {
                term = term.max(status.raft_term);
            }
        }
        term
    }

    /// Members whose process has ended.
    pub(super) fn killed_count(&mut self) -> usize {
        let has_ended = |position: &usize| {
            let process = self.cluster.process(*position);
            process.is_ok_and(|process| process.ended().is_some())
        };
        (0..MEMBERS_COUNT).filter(has_ended).count()
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        // A process cannot end while it waits for throttled writes.
        if let Some(disk) = &self.confinement.disk {
            let _lifted = disk.throttle(None);
        }
    }
}
