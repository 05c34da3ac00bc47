//! Space comes back by itself: after compaction the files shrink while the member
//! serves, nothing is lost when it is killed meanwhile, and a full quota is left
//! without a call to defragment.

use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

use quoin_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest,
    HashKvRequest, PutRequest, alarm_request::AlarmAction, maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options, files_under},
    wait,
    workload::{Load, PREFIX},
};
use tonic::Code;

use crate::support::{get, incompressible, local, put, put_once, revision};

/// Longest wait for space to come back, on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(90);

pub(crate) async fn put_value(
    cluster: &Cluster,
    key: &str,
    seed: u64,
) -> Result<(), tonic::Status> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: incompressible(seed, 200_000).into(),
        ..PutRequest::default()
    };
    cluster.kv(0).unwrap().put(request).await.map(drop)
}

async fn compact(cluster: &Cluster) {
    let request = CompactionRequest {
        revision: revision(cluster, 0).await,
        physical: false,
    };
    cluster.kv(0).unwrap().compact(request).await.unwrap();
}

/// What the files below a folder take on the disk.
fn disk_bytes(folder: &Path) -> u64 {
    let files = files_under(folder);
    let lengths = files
        .iter()
        .map(|file| fs::metadata(file).map_or(0, |of| of.blocks() * 512));
    lengths.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_come_down_to_twice_the_data_while_puts_go_on() {
    for engine in ["sled", "redb"] {
        let engine = format!("--backend-engine={engine}");
        let options = Options::new(1).flags([engine.as_str(), "--wal-kept-bytes=4000000"]);
        let mut cluster = Cluster::start(options).await.unwrap();
        let backend = cluster.member(0).unwrap().data.join("member/backend");
        // Eighty keys, five times over.
        for seed in 0..400 {
            put_value(&cluster, &format!("key/{}", seed % 80), seed)
                .await
                .unwrap();
        }
        let load = Load::start(&cluster.urls()).unwrap();
        compact(&cluster).await;
        let mut seen = 0;
        wait::until("the files to shrink", LIMIT, async || {
            let status = cluster.status(0).await.map_err(|error| error.to_string())?;
            let in_use = u64::try_from(status.db_size_in_use).unwrap();
            let (size, files) = (status.db_size, disk_bytes(&backend));
            seen = seen.max(files);
            let is_small = size < 2 * status.db_size_in_use && files < 2 * in_use;
            // The log too: it is bounded, and its segments are used again.
            let wal = disk_bytes(&cluster.member(0).unwrap().data.join("member/wal"));
            (is_small && wal < 300_000_000)
                .then_some(())
                .ok_or_else(|| format!("{size} of {in_use}, files {files}, log {wal}"))
        })
        .await
        .unwrap();
        assert!(seen > 50_000_000, "there was nothing to give back: {seen}");
        load.wait_acknowledged(100).await.unwrap();
        let history = load.stop().await;
        let broken = history.broken_promises(&local(&cluster, 0, PREFIX).await);
        assert!(broken.is_empty(), "{broken:?}");
        cluster.kill(0).unwrap();
        cluster.start_all().unwrap();
        cluster.wait_ready().await.unwrap();
        let found = local(&cluster, 0, PREFIX).await;
        assert!(history.broken_promises(&found).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_killed_while_its_files_shrink_loses_nothing() {
    for engine in ["sled", "redb"] {
        let engine = format!("--backend-engine={engine}");
        let mut cluster = Cluster::start(Options::new(1).flags([engine]))
            .await
            .unwrap();
        let backend = cluster.member(0).unwrap().data.join("member/backend");
        let load = Load::start(&cluster.urls()).unwrap();
        let mut seed = 0;
        for round in 0..3 {
            for _ in 0..200 {
                seed += 1;
                put_value(&cluster, &format!("key/{}", seed % 25), seed)
                    .await
                    .unwrap();
            }
            put_once(&cluster, 0, "round", &round.to_string()).await;
            compact(&cluster).await;
            let states = || {
                let entries = fs::read_dir(&backend).into_iter().flatten().flatten();
                let names = entries.map(|entry| entry.file_name());
                names
                    .filter(|name| name.to_string_lossy().starts_with("state-"))
                    .count()
            };
            wait::until_true("a move to be under way", LIMIT, || states() >= 2)
                .await
                .unwrap();
            // Each round at another step of it.
            tokio::time::sleep(Duration::from_millis(300 * round)).await;
            cluster.kill(0).unwrap();
            cluster.start_all().unwrap();
            cluster.wait_ready().await.unwrap();
            assert_eq!(get(&cluster, 0, "round").await, Some(round.to_string()));
            load.wait_acknowledged(20).await.unwrap();
        }
        let history = load.stop().await;
        let broken = history.broken_promises(&local(&cluster, 0, PREFIX).await);
        assert!(broken.is_empty(), "{broken:?}");
        assert_eq!(local(&cluster, 0, "key/").await.len(), 25);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_quota_is_left_by_compaction_alone() {
    for engine in ["sled", "redb"] {
        let engine = format!("--backend-engine={engine}");
        let options = Options::new(1).flags([engine.as_str(), "--quota-backend-bytes=33554432"]);
        let cluster = Cluster::start(options).await.unwrap();
        let mut seed = 0;
        let refused = loop {
            seed += 1;
            match put_value(&cluster, &format!("key/{seed}"), seed).await {
                Ok(()) => assert!(seed < 2000, "the quota is never full"),
                Err(refused) => break refused,
            }
        };
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
        let all = DeleteRangeRequest {
            key: "key/".into(),
            range_end: "key0".into(),
            ..DeleteRangeRequest::default()
        };
        cluster.kv(0).unwrap().delete_range(all).await.unwrap();
        compact(&cluster).await;
        let quota = 33_554_432;
        wait::until(
            "the database to shrink below half its quota",
            LIMIT,
            async || {
                let status = cluster.status(0).await.map_err(|error| error.to_string())?;
                let is_small = status.db_size < quota / 2;
                is_small
                    .then_some(())
                    .ok_or_else(|| status.db_size.to_string())
            },
        )
        .await
        .unwrap();
        let member = cluster.status(0).await.unwrap().header.unwrap().member_id;
        let disarm = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: member,
            alarm: AlarmType::Nospace.into(),
        };
        let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
        maintenance.alarm(disarm).await.unwrap();
        put(&cluster, 0, "after", "it works").await;
        for seed in 0..20 {
            put_value(&cluster, &format!("again/{seed}"), seed)
                .await
                .unwrap();
        }
    }
}

/// Source: etcd's test of the alarm, with its quota of 13 pages.
#[tokio::test]
async fn a_small_quota_is_left_by_compaction_and_defragmentation() {
    for engine in ["sled", "redb"] {
        let engine = format!("--backend-engine={engine}");
        let options = Options::new(1).flags([engine.as_str(), "--quota-backend-bytes=53248"]);
        let cluster = Cluster::start(options).await.unwrap();
        let fresh = cluster.status(0).await.unwrap();
        assert!((16_384..fresh.db_size).contains(&fresh.db_size_in_use));
        let fill = |seed| PutRequest {
            key: "fill".into(),
            value: incompressible(seed, 4096).into(),
            ..PutRequest::default()
        };
        let mut count = 0;
        while cluster.kv(0).unwrap().put(fill(count)).await.is_ok() {
            count += 1;
            assert!(count < 13, "the quota is never full");
        }
        assert!(count > 4, "full after {count} puts");
        let full = cluster.status(0).await.unwrap();
        let header = full.header.unwrap();
        let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
        let revision = header.revision;
        let before = maintenance.hash_kv(HashKvRequest { revision }).await;
        let request = CompactionRequest {
            revision,
            physical: true,
        };
        cluster.kv(0).unwrap().compact(request).await.unwrap();
        maintenance.defragment(DefragmentRequest {}).await.unwrap();
        assert!(cluster.status(0).await.unwrap().db_size < full.db_size);
        let disarm = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: header.member_id,
            alarm: AlarmType::Nospace.into(),
        };
        let disarmed = maintenance.alarm(disarm).await.unwrap();
        assert_eq!(disarmed.get_ref().alarms.len(), 1);
        cluster.kv(0).unwrap().put(fill(count)).await.unwrap();
        // The compaction has kept its hash.
        let after = maintenance.hash_kv(HashKvRequest { revision }).await;
        assert_eq!(
            after.unwrap().get_ref().hash,
            before.unwrap().get_ref().hash
        );
    }
}

#[tokio::test]
async fn a_start_defragments_above_its_threshold_and_says_so_below() {
    let options = Options::new(1).flags(["--bootstrap-defrag-threshold-megabytes=1"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let output = cluster.process(0).unwrap().output();
    assert!(output.contains("Skipping defragmentation"), "{output}");
    // Too little for the files to shrink by themselves.
    for seed in 0..16 {
        put_value(&cluster, "key", seed).await.unwrap();
    }
    let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
    maintenance.defragment(DefragmentRequest {}).await.unwrap();
    let request = CompactionRequest {
        revision: revision(&cluster, 0).await,
        physical: true,
    };
    cluster.kv(0).unwrap().compact(request).await.unwrap();
    put(&cluster, 0, "last", "put").await;
    assert!(cluster.status(0).await.unwrap().db_size > 2_000_000);
    cluster.terminate(0).await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert!(cluster.status(0).await.unwrap().db_size < 500_000);
}

#[tokio::test]
async fn status_reports_the_quota_as_etcd_does() {
    for (flag, expected) in [(-1, -1), (0, 2 << 30), (65536, 65536)] {
        let options = Options::new(1).flags([format!("--quota-backend-bytes={flag}")]);
        let cluster = Cluster::start(options).await.unwrap();
        assert_eq!(cluster.status(0).await.unwrap().db_size_quota, expected);
    }
}

#[tokio::test]
async fn the_quota_is_no_larger_than_the_volume() {
    let flag = format!("--quota-backend-bytes={}", 1_i64 << 60);
    let cluster = Cluster::start(Options::new(1).flags([flag])).await.unwrap();
    crate::managed::wait_logged(&cluster, "too small for the quota").await;
    let volume = rustix::fs::statvfs(&cluster.member(0).unwrap().data).unwrap();
    let quota_bytes = cluster.status(0).await.unwrap().db_size_quota as u64;
    assert!((1..volume.f_blocks * volume.f_frsize).contains(&quota_bytes));
}
