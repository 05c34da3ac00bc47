//! The objects that a cluster writes while its clients only keep leases alive.

use std::time::{Duration, SystemTime};
use std::{collections::BTreeSet, path::PathBuf};

use prost::Message as _;
use quoin_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use quoin_tests::cluster::{Options, files_under};
use tokio::time::sleep;

use super::testbed::{Archive, Testbed, total, wait_archived};
use crate::report::figures::{Target, row};
use crate::{
    Result,
    compare::deployment::Deployment,
    connection::{Call, Connection, Frames},
    error::ensure,
};

const LEASES_COUNT: i64 = 20;
const TTL_SECONDS: i64 = 15;
const IDLE_SECONDS: u64 = 16;

/// Short, so that many intervals pass.
const INTERVALS: [&str; 2] = ["--archive-interval=500ms", "--archive-base-interval=1s"];

/// Time for the grants to show as lag, and for the base that they make due.
const GRANTS_PAUSE: Duration = Duration::from_secs(2);

pub(super) async fn measure(testbed: &Testbed<'_>) -> Result<Vec<String>> {
    let archive = testbed.archive()?;
    let cluster = testbed
        .start(Options::new(3).flags(INTERVALS), Some(&archive))
        .await?;
    let mut connection = Connection::open(cluster.endpoints[0]).await?;
    let mut frames = Frames::default();
    for id in 1..=LEASES_COUNT {
        let grant = frames.frame(&LeaseGrantRequest {
            id,
            ttl: TTL_SECONDS,
        });
        connection.unary(Call::LeaseGrant, grant).await?;
    }
    sleep(GRANTS_PAUSE).await;
    wait_archived(&cluster).await?;

    let (uploads_before, files_before) = (uploads(&cluster).await?, files(&archive));
    let mut renewals = connection.stream(Call::LeaseKeepAlive).await?;
    let seconds = testbed.scaled(IDLE_SECONDS);
    for _ in 0..seconds {
        for id in 1..=LEASES_COUNT {
            renewals.send(frames.frame(&LeaseKeepAliveRequest { id }))?;
            let reply = LeaseKeepAliveResponse::decode(renewals.next().await?.unwrap_or_default());
            ensure(reply.is_ok_and(|reply| reply.ttl > 0), || {
                format!("lease {id} is gone")
            })?;
        }
        sleep(Duration::from_secs(1)).await;
    }
    // The metrics count bases and segments in any storage; the files also show a new head.
    let uploaded = uploads(&cluster).await? - uploads_before;
    let written = uploaded.max(files(&archive).difference(&files_before).count() as f64);
    let measured = format!("{seconds} s with {LEASES_COUNT} leases kept alive");
    Ok(vec![row(
        "objects written by an idle cluster",
        &measured,
        written,
        Target::AtMost(0.0),
    )])
}

async fn uploads(cluster: &Deployment) -> Result<f64> {
    Ok(total(cluster, "bases").await? + total(cluster, "segments").await?)
}

/// The archive's files with their times of modification; none with `--url`.
fn files(archive: &Archive) -> BTreeSet<(Option<SystemTime>, PathBuf)> {
    let dated = |path: PathBuf| (path.metadata().and_then(|it| it.modified()).ok(), path);
    files_under(archive.folder.path())
        .into_iter()
        .map(dated)
        .collect()
}
