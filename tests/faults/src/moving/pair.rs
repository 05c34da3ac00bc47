//! The two clusters of a case, the link between them, and their clients.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use quoin_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, alarm_request::AlarmAction, maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options, refused},
    moving, wait,
    wires::{End, Laid, Trouble},
};

use super::{
    case::Case,
    load::{Clients, Ledger},
};
use crate::{Error, Result};

pub(super) const MEMBERS_COUNT: usize = 3;

/// A leader that a loaded machine stalls for an election timeout ends its verb. A killed one is
/// replaced sooner, because its connections close.
const TIMEOUTS: [&str; 2] = ["--heartbeat-interval=250", "--election-timeout=2500"];

/// Room for the preallocated logs of several cases at once.
const ROOM_BYTES_MIN: u64 = 4 << 30;

#[derive(Debug)]
pub(super) struct Pair {
    pub(super) case: Case,
    /// Only Quoin dials its client wires, so they are the link.
    pub(super) etcd: Cluster,
    pub(super) quoin: Cluster,
    /// Puts that must survive, whichever side acknowledged them.
    pub(super) ledger: Ledger,
    /// The put that etcd took because its fence was down.
    pub(super) intruder: Ledger,
    pub(super) etcd_writers: Clients,
    pub(super) quoin_writers: Clients,
    /// The alarms that etcd had after the cut.
    pub(super) fences: Vec<AlarmMember>,
    /// What became of the verb and of the intruder's put, for the report.
    pub(super) notes: Vec<String>,
}

impl Pair {
    /// Starts no process. Without `binary`, a Quoin passes for the etcd.
    pub(super) fn prepare(case: Case, binary: Option<&Path>) -> Result<Self> {
        let options = members().wired();
        let mut etcd = Cluster::prepare(match binary {
            Some(binary) => options.binary(Some(binary.to_owned())),
            None => moving::as_etcd(options),
        })?;
        for member in 0..MEMBERS_COUNT {
            // Peers bypass their wires, which would only cost CPU.
            etcd.advertise_peer_port(member, etcd.member(member)?.peer_port)?;
        }
        let options = moving::following(members().flags(TIMEOUTS), &etcd.wired_urls());
        Ok(Self {
            case,
            etcd,
            quoin: Cluster::prepare(options)?,
            ledger: Ledger::default(),
            intruder: Ledger::default(),
            etcd_writers: Clients::default(),
            quoin_writers: Clients::default(),
            fences: Vec::new(),
            notes: Vec::new(),
        })
    }

    /// Replaces whatever trouble the link has.
    pub(super) fn break_link(&self, trouble: Trouble) -> Result<Arc<Laid>> {
        let members = (0..MEMBERS_COUNT).map(End::Member);
        let ways = members.flat_map(|member| [(End::Clients, member), (member, End::Clients)]);
        self.etcd.wires()?.mend();
        Ok(self.etcd.wires()?.trouble(ways, trouble))
    }

    /// Does what `etcdctl alarm disarm` does, and returns whether there was an alarm.
    pub(super) async fn lift_fence(&self) -> Result<bool> {
        let alarms = self.alarm(AlarmRequest::default()).await?;
        self.set_alarms(AlarmAction::Deactivate, &alarms).await?;
        Ok(!alarms.is_empty())
    }

    pub(super) async fn set_alarms(
        &self,
        action: AlarmAction,
        alarms: &[AlarmMember],
    ) -> Result<()> {
        for alarm in alarms {
            let request = AlarmRequest {
                action: action.into(),
                member_id: alarm.member_id,
                alarm: alarm.alarm,
            };
            self.alarm(request).await?;
        }
        Ok(())
    }

    pub(super) async fn wait_fenced(&self) -> Result<()> {
        wait::until("the fence", wait::DEADLINE, async || {
            let alarms = self.alarm(AlarmRequest::default()).await?;
            ensure(!alarms.is_empty(), "etcd has no alarm")
        })
        .await
    }

    pub(super) async fn alarm(&self, request: AlarmRequest) -> Result<Vec<AlarmMember>> {
        let member = self.etcd.running().pop().unwrap_or(0);
        let mut client = MaintenanceClient::new(self.etcd.channel(member)?);
        let reply = client.alarm(request).await.map_err(refused("alarm"))?;
        Ok(reply.into_inner().alarms)
    }
}

/// Data lies in memory where it can. No fault here loses unsynced writes, and a stall of a shared
/// disk would add elections to the case's one fault.
fn members() -> Options {
    Options {
        place: Some(PathBuf::from("/dev/shm")).filter(|place| has_room(place)),
        ..Options::new(MEMBERS_COUNT)
    }
}

fn has_room(place: &Path) -> bool {
    let volume = rustix::fs::statvfs(place);
    volume.is_ok_and(|it| it.f_bavail.saturating_mul(it.f_frsize) > ROOM_BYTES_MIN)
}

/// Fails the case with `violation` unless the condition holds.
pub(super) fn ensure(holds: bool, violation: impl Into<String>) -> Result<()> {
    match holds {
        true => Ok(()),
        false => Err(Error::malformed("move", violation)),
    }
}
