//! A transaction writes, and reads at a revision that etcd lacks (etcd issue 18667).
//!
//! Through Quoin it must have no effect. Sent to an etcd before 3.7 itself, it leaves the called
//! member one revision behind, which Quoin must report and avoid.

use std::path::Path;

use quoin_proto::etcdserverpb::{self as pb, request_op::Request, response_op::Response};
use quoin_tests::cluster::{Cluster, Options, refused};
use quoin_tests::{moving, wait};

use super::load::MEMBERS_COUNT;
use crate::Result;
use crate::etcd_files::{fill, releases::Release};
use crate::programs::{STEP_DEADLINE, same};

const KEY: &str = "key";

pub(super) async fn run(release: &Release, folder: &Path) -> Result<()> {
    let mut etcd = Cluster::start(release.options(MEMBERS_COUNT).place(folder)).await?;
    let quoin = moving::start_follower(Options::new(1).place(folder), &etcd.urls()).await?;
    let mut kv = quoin.kv(0)?;
    for _ in 2..=4 {
        kv.put(put()).await.map_err(refused("a put"))?;
    }
    let (revision, physical) = (3, false);
    let compacted = kv
        .compact(pb::CompactionRequest { revision, physical })
        .await;
    compacted.map_err(refused("a compaction"))?;
    for lacking in [-1, 2, 99] {
        let code = kv.txn(txn(lacking)).await.err().map(|it| it.code());
        same("the refusal", Some(tonic::Code::OutOfRange), code)?;
    }
    let reply = kv.txn(txn(3)).await.map_err(refused("a transaction"))?;
    let found = match reply
        .into_inner()
        .responses
        .pop()
        .and_then(|it| it.response)
    {
        Some(Response::ResponseRange(it)) => it.kvs.first().map(|it| it.mod_revision),
        _ => None,
    };
    same("the past read", Some(3), found)?;
    for member in 0..MEMBERS_COUNT {
        same("the revision", 5, mod_revision(&etcd, member).await?)?;
    }

    let odd = etcd.wait_leader().await?;
    let other = (odd + 1) % MEMBERS_COUNT;
    same("a refusal", true, etcd.kv(odd)?.txn(txn(2)).await.is_err())?;
    if mod_revision(&etcd, other).await? == 5 {
        // This release has the fix.
        return Ok(());
    }
    // If Quoin follows the odd member, only the next revision differs.
    etcd.kv(other)?.put(put()).await.map_err(refused("a put"))?;
    let sign = "members have diverged";
    moving::wait_status(&quoin, sign, |it| it.problem.contains(sign)).await?;
    let write = async || kv.put(put()).await.map_err(refused("a put"));
    wait::until("a put", STEP_DEADLINE, write).await?;
    let before = mod_revision(&quoin, 0).await?;
    for count in 1..=20 {
        etcd.kv(other)?.put(put()).await.map_err(refused("a put"))?;
        same("the read", before + count, mod_revision(&quoin, 0).await?)?;
    }
    etcd.kill(odd)?;
    let ended = moving::wait_status(&quoin, "the report's end", |it| !it.problem.contains(sign));
    ended.await.map(drop)
}

fn put() -> pb::PutRequest {
    fill::put(KEY.to_owned(), rand::random::<[u8; 8]>().into(), 0)
}

fn range(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: KEY.into(),
        revision,
        ..Default::default()
    }
}

fn txn(revision: i64) -> pb::TxnRequest {
    let operations = [
        Request::RequestPut(put()),
        Request::RequestRange(range(revision)),
    ];
    pb::TxnRequest {
        success: operations
            .map(|it| pb::RequestOp { request: Some(it) })
            .into(),
        ..Default::default()
    }
}

async fn mod_revision(cluster: &Cluster, member: usize) -> Result<i64> {
    let reply = cluster.kv(member)?.range(range(0)).await;
    let pairs = reply.map_err(refused("a read"))?.into_inner().kvs;
    Ok(pairs.first().map_or(0, |it| it.mod_revision))
}
