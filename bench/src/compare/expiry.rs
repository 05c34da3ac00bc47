//! Measures the rate at which the leader revokes leases that end together.
//!
//! Each lease has one key. A time to live is whole seconds, so the deadlines spread over one
//! second. The rate counts from the earliest deadline until the last key is gone, or for a few
//! seconds if that takes longer. It therefore cannot exceed the number of leases per second.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::PutRequest;
use quoin_tests::cluster::Cluster;
use tokio::time::{sleep, sleep_until};

use crate::{
    Result,
    compare::{loaded::address, metric::Metric, sample::Sample},
    connection::{Call, Connection},
    dataset::{self, Dataset, TXN_OPS_MAX, TXNS_IN_FLIGHT},
    error::ensure,
    workload::keys::Prefix,
};

/// A rehearsal with this fraction of the leases predicts how long the set-up takes.
const REHEARSAL_DIVISOR: u32 = 10;

/// The set-up may take this much longer than predicted, and a further [`SLACK`].
const MARGIN: f64 = 1.5;

/// Above the shortest time to live that a server grants.
const SLACK: Duration = Duration::from_secs(3);

/// Longest time for which the expiry is observed.
const OBSERVED_MAX: Duration = Duration::from_secs(4);

/// Time between two counts of the keys.
const LOOK: Duration = Duration::from_millis(50);

/// Lets `count` leases expire on `cluster`.
///
/// # Errors
/// The set-up fails or ends after the deadlines, or a key is gone before its deadline.
pub async fn run(cluster: &Cluster, count: u64) -> Result<Sample> {
    let leader = address(cluster, cluster.wait_leader().await?)?;
    let rehearsal = Dataset::new(Prefix::Object, count / u64::from(REHEARSAL_DIVISOR), 16);
    let set = Dataset::new(Prefix::Event, count, 16);
    let started = Instant::now();
    attach(
        leader,
        &rehearsal,
        count,
        started + Duration::from_secs(3600),
    )
    .await?;
    let predicted = started.elapsed() * REHEARSAL_DIVISOR;
    let end = Instant::now() + predicted.mul_f64(MARGIN) + SLACK;
    attach(leader, &set, 0, end).await?;
    let mut connection = Connection::open(leader).await?;
    sleep_until((end - LOOK * 4).into()).await;
    let mut left = set.count(&mut connection).await?;
    ensure(Instant::now() < end, || {
        "the set-up outlasted the leases".to_owned()
    })?;
    ensure(left == count, || {
        format!("{} leases expired early", count - left)
    })?;
    while left > 0 && end.elapsed() < OBSERVED_MAX {
        sleep(LOOK).await;
        left = set.count(&mut connection).await?;
    }
    let rate = (count - left) as f64 / end.elapsed().as_secs_f64();
    Ok(Sample::of(Metric::Expiry, Some(rate)))
}

/// Writes each key of `set` under a lease of its own that ends in the second after `end`.
/// The leases are numbered from `first`.
async fn attach(leader: SocketAddr, set: &Dataset, first: u64, end: Instant) -> Result<()> {
    let (set, count) = (set.clone(), set.keys.keys_count);
    let ttl = move || (end - Instant::now()).as_secs().cast_signed() + 1;
    dataset::grant_all(leader, first..first + count, ttl).await?;
    let frame = move |index| {
        let numbers = dataset::batch(index, TXN_OPS_MAX, count);
        dataset::txn(numbers.map(|number| PutRequest {
            lease: dataset::lease_id(first + number),
            ..set.put(number)
        }))
    };
    let txns_count = count.div_ceil(TXN_OPS_MAX);
    dataset::send_all(leader, Call::Txn, txns_count, TXNS_IN_FLIGHT, frame).await
}
