//! Work that a cluster has to do beside serving: it may not disturb anybody.

use std::time::Duration;

use quoin_proto::etcdserverpb::{
    CompactionRequest, SnapshotRequest, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use quoin_tests::wires::between;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{Begun, CALL_DEADLINE, Load, Nemesis, Remedy, network::away};
use crate::{
    Result,
    soak::{admin, fault::Fault, plan::Planned, told::Told},
};

/// Between two compactions of a storm.
const COMPACT_EVERY: Duration = Duration::from_millis(100);

/// Backups at the same time. Every second one is read slowly.
const BACKUPS_COUNT: usize = 4;

/// Pause of a slow reader after each piece of a backup.
const READ_EVERY: Duration = Duration::from_millis(50);

impl Nemesis {
    pub(super) async fn begin_maintenance(
        &mut self,
        planned: &Planned,
        target: usize,
        running: &[usize],
    ) -> Result<Begun> {
        let mut begun = Begun {
            whom: format!("m{target}"),
            ..Begun::default()
        };
        match planned.fault {
            Fault::MoveLeader => begun.ask(admin::move_leader(&self.cluster.urls(), target).await),
            Fault::Compact => {
                let url = self.cluster.url(target);
                begun.ask(admin::compact(&url, self.told.by_all()).await);
            }
            Fault::Defragment => {
                let urls: Vec<_> = running.iter().map(|one| self.cluster.url(*one)).collect();
                begun.ask(admin::defragment(&urls).await);
            }
            Fault::CompactStorm => {
                "all".clone_into(&mut begun.whom);
                let load = storm(&self.addresses, &self.told);
                begun.remedies.push(Remedy::Stop(load));
            }
            Fault::BackupStorm => {
                self.fill().await;
                "all".clone_into(&mut begun.whom);
                let load = backups(&self.addresses);
                begun.remedies.push(Remedy::Stop(load));
            }
            _ => {
                self.fill().await;
                begun.proofs.extend(self.count_snapshots());
                begun.remedies.push(self.write_much());
                let own = between(target, self.positions());
                begun.remedies.push(self.trouble(own, away(planned.fault))?);
            }
        }
        Ok(begun)
    }
}

/// Compacts; the second one at the same revision is refused.
async fn compact(channel: Channel, revision: i64) -> Option<usize> {
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    let mut client = KvClient::new(channel);
    let done = timeout(CALL_DEADLINE, client.compact(request)).await;
    done.ok()?.ok().map(|_| 1)
}

fn storm(addresses: &super::Addresses, told: &Told) -> Load {
    Load::spawn("compactions", 1, addresses, |worker| {
        let told = told.clone();
        worker.repeat(COMPACT_EVERY, async move |_, channel| {
            compact(channel, told.by_all()).await
        })
    })
}

fn backups(addresses: &super::Addresses) -> Load {
    Load::spawn("bytes of backups", BACKUPS_COUNT, addresses, |worker| {
        let (number, counter) = (worker.number, worker.clone());
        worker.repeat(Duration::ZERO, async move |_, channel| {
            let client = MaintenanceClient::new(channel);
            let mut client = client.max_decoding_message_size(usize::MAX);
            let stream = timeout(CALL_DEADLINE, client.snapshot(SnapshotRequest {})).await;
            let mut stream = stream.ok()?.ok()?.into_inner();
            while let Some(piece) = stream.message().await.ok()? {
                counter.did(piece.blob.len());
                if number % 2 == 1 {
                    tokio::time::sleep(READ_EVERY).await;
                }
            }
            Some(0)
        })
    })
}
