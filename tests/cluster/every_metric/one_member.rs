//! Scenarios on a single member: calls of every kind, and work on its storage.

use std::time::SystemTime;

use bytes::Bytes;
use prost::Message;
use quoin_proto::etcdserverpb::{
    RangeRequest, SnapshotRequest, WatchCreateRequest, maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options},
    conformance::client::{Client, Metadata, method},
    http,
};
use rustix::process::{Resource, getrlimit};
use serde_json::json;

use super::{
    arm,
    observer::{Observer, Target},
    put_large,
};
use crate::{
    caller::{Caller, DESCRIPTORS},
    support::{Watch, key, put_request, revision},
};

pub(super) async fn requests(observer: &Observer) {
    let flags = [
        "--metrics=extensive",
        "--quota-backend-bytes=50000000",
        "--warning-apply-duration=1ns",
        "--election-timeout=500",
    ];
    let options = Options::new(1).tls().flags(flags);
    let cluster = Cluster::start(options).await.unwrap();
    let started = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let member = observer.of(&cluster, 0);
    let caller = Caller::new(&cluster, 0);
    constants(member, started).await;
    unary_calls(member, &cluster, &caller).await;
    streams(member, &cluster, &caller).await;
    leases(member, &caller).await;
    connections(member, &cluster).await;
    alarms_and_health(member, &cluster, &caller).await;

    let before = member.scrape().await.sum("etcd_debugging_auth_revision");
    let user = json!({"name": "alice", "password": "alice"});
    caller.ok("Auth.UserAdd", user).await;
    member
        .is("etcd_debugging_auth_revision", before + 1.0)
        .await;
    let expiry = "quoin_tls_certificate_expiry_days";
    let days = member.scrape().await.sum(expiry);
    member.within(expiry, 1.0..days).await;
    // `tls_listeners` breaks a file.
    member.constant("quoin_tls_reload_failing", 0.0..=0.0).await;
}

async fn constants(member: Target<'_>, started: f64) {
    let id = format!("etcd_server_id server_id=\"{:x}\"", member.id().await);
    for selector in [
        &id,
        "etcd_server_version server_version=\"3.7.",
        "etcd_cluster_version cluster_version=\"3.7\"",
        "etcd_server_feature_enabled name=\"TxnModeWriteWithSharedBuffer\"",
    ] {
        member.constant(selector, 1.0..=1.0).await;
    }
    let quota = "etcd_server_quota_backend_bytes";
    member.constant(quota, 5e7..=5e7).await;
    // A member raises its soft limit to the hard one.
    let limit = getrlimit(Resource::Nofile).maximum.unwrap() as f64;
    member.constant("process_max_fds", limit..=limit).await;
    member.constant("os_fd_limit", limit..=limit).await;
    let around = started - 60.0..started + 60.0;
    member.constant("process_start_time_seconds", around).await;
}

/// Traffic is the length of the messages without their prefix, whichever code encodes them.
async fn unary_calls(member: Target<'_>, cluster: &Cluster, caller: &Caller) {
    let received = "etcd_network_client_grpc_received_bytes_total";
    let sent = "etcd_network_client_grpc_sent_bytes_total";
    let before = member.scrape().await;
    let mut kv = cluster.kv(0).unwrap();
    let put = put_request("k", "value");
    let range = RangeRequest {
        key: "k".into(),
        ..RangeRequest::default()
    };
    let asked = put.encoded_len() + range.encoded_len();
    let answered = kv.put(put).await.unwrap().get_ref().encoded_len()
        + kv.range(range).await.unwrap().get_ref().encoded_len()
        + cluster.status(0).await.unwrap().encoded_len();
    member
        .is(received, before.sum(received) + asked as f64)
        .await;
    member.is(sent, before.sum(sent) + answered as f64).await;
    for name in [
        "handling_seconds_count",
        "msg_received_total",
        "msg_sent_total",
    ] {
        let selector = format!("grpc_server_{name} grpc_method=\"Put\"");
        member.is(&selector, 1.0).await;
    }

    let versioned = caller.with("client-api-version", "3.7");
    let puts = ["a", "b"].map(|key| json!({"request_put": {"key": key}}));
    versioned.ok("KV.Txn", json!({"success": puts})).await;
    versioned.ok("KV.DeleteRange", json!({"key": "a"})).await;
    let requests = "etcd_server_client_requests_total type=\"unary\" client_api_version=\"3.7\"";
    member.is(requests, 2.0).await;
    member.is("etcd_debugging_mvcc_keys_total", 2.0).await;
    member.is("etcd_debugging_mvcc_current_revision", 4.0).await;
}

async fn streams(member: Target<'_>, cluster: &Cluster, caller: &Caller) {
    let of_watch = |name: &str| format!("grpc_server_{name} grpc_service=\"etcdserverpb.Watch\"");
    let mut watch = Watch::open(cluster, 0, key("k")).await;
    caller.ok("KV.Put", json!({"key": "k", "value": "v"})).await;
    assert_eq!(watch.values(1).await, ["v"]);
    for (selector, value) in [
        (&*of_watch("started_total"), 1.0),
        (&of_watch("handled_total"), 0.0),
        (&of_watch("msg_received_total"), 1.0),
        (&of_watch("msg_sent_total"), 2.0),
        ("etcd_server_client_requests_total type=\"stream\"", 1.0),
        ("etcd_debugging_mvcc_watch_stream_total", 1.0),
        ("etcd_debugging_mvcc_watcher_total", 1.0),
        ("etcd_debugging_mvcc_events_total", 1.0),
    ] {
        member.is(selector, value).await;
    }
    drop(watch);
    let cancelled = of_watch("handled_total grpc_code=\"Canceled\"");
    member.is(&cancelled, 1.0).await;
    member.is("etcd_debugging_mvcc_watcher_total", 0.0).await;

    // A client that leaves is no failure of its stream; a message that cannot be decoded is.
    let client = Client::new(cluster.channel(0).unwrap());
    for (name, api) in [
        ("Watch.Watch", "watch"),
        ("Lease.LeaseKeepAlive", "lease-keepalive"),
    ] {
        let method = method(&DESCRIPTORS, name).unwrap();
        let mut stream = client.open(&method, &Metadata::new()).unwrap();
        stream.send(Bytes::from_static(&[0xff; 3])).await.unwrap();
        assert!(stream.receive().await.unwrap().unwrap().is_err());
        let failures = "etcd_network_server_stream_failures_total Type=\"receive\"";
        member.is(&format!("{failures} API=\"{api}\""), 1.0).await;
    }
}

async fn leases(member: Target<'_>, caller: &Caller) {
    caller
        .ok("Lease.LeaseGrant", json!({"ID": 1, "TTL": 600}))
        .await;
    caller.ok("Lease.LeaseKeepAlive", json!({"ID": 1})).await;
    caller
        .ok("Lease.LeaseGrant", json!({"ID": 2, "TTL": 1}))
        .await;
    member
        .is("etcd_debugging_server_lease_expired_total", 1.0)
        .await;
    member.is("etcd_debugging_lease_revoked_total", 1.0).await;
    member.is("etcd_debugging_lease_renewed_total", 1.0).await;
}

async fn connections(member: Target<'_>, cluster: &Cluster) {
    let name = "quoin_client_connections_available";
    let before = member.scrape().await.sum(name);
    let address = ("127.0.0.1", cluster.member(0).unwrap().client_port);
    let open = Vec::from_iter((0..50).map(|_| std::net::TcpStream::connect(address).unwrap()));
    member.within(name, ..before - 40.0).await;
    drop(open);
    member.within(name, before - 10.0..).await;
}

async fn alarms_and_health(member: Target<'_>, cluster: &Cluster, caller: &Caller) {
    let alarm = "etcd_debugging_server_alarms server_id=\"2a\" alarm_type=\"NOSPACE\"";
    for (action, raised) in [("ACTIVATE", 1.0), ("DEACTIVATE", 0.0)] {
        let request = json!({"action": action, "memberID": 42, "alarm": "NOSPACE"});
        caller.ok("Maintenance.Alarm", request).await;
        member.is(alarm, raised).await;
        member.is("quoin_alarm_refuses_writes", raised).await;
        let probed = http::send_to(cluster.member(0).unwrap(), "GET", "/health", "");
        probed.await.unwrap();
    }
    member.is("etcd_server_health_failures", 1.0).await;
    member.is("etcd_server_health_success", 1.0).await;
}

pub(super) async fn storage(observer: &Observer) {
    let flags = [
        "--wal-segment-bytes=1048576",
        "--snapshot-count=10",
        "--snapshot-catchup-entries=2",
        "--backend-scrub-interval=100ms",
        "--unsafe-no-fsync",
    ];
    let cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    let member = observer.of(&cluster, 0);
    let caller = Caller::new(&cluster, 0);
    member
        .is("etcd_debugging_mvcc_compact_revision", -1.0)
        .await;
    readers_that_stall(member, &cluster).await;

    caller.ok("KV.Put", json!({"key": "large/0"})).await;
    let revision = revision(&cluster, 0).await;
    let compaction = json!({"revision": revision, "physical": true});
    caller.ok("KV.Compact", compaction).await;
    member
        .is("etcd_debugging_mvcc_compact_revision", revision as f64)
        .await;
    member
        .is("etcd_debugging_mvcc_db_compaction_keys_total", 1.0)
        .await;

    caller.ok("KV.Put", json!({"key": "k"})).await;
    caller.ok("Maintenance.Hash", json!({})).await;
    caller.ok("Maintenance.HashKV", json!({})).await;
    member
        .is("etcd_mvcc_hash_duration_seconds_count", 1.0)
        .await;
    member
        .is("etcd_mvcc_hash_rev_duration_seconds_count", 1.0)
        .await;

    // Without waste, the member begins no move of its own that would take the pause.
    caller.ok("Maintenance.Defragment", json!({})).await;
    // A defragmentation goes on when its client gives up, and so must the gauge.
    arm(&cluster, 0, "backend-recycle-before-begin", "pause").await;
    caller.ok("KV.Put", json!({"key": "k"})).await;
    let defragment = caller.open("Maintenance.Defragment", json!({})).await;
    member.is("etcd_disk_defrag_inflight", 1.0).await;
    drop(defragment);
    member
        .is("grpc_server_handled_total grpc_method=\"Defragment\"", 2.0)
        .await;
    member.is("etcd_disk_defrag_inflight", 1.0).await;
    arm(&cluster, 0, "backend-recycle-before-begin", "off").await;
    member
        .is("etcd_disk_backend_defrag_duration_seconds_count", 2.0)
        .await;
    member.is("etcd_disk_defrag_inflight", 0.0).await;
    member.rises("quoin_wal_segments_recycled_total").await;
    member.rises("quoin_backend_scrub_bytes_total").await;
    member.rises("quoin_backend_scrub_passes_total").await;
    the_block_file_rots(member, &cluster).await;
}

async fn the_block_file_rots(member: Target<'_>, cluster: &Cluster) {
    member.is("quoin_backend_damaged", 0.0).await;
    let files = quoin_tests::cluster::files_under(&cluster.member(0).unwrap().data);
    for file in files.iter().filter(|it| it.ends_with("blocks")) {
        // The member may be removing an old state.
        let _ = std::fs::File::options()
            .write(true)
            .truncate(true)
            .open(file);
    }
    member.is("quoin_backend_damaged", 1.0).await;
}

/// A watcher and a backup whose clients do not read, with more data than all buffers hold.
async fn readers_that_stall(member: Target<'_>, cluster: &Cluster) {
    let create = WatchCreateRequest {
        range_end: "large0".into(),
        ..key("large/")
    };
    let watch = Watch::open(cluster, 0, create).await;
    put_large(cluster, 48).await;
    member
        .is("etcd_debugging_mvcc_slow_watcher_total", 1.0)
        .await;
    member
        .rises("etcd_debugging_mvcc_pending_events_total")
        .await;
    drop(watch);
    member
        .is("etcd_debugging_mvcc_slow_watcher_total", 0.0)
        .await;
    member
        .is("etcd_debugging_mvcc_pending_events_total", 0.0)
        .await;

    let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
    let backup = maintenance.snapshot(SnapshotRequest {}).await;
    let mut backup = backup.unwrap().into_inner();
    member.rises("etcd_mvcc_db_open_read_transactions").await;
    let mut messages_count = 0.0;
    while backup.message().await.unwrap().is_some() {
        messages_count += 1.0;
    }
    let sent = "grpc_server_msg_sent_total grpc_method=\"Snapshot\"";
    member.is(sent, messages_count).await;
    member.is("etcd_mvcc_db_open_read_transactions", 0.0).await;
    member
        .is("etcd_disk_backend_snapshot_duration_seconds_count", 1.0)
        .await;
}
