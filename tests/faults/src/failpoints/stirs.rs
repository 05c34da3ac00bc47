//! What makes members do the rarer things while a point waits for them.

use futures_util::future::try_join_all;
use quoin_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, LeaseGrantRequest,
    LeaseRevokeRequest, MoveLeaderRequest, PutRequest, maintenance_client::MaintenanceClient,
};
use quoin_tests::cluster::refused;

use super::lab::Lab;
use crate::{Error, Result};

/// Kinds of steps of [`step`].
const STEPS: usize = 8;

/// One step after the other: a bit of everything that happens in a cluster. `member`
/// is the one that is to come somewhere.
pub(super) async fn step(lab: &mut Lab, member: usize, number: usize) -> Result<()> {
    match number % STEPS {
        0 => compact(lab, member).await,
        1 => leases(lab, member).await,
        2 => lead(lab, member).await,
        3 => deletions(lab, member).await,
        4 => defragment(lab, member).await,
        5 => lead(lab, lab.other(member)).await,
        6 => diverge(lab, member).await,
        _ => outgrow_spares(lab, member).await,
    }
}

async fn compact(lab: &Lab, member: usize) -> Result<()> {
    let revision = lab.revision().await? - 20;
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    let compacted = lab.cluster.kv(member)?.compact(request).await;
    compacted.map(drop).map_err(refused("compact"))
}

async fn leases(lab: &Lab, member: usize) -> Result<()> {
    let mut client = lab.cluster.lease(member)?;
    let granted = client
        .lease_grant(LeaseGrantRequest { ttl: 60, id: 0 })
        .await;
    let id = granted.map_err(refused("grant"))?.into_inner().id;
    let put = PutRequest {
        key: "leased".into(),
        value: "here".into(),
        lease: id,
        ..PutRequest::default()
    };
    lab.cluster
        .kv(member)?
        .put(put)
        .await
        .map_err(refused("put"))?;
    let revoked = client.lease_revoke(LeaseRevokeRequest { id }).await;
    revoked.map(drop).map_err(refused("revoke"))
}

/// Puts and deletes enough keys that blocks become sparse.
async fn deletions(lab: &Lab, member: usize) -> Result<()> {
    let mut kv = lab.cluster.kv(member)?;
    for number in 0..30 {
        let put = PutRequest {
            key: format!("short/{number}").into(),
            value: vec![b's'; 2000].into(),
            ..PutRequest::default()
        };
        kv.put(put).await.map_err(refused("put"))?;
    }
    let delete = DeleteRangeRequest {
        key: "short/".into(),
        range_end: "short0".into(),
        ..DeleteRangeRequest::default()
    };
    kv.delete_range(delete).await.map_err(refused("delete"))?;
    compact(lab, member).await
}

/// Fills more segments than a log keeps for use again, so that it has to make one.
async fn outgrow_spares(lab: &Lab, member: usize) -> Result<()> {
    let put = PutRequest {
        key: "large".into(),
        value: vec![b'l'; 1 << 20].into(),
        ..PutRequest::default()
    };
    let kv = lab.cluster.kv(member)?;
    let puts = (0..12).map(async |_| kv.clone().put(put.clone()).await);
    try_join_all(puts).await.map(drop).map_err(refused("put"))
}

async fn defragment(lab: &Lab, member: usize) -> Result<()> {
    let mut client = MaintenanceClient::new(lab.cluster.channel(member)?);
    let done = client.defragment(DefragmentRequest {}).await;
    done.map(drop).map_err(refused("defragment"))
}

/// Moves leadership to a member.
pub(super) async fn lead(lab: &Lab, member: usize) -> Result<()> {
    let leader = lab.cluster.wait_leader().await?;
    if leader == member {
        return Ok(());
    }
    let target_id = lab.cluster.member_id(leader, member).await?;
    let mut client = MaintenanceClient::new(lab.cluster.channel(leader)?);
    let moved = client.move_leader(MoveLeaderRequest { target_id }).await;
    moved.map(drop).map_err(refused("move-leader"))
}

/// Has a leader write what nobody else gets, so that it must drop it later.
async fn diverge(lab: &mut Lab, member: usize) -> Result<()> {
    lead(lab, member).await?;
    let others: Vec<usize> = lab
        .members()
        .into_iter()
        .filter(|other| *other != member)
        .collect();
    lab.cluster.wires()?.isolate(member, others.iter().copied());
    let mut lonely = Vec::new();
    for number in 0..3 {
        let mut kv = lab.cluster.kv(member)?;
        let put = PutRequest {
            key: format!("lonely/{number}").into(),
            ..PutRequest::default()
        };
        // Nobody answers it while the member is alone.
        lonely.push(tokio::spawn(async move { kv.put(put).await.map(drop) }));
    }
    let elected =
        quoin_tests::wait::until("another leader", quoin_tests::wait::DEADLINE, async || {
            for other in &others {
                let status = lab
                    .cluster
                    .status(*other)
                    .await
                    .map_err(|error| error.to_string())?;
                let own = status.header.map_or(0, |header| header.member_id);
                if status.leader == own {
                    return Ok(());
                }
            }
            Err("none".to_owned())
        });
    let elected = elected.await;
    lab.cluster.wires()?.mend();
    lonely.into_iter().for_each(|put| put.abort());
    elected.map_err(|error| Error::malformed("election", error.to_string()))
}
