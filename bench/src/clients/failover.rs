//! Failed calls and pauses of a client while a quorum of three members serves.

use std::path::Path;
use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::PutRequest;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, one_name::OneName, wait};
use tokio::time::{sleep, timeout};

use super::worker::Worker;
use crate::Result;

const CALLS_COUNT: usize = 20;
const SILENCE_MAX: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) enum Situation {
    CutOff,
    Rolling,
    NotServing,
    OneName,
}

impl Situation {
    pub(super) const ALL: [(Self, &str); 4] = [
        (Self::CutOff, "its member is cut off: failed reads of 20"),
        (
            Self::Rolling,
            "three graceful rolling restarts: failed writes",
        ),
        (
            Self::NotServing,
            "one member does not serve: failed commands of 20",
        ),
        (
            Self::OneName,
            "one name, its member is cut off: longest pause, of 15 s",
        ),
    ];

    pub(super) async fn measure(self, options: Options, program: &Path) -> Result<f64> {
        let mut cluster = Cluster::start(options.wired()).await?;
        let urls = cluster.urls();
        match self {
            Self::CutOff => {
                let worker = Worker::start(program, "reads", &urls, 1)?;
                cut_off_busiest(&cluster, &worker).await?;
                let first = worker.failures().len();
                worker.failed_among(first..first + CALLS_COUNT).await
            }
            Self::Rolling => {
                let worker = Worker::start(program, "writes", &urls, 8)?;
                for position in (0..3).cycle().take(9) {
                    sleep(TICK * 5).await;
                    cluster.terminate(position).await?;
                    cluster.start_member(position)?;
                    cluster.wait_member_ready(position).await?;
                }
                // A write that hangs fails only at its limit.
                sleep(Duration::from_secs(2)).await;
                worker.failed_among(0..worker.failures().len() + 1).await
            }
            Self::NotServing => {
                let away = (cluster.wait_leader().await? + 1) % 3;
                cluster.kill(away)?;
                cluster.wires()?.isolate(away, 0..3);
                cluster.start_member(away)?;
                sleep(TICK * 10).await;
                Worker::start(program, "commands", &urls, 1)?
                    .failed_among(0..CALLS_COUNT)
                    .await
            }
            Self::OneName => longest_pause(&cluster, program).await,
        }
    }
}

/// Cuts off the member that has served the most reads, and returns it.
async fn cut_off_busiest(cluster: &Cluster, worker: &Worker) -> Result<usize> {
    worker.failed_among(0..100).await?;
    let mut busiest = (0, 0);
    for position in 0..3 {
        let reads = http::metric(
            cluster.member(position)?.client_port,
            "etcd_mvcc_range_total",
        )
        .await?;
        busiest = busiest.max((reads as u64, position));
    }
    cluster.wires()?.isolate(busiest.1, 0..3);
    Ok(busiest.1)
}

/// The most seconds between two reads, two events or two renewals.
async fn longest_pause(cluster: &Cluster, program: &Path) -> Result<f64> {
    let urls = cluster.urls();
    let name = OneName::start(move || urls.clone()).await?;
    let mut worker = Worker::start(program, "follow", std::slice::from_ref(&name.url), 1)?;
    worker
        .process
        .wait_output("renewal", wait::DEADLINE)
        .await?;
    let mut writer = cluster.kv((cut_off_busiest(cluster, &worker).await? + 1) % 3)?;
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    let mut seen = ["answered", "event", "renewal"].map(|word| (word, worker.count(word), began));
    while began.elapsed() < SILENCE_MAX {
        let request = PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        };
        // It fails during an election, which then counts for the pause.
        let _ = tokio::join!(timeout(TICK, writer.put(request)), sleep(TICK));
        for (word, count, at) in &mut seen {
            longest = longest.max(at.elapsed());
            if std::mem::replace(count, worker.count(word)) != *count {
                *at = Instant::now();
            }
        }
    }
    Ok(longest.min(SILENCE_MAX).as_secs_f64())
}
