//! A whole move of a large etcd: the seed, the cut, the way back and the return.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoin_proto::etcdserverpb::{LeaseGrantRequest, PutRequest, RequestOp, TxnRequest, request_op};
use quoin_proto::quoinapipb::{MoveResponse, move_request::Verb};
use quoin_tests::{cluster::refused, moving};
use tokio::task::JoinSet;

use super::testbed::{Testbed, revision, wait_revision};
use super::writer::Gaps;
use crate::{
    Error, Result,
    compare::{costs::VALUE_BYTES, deployment::Deployment},
    load::{Options, run_checked},
    progress::{Ticker, note},
    random::{Random, Values},
    report::figures::{Target, row},
    workload::keys::{Keys, Prefix},
    workload::{Workload, put::Puts},
};

const LEASES_COUNT: u64 = 10_000;
/// Keys of one transaction. The first has a lease of its own.
const TXN_KEYS_COUNT: u64 = 100;
const TXNS_IN_FLIGHT: usize = 64;
const BURST_PUTS_COUNT: u64 = 5000;
/// The writer's pause during `back`, which needs a rate that the way back sustains.
const BACK_WRITER_PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn measure(testbed: &Testbed<'_>, rows: &mut Vec<String>) -> Result<()> {
    let (etcd, leases_count) = (testbed.start_etcd().await?, testbed.scaled(LEASES_COUNT));
    let size = format!(
        "{} keys and {leases_count} leases",
        leases_count * TXN_KEYS_COUNT
    );
    note(&format!("writing {size} to etcd"));
    fill(&etcd, leases_count).await?;

    note("seeding");
    let started = Instant::now();
    let quoin = testbed.start_follower(&etcd).await?;
    wait_revision(&quoin, revision(&etcd).await?).await?;
    rows.push(row(
        "time to seed, s",
        &size,
        started.elapsed().as_secs_f64(),
        Target::None,
    ));

    note("rehearsing and cutting");
    let rehearsal = moving::complete(&quoin.cluster, 0, moving::request(Verb::Rehearse)).await?;
    let started = Instant::now();
    let (cut, gaps) = Gaps::during(&quoin.cluster, Verb::Cut, Duration::ZERO).await?;
    let whole = format!("`cut` took {:.1} s", started.elapsed().as_secs_f64());
    let measured = format!("estimated {}, reported {}", pause(&rehearsal), pause(&cut));
    let last = cut.status.unwrap_or_default().cut_revision;
    let held = gaps.longest_seconds(last..=last + 1);
    let title = "longest wait during `cut`, with its comparison of hashes, s";
    rows.extend([
        row(
            "pause of a writer at the cutover, s",
            &measured,
            held,
            Target::AtMost(0.5),
        ),
        row(title, &whole, gaps.longest_seconds(..), Target::None),
    ]);

    note("writing a backlog, and returning");
    let backlog = write_backlog(&quoin, testbed.scaled(BURST_PUTS_COUNT)).await?;
    let back = Gaps::during(&quoin.cluster, Verb::Back, BACK_WRITER_PAUSE);
    let ((back, gaps), replay) = tokio::try_join!(back, time_replay(&etcd, backlog))?;
    rows.push(replay);
    let (title, measured) = (
        "pause of a writer at the rollback, s",
        format!("reported {}", pause(&back)),
    );
    rows.push(row(
        title,
        &measured,
        gaps.longest_seconds(..),
        Target::None,
    ));
    Ok(())
}

async fn fill(etcd: &Deployment, leases_count: u64) -> Result<()> {
    let clients = (etcd.cluster.lease(0)?, etcd.cluster.kv(0)?);
    let (values, mut random) = (Values::new(VALUE_BYTES, 1), Random::new(1));
    let (mut running, mut ticker) = (JoinSet::new(), Ticker::new(None, 0));
    for number in 0..leases_count {
        let id = number.cast_signed() + 1;
        let puts = (0..TXN_KEYS_COUNT).map(|offset| PutRequest {
            key: Bytes::copy_from_slice(&Prefix::Read.name(number * TXN_KEYS_COUNT + offset)),
            value: values.value(&mut random),
            lease: if offset == 0 { id } else { 0 },
            ..PutRequest::default()
        });
        let operation = |put| RequestOp {
            request: Some(request_op::Request::RequestPut(put)),
        };
        let txn = TxnRequest {
            success: puts.map(operation).collect(),
            ..TxnRequest::default()
        };
        let (mut leases, mut kv) = clients.clone();
        running.spawn(async move {
            leases
                .lease_grant(LeaseGrantRequest { id, ttl: 3600 })
                .await?;
            kv.txn(txn).await.map(drop)
        });
        while (running.len() >= TXNS_IN_FLIGHT || number + 1 == leases_count)
            && let Some(joined) = running.join_next().await
        {
            let written = joined.map_err(|error| Error::Check(error.to_string()))?;
            written.map_err(refused("filling etcd"))?;
        }
        ticker.tick(number * TXN_KEYS_COUNT);
    }
    Ok(())
}

/// Makes a burst of puts at Quoin, and returns their revisions.
async fn write_backlog(quoin: &Deployment, count: u64) -> Result<RangeInclusive<i64>> {
    let before = revision(quoin).await?;
    let puts = Puts::new(Keys::new(Prefix::Written, count), VALUE_BYTES, true).limited(count);
    let options = Options::to_the_end(quoin.endpoints.clone(), 100, 10, 1);
    run_checked(options, Workload::Put(puts)).await?;
    Ok(before + 1..=revision(quoin).await?)
}

/// Times the backlog from its first revision at etcd to its last.
async fn time_replay(etcd: &Deployment, backlog: RangeInclusive<i64>) -> Result<String> {
    wait_revision(etcd, *backlog.start()).await?;
    let started = Instant::now();
    wait_revision(etcd, *backlog.end()).await?;
    let (count, seconds) = (backlog.count(), started.elapsed().as_secs_f64());
    let measured = format!("{count} puts in {seconds:.1} s");
    Ok(row(
        "revisions a second in a rollback",
        &measured,
        count as f64 / seconds,
        Target::None,
    ))
}

fn pause(response: &MoveResponse) -> String {
    format!("{:.3} s", response.pause_micros as f64 / 1e6)
}
