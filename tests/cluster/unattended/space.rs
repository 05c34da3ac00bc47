//! `--manage-space`, and what an operator is told without it.

use std::time::Duration;

use quoin_proto::etcdserverpb::PutRequest;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};
use tonic::Code;

use super::ctl;
use crate::managed::wait_logged;
use crate::support::{incompressible, put, put_request};

const QUOTA_BYTES: u64 = 8_000_000;
const VALUE_BYTES: u64 = 40_000;

fn options(members_count: usize) -> Options {
    Options::new(members_count).flags([format!("--quota-backend-bytes={QUOTA_BYTES}")])
}

/// Whether the put was refused for lack of space.
async fn is_refused(cluster: &Cluster, key: u64, seed: u64) -> bool {
    let request = PutRequest {
        value: incompressible(seed, VALUE_BYTES as usize).into(),
        ..put_request(&format!("/app/large/{key}"), "")
    };
    let answer = cluster.kv(cluster.running()[0]).unwrap().put(request).await;
    answer.is_err_and(|status| status.code() == Code::ResourceExhausted)
}

async fn fill(cluster: &Cluster) {
    let mut key = 0;
    while !is_refused(cluster, key, key).await {
        key += 1;
    }
}

#[tokio::test]
async fn ten_quotas_of_rewrites_pass_through_kills_and_leave_no_gap_in_the_archive() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let options = options(3).flags(["--manage-space", &format!("--archive={url}")]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let per_quota = QUOTA_BYTES / VALUE_BYTES;
    for seed in 0..10 * per_quota + per_quota / 2 {
        assert!(
            !is_refused(&cluster, seed % (per_quota / 2), seed).await,
            "put {seed}"
        );
        if seed % (3 * per_quota) == 2 * per_quota {
            cluster.start_all().unwrap();
            cluster.wait_ready().await.unwrap();
            cluster.kill(cluster.wait_leader().await.unwrap()).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let port = cluster
        .member(cluster.wait_leader().await.unwrap())
        .unwrap()
        .client_port;
    assert!(
        http::metric(port, "quoin_space_compactions_total")
            .await
            .unwrap()
            > 0.0
    );
    let listed = ctl(&cluster, &format!("archive list {url}")).unwrap();
    let count = |text| listed.matches(text).count();
    assert_eq!(
        ["Timeline ", "Note: ", "Problem: "].map(count),
        [1, 0, 0],
        "{listed}"
    );
}

#[tokio::test]
async fn the_alarm_ends_when_live_data_is_deleted_even_if_its_member_is_down() {
    let mut cluster = Cluster::start(options(3).flags(["--manage-space"]))
        .await
        .unwrap();
    fill(&cluster).await;
    cluster.kill(0).unwrap();
    let deleted = async || ctl(&cluster, "del --prefix /app/");
    wait::until("the deletion", wait::DEADLINE, deleted)
        .await
        .unwrap();
    let written = async || ctl(&cluster, "put k v");
    wait::until("room", wait::DEADLINE, written).await.unwrap();
}

#[tokio::test]
async fn without_the_flag_the_operator_learns_what_fills_the_store_and_what_to_run() {
    let cluster = Cluster::start(options(1)).await.unwrap();
    fill(&cluster).await;
    wait_logged(&cluster, r#""largest_prefixes":"/app/large/ ("#).await;
    assert!(
        ctl(&cluster, "put k v")
            .unwrap_err()
            .contains("quoinctl status")
    );
    ctl(&cluster, "del --prefix /app/").unwrap();
    let status = ctl(&cluster, "status").unwrap_err();
    assert!(status.contains("history, are /app/large/ ("), "{status}");
    let advice = status
        .lines()
        .find(|it| it.contains("alarm disarm"))
        .unwrap();
    for line in advice
        .split('\'')
        .filter_map(|it| it.strip_prefix("quoinctl "))
    {
        ctl(&cluster, line).unwrap();
    }
    put(&cluster, 0, "k", "v").await;
}
