//! The time until a member serves all keys: after a kill, and as a new learner.

use std::{convert::Infallible, fs, net::SocketAddr, time::Duration};

use bytes::Bytes;
use quoin_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quoin_tests::{cluster::Cluster, wait};

use super::testbed::{Testbed, timed};
use crate::{
    Error, Result,
    compare::loaded::address,
    connection::{Call, Connection, Frames},
    error::ensure,
    progress::note,
    ready,
    report::table::{Figure, Target},
};

const WRITE_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn restart(testbed: &mut Testbed<'_>) -> Result<()> {
    let revision = ready::revision(address(&testbed.cluster, 0)?).await?;
    testbed.cluster.kill(0)?;
    let took = start(testbed, 0, revision).await?;
    testbed.record("restart after a kill, s", testbed.at_full_size(5.0), took);
    match took {
        Figure::Measured(_) => testbed.record_memory("the restart").await,
        _ => Ok(()),
    }
}

/// Removes the learner and its files afterwards, whether it has joined or not.
pub(super) async fn join(testbed: &mut Testbed<'_>) -> Result<()> {
    let leader = address(&testbed.cluster, 0)?;
    let revision = ready::revision(leader).await?;
    let learner = testbed.cluster.add_member(0, true).await?;
    let put = Frames::single(&testbed.pods.put(0));
    let joined = tokio::select! {
        joined = start(testbed, learner, revision) => joined,
        Err(error) = keep_writing(leader, put) => Err(error),
    };
    let joined = joined.map(|took| testbed.record("a learner joins, s", Target::OfEtcd(0.5), took));
    testbed.cluster.kill(learner)?;
    let data = &testbed.cluster.member(learner)?.data;
    let removed = fs::remove_dir_all(data).map_err(Error::io(data.display().to_string()));
    testbed.cluster.remove_member(0, learner).await?;
    joined.and(removed)
}

/// In an idle cluster, a learner of etcd 3.7 does not begin to serve after its snapshot: it
/// refuses its own announcement with "too many requests".
async fn keep_writing(leader: SocketAddr, put: Bytes) -> Result<Infallible> {
    let mut connection = Connection::open(leader).await?;
    loop {
        // A put may time out while the snapshot saturates the disk.
        if let Err(failure) = connection.unary(Call::Put, put.clone()).await {
            note(&format!("    a put during the join failed: {failure}"));
        }
        tokio::time::sleep(WRITE_PAUSE).await;
    }
}

/// Starts the first member unless it runs, and fails unless it serves within `--limit`.
pub(super) async fn ensure_serving(testbed: &mut Testbed<'_>) -> Result<()> {
    let took = start(testbed, 0, 0).await?;
    ensure(matches!(took, Figure::Measured(_)), || {
        format!("the member's start is {took}; raise --limit")
    })
}

/// Times a member from its start until it serves `revision`, and then checks its keys.
async fn start(testbed: &mut Testbed<'_>, position: usize, revision: i64) -> Result<Figure> {
    let (cluster, keys_count) = (&mut testbed.cluster, testbed.flags.keys);
    let last = testbed.pods.put(keys_count - 1);
    let request = RangeRequest {
        key: last.key,
        revision,
        // A learner serves no other reads.
        serializable: position > 0,
        ..RangeRequest::default()
    };
    let serve = async {
        cluster.start_member(position)?;
        let reply = wait::until("a read", Duration::MAX, async || {
            let process = cluster.process(position)?;
            match process.ended() {
                Some(_) => Ok(Err(process.ended_error())),
                None => read(cluster, position, &request).await.map(Ok),
            }
        });
        let pair = reply.await??.kvs.pop();
        ensure(pair.is_some_and(|pair| pair.value == last.value), || {
            "the last key has a wrong value".to_owned()
        })
    };
    let took = timed("start", testbed.flags.limit, serve).await?;
    if let Figure::Measured(_) = took {
        let all = RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            count_only: true,
            ..request
        };
        let count = read(cluster, position, &all).await?.count;
        ensure(count.cast_unsigned() == keys_count, || {
            format!("the member has {count} of {keys_count} keys")
        })?;
    }
    Ok(took)
}

async fn read(cluster: &Cluster, position: usize, request: &RangeRequest) -> Result<RangeResponse> {
    let mut connection = Connection::open(address(cluster, position)?).await?;
    Ok(connection.ask(Call::Range, request).await?)
}
