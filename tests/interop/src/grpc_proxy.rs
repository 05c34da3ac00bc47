//! etcd's own `grpc-proxy` in front of a cluster: keys, watches, leases and locks.
//!
//! The proxy caches serializable reads, merges equal watches and lease renewals into one
//! stream each, and forwards the Lock service.

use std::{path::Path, process::Command};

use quoin_proto::{
    etcdserverpb::{
        LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
        WatchCreateRequest, WatchRequest, WatchResponse, kv_client::KvClient,
        lease_client::LeaseClient, watch_client::WatchClient, watch_request::RequestUnion,
    },
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use quoin_tests::{
    cluster::{Cluster, Options, channel, refused},
    ports::Reservation,
    wait,
};
use tokio_stream::StreamExt;
use tonic::{Status, Streaming, transport::Channel};

use super::programs::{STEP_DEADLINE, same, spawn, wait_for};
use crate::{Error, Result};

/// Long enough that no lease expires during the case.
const LEASE_SECONDS: i64 = 600;

/// Starts a cluster and the proxy of the binary `etcd`, and makes calls through the proxy.
///
/// # Errors
/// A program does not start, or an answer is wrong.
pub async fn run(etcd: &Path, options: Options) -> Result<()> {
    let cluster = Cluster::start(options).await?;
    let folder = tempfile::tempdir().map_err(Error::io("temporary folder"))?;
    let port = Reservation::new()?;
    let address = format!("127.0.0.1:{}", port.port());
    let mut command = Command::new(etcd);
    command.args(["grpc-proxy", "start", "--listen-addr", &address]);
    command.args(["--advertise-client-url", &address]);
    command.args(["--endpoints", &cluster.urls().join(",")]);
    command.arg("--data-dir").arg(folder.path());
    let mut process = spawn("grpc-proxy", &command, folder.path())?;

    let proxy = channel(&format!("http://{address}"))?;
    wait_for("the proxy to serve", &mut process, async || {
        get(&proxy, "ready").await
    })
    .await?;
    let member = cluster.channel(0)?;
    let checks = async {
        keys_and_watches(&proxy, &member).await?;
        leases(&proxy, &member).await?;
        locks(&proxy).await
    };
    let checked = tokio::time::timeout(STEP_DEADLINE, checks).await;
    checked.map_err(|_| Error::malformed("a call got no answer", process.output_end(30)))?
}

async fn keys_and_watches(proxy: &Channel, member: &Channel) -> Result<()> {
    let mut watches = [watch(proxy, "key", 0).await?, watch(proxy, "key", 0).await?];
    let mut revisions = Vec::new();
    for (value, writer, reader) in [("1", proxy, member), ("2", member, proxy)] {
        revisions.push(put(writer, "key", value, 0).await?);
        same("get", vec![value.to_owned()], get(reader, "key").await?)?;
        for watch in &mut watches {
            same("watch", vec![value.to_owned()], events(watch, 1).await?)?;
        }
    }
    let first = revisions.first().copied().unwrap_or_default();
    let replayed = events(&mut watch(proxy, "key", first).await?, 2).await?;
    same("watch from the past", "1,2", &replayed.join(","))
}

async fn leases(proxy: &Channel, member: &Channel) -> Result<()> {
    let id = grant(proxy).await?;
    put(proxy, "leased", "1", id).await?;
    let mut leases = LeaseClient::new(proxy.clone());
    let requests = tokio_stream::once(LeaseKeepAliveRequest { id }).chain(tokio_stream::pending());
    let renewals = leases.lease_keep_alive(requests).await;
    let renewal = next(&mut renewals.map_err(refused("keep alive"))?.into_inner()).await?;
    same("renewal", (id, LEASE_SECONDS), (renewal.id, renewal.ttl))?;
    same("keys of a lease", 1, get(member, "leased").await?.len())?;
    let revoked = leases.lease_revoke(LeaseRevokeRequest { id }).await;
    revoked.map_err(refused("revoke"))?;
    same(
        "keys of a revoked lease",
        0,
        get(member, "leased").await?.len(),
    )
}

async fn locks(proxy: &Channel) -> Result<()> {
    let lock = |lease| {
        let mut locks = LockClient::new(proxy.clone());
        let name = "lock".into();
        async move {
            let locked = locks.lock(LockRequest { name, lease }).await;
            Ok::<_, Error>(locked.map_err(refused("lock"))?.into_inner().key)
        }
    };
    let key = lock(grant(proxy).await?).await?;
    let lease = grant(proxy).await?;
    let (second, second_key) = (tokio::spawn(lock(lease)), format!("lock/{lease:x}"));
    let queued = wait::until("the second contender", wait::DEADLINE, async || {
        same("its keys", 1, get(proxy, &second_key).await?.len())
    });
    queued.await?;
    same("a held lock was granted", false, second.is_finished())?;
    let mut locks = LockClient::new(proxy.clone());
    let unlocked = locks.unlock(UnlockRequest { key }).await;
    unlocked.map_err(refused("unlock"))?;
    let key = second
        .await
        .map_err(|error| Error::io("lock")(error.into()))??;
    same("the key of the lock", second_key.into(), key)
}

/// Returns the revision of the put.
async fn put(to: &Channel, key: &'static str, value: &'static str, lease: i64) -> Result<i64> {
    let request = PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..PutRequest::default()
    };
    let reply = KvClient::new(to.clone()).put(request).await;
    let header = reply.map_err(refused("put"))?.into_inner().header;
    Ok(header.unwrap_or_default().revision)
}

/// The value of the key, or nothing.
async fn get(from: &Channel, key: &str) -> Result<Vec<String>> {
    let request = RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    };
    let reply = KvClient::new(from.clone()).range(request).await;
    let pairs = reply.map_err(refused("get"))?.into_inner().kvs;
    Ok(pairs.iter().map(|pair| text(&pair.value)).collect())
}

async fn grant(proxy: &Channel) -> Result<i64> {
    let request = LeaseGrantRequest {
        ttl: LEASE_SECONDS,
        id: 0,
    };
    let reply = LeaseClient::new(proxy.clone()).lease_grant(request).await;
    Ok(reply.map_err(refused("grant"))?.into_inner().id)
}

async fn watch(
    proxy: &Channel,
    key: &'static str,
    start_revision: i64,
) -> Result<Streaming<WatchResponse>> {
    let request_union = Some(RequestUnion::CreateRequest(WatchCreateRequest {
        key: key.into(),
        start_revision,
        ..WatchCreateRequest::default()
    }));
    let requests = tokio_stream::once(WatchRequest { request_union });
    let mut watches = WatchClient::new(proxy.clone());
    let opened = watches.watch(requests.chain(tokio_stream::pending())).await;
    let mut stream = opened.map_err(refused("watch"))?.into_inner();
    same("watch created", true, next(&mut stream).await?.created)?;
    Ok(stream)
}

/// The values of at least `count` next events.
async fn events(watch: &mut Streaming<WatchResponse>, count: usize) -> Result<Vec<String>> {
    let mut values = Vec::new();
    while values.len() < count {
        let pairs = next(watch)
            .await?
            .events
            .into_iter()
            .filter_map(|event| event.kv);
        values.extend(pairs.map(|pair| text(&pair.value)));
    }
    Ok(values)
}

async fn next<T>(stream: &mut Streaming<T>) -> Result<T> {
    let message = stream.next().await;
    let message = message.unwrap_or_else(|| Err(Status::aborted("ended early")));
    message.map_err(refused("stream"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
