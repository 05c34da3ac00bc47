//! The load of steady writes while one follower's backend is slower than they are.
//!
//! Afterwards the limit is lifted. The follower must then catch up and return every
//! acknowledged value from its own store.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    convert::Infallible,
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use quoin_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quoin_tests::wait;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    Error, Result,
    compare::loaded::address,
    connection::{Call, Connection, Frames},
    dataset::{Dataset, all},
    error::ensure,
    overload::{
        scenario::{DISK_RATE, WRITE_RATE},
        testbed::SLOW_MEMBER,
        trial::Trial,
    },
    ready,
    workload::keys::Prefix,
};

/// Time between two reads of the follower's revision.
const LOOK: Duration = Duration::from_millis(200);

/// Keys per page when the follower's data is checked.
const PAGE_KEYS_COUNT: u64 = 64;

/// Runs the load and checks that the follower's disk was slow and that it catches up.
pub(super) async fn run(trial: &Trial<'_>) -> Result<()> {
    let scenario = trial.scenario;
    let disk = trial.testbed.confinement.disk.as_ref();
    let disk = disk.ok_or_else(|| Error::Check("the cluster has no slow disk".to_owned()))?;
    let follower = address(&trial.testbed.cluster, SLOW_MEMBER)?;
    let set = Dataset::new(Prefix::Written, scenario.items_count, scenario.value_bytes);
    let leader = trial.begin().await?;
    disk.throttle(Some(DISK_RATE))?;
    let (started, disk_bytes, applied) = (Instant::now(), disk.written_bytes(), Cell::new(0));
    let written = tokio::select! {
        written = write(trial, leader, &set) => written?,
        never = follow(follower, &applied) => match never {},
    };
    let megabytes_per_second = |bytes: u64| bytes as f64 / 1e6 / started.elapsed().as_secs_f64();
    let disk_rate = megabytes_per_second(disk.written_bytes().saturating_sub(disk_bytes));
    let put_rate = megabytes_per_second(written.len() as u64 * set.value_bytes);
    let revision = ready::revision(leader).await?;
    let lag = revision - applied.get();
    let remark = format!(
        "puts went at {put_rate:.1} MB/s, the follower's disk took {disk_rate:.1} MB/s, and it \
         ended {lag} of {revision} revisions behind"
    );
    trial.remark.replace(Some(remark.clone()));
    disk.throttle(None)?;
    let lifted = Instant::now();
    let timeout = Duration::from_secs(60).mul_f64(scenario.scale.max(1.0));
    let has_caught_up = async || match ready::ask(follower, true).await {
        Ok(applied) if applied >= revision => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until("the follower to catch up", timeout, has_caught_up).await?;
    let seconds = lifted.elapsed().as_secs_f64();
    trial
        .remark
        .replace(Some(format!("{remark}; it caught up in {seconds:.1} s")));
    check(follower, &set, written).await?;
    // A follower that applies everything keeps it in memory, which shows as growth. But the load
    // says nothing if the backend kept up, as when the kernel lets writes past the limit.
    ensure(disk_rate < put_rate / 2.0 || scenario.scale < 0.1, || {
        "the follower's backend did not fall behind".to_owned()
    })
}

/// Puts each key once, on a fixed schedule; returns those that were acknowledged.
async fn write(trial: &Trial<'_>, leader: SocketAddr, set: &Dataset) -> Result<BTreeSet<u64>> {
    let interval = Duration::from_secs_f64(set.value_bytes as f64 / WRITE_RATE as f64);
    let (started, next) = (Instant::now(), Rc::new(Cell::new(0)));
    let written = Rc::new(RefCell::new(BTreeSet::new()));
    all((0..trial.scenario.clients_count).map(|_| {
        let (set, heavy) = (set.clone(), trial.heavy.clone());
        let (next, written) = (Rc::clone(&next), Rc::clone(&written));
        async move {
            let mut connection = Connection::open(leader).await?;
            while next.get() < set.keys.keys_count {
                let key = next.replace(next.get() + 1);
                sleep_until(started + interval.mul_f64(key as f64)).await;
                let result = connection
                    .unary(Call::Put, Frames::single(&set.put(key)))
                    .await;
                if heavy.record(result.map(drop).map_err(Error::from))? {
                    written.borrow_mut().insert(key);
                }
            }
            Ok(())
        }
    }))
    .await?;
    Ok(written.take())
}

/// Keeps `applied` at the last revision that the follower served.
async fn follow(follower: SocketAddr, applied: &Cell<i64>) -> Infallible {
    loop {
        if let Ok(revision) = ready::ask(follower, true).await {
            applied.set(revision);
        }
        sleep(LOOK).await;
    }
}

/// Reads all keys from the follower's own store; each of `written` must be among them.
async fn check(follower: SocketAddr, set: &Dataset, mut written: BTreeSet<u64>) -> Result<()> {
    let mut connection = Connection::open(follower).await?;
    for page in 0..set.keys.keys_count.div_ceil(PAGE_KEYS_COUNT) {
        let request = RangeRequest {
            key: set.put(page * PAGE_KEYS_COUNT).key,
            range_end: set.put((page + 1) * PAGE_KEYS_COUNT).key,
            serializable: true,
            ..RangeRequest::default()
        };
        let reply: RangeResponse = connection.ask(Call::Range, &request).await?;
        for pair in &reply.kvs {
            written.remove(&set.check(pair)?);
        }
    }
    let missing = written.len();
    ensure(missing == 0, || {
        format!("the follower lacks {missing} acknowledged keys")
    })
}
