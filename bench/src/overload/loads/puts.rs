//! The load of many clients that put large values.
//!
//! Clients share the frames of a few keys, so the generator's memory does not grow with their
//! number. Every put still adds a revision of full size to the store.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use quoin_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quoin_tests::wait;
use tokio::{sync::Notify, time::sleep};

use crate::{
    Error, Result,
    connection::{Call, Connection, Frames},
    dataset::{Dataset, all},
    error::ensure,
    overload::trial::{Heavy, Trial},
    workload::keys::Prefix,
};

/// Different keys.
const KEYS_COUNT: u64 = 32;

/// Clients that share a connection.
const CLIENTS_PER_CONNECTION: u64 = 10;

/// The load ends after this time, or when the scenario's puts are acknowledged.
const DURATION: Duration = Duration::from_secs(10);

/// How long a refused client waits before it tries again.
const BACKOFF: Duration = Duration::from_secs(1);

/// What the clients share.
#[derive(Debug, Default)]
struct Progress {
    /// Puts that are still to be acknowledged.
    left_count: Cell<u64>,
    in_flight_count: Cell<u64>,
    /// Keys of which a put was acknowledged.
    written: RefCell<BTreeSet<u64>>,
    done: Notify,
}

/// Runs the load, then reads back every key of which a put was acknowledged.
pub(super) async fn run(trial: &Trial<'_>) -> Result<()> {
    let scenario = trial.scenario;
    let keys_count = KEYS_COUNT.min(scenario.clients_count);
    let set = Dataset::new(Prefix::Written, keys_count, scenario.value_bytes);
    let frames = (0..keys_count).map(|key| (key, Frames::single(&set.put(key))));
    let frames: Vec<_> = frames.collect();
    let leader = trial.begin().await?;
    let progress = Rc::new(Progress::default());
    progress.left_count.set(scenario.items_count);
    let (mut connection, mut clients) = (Connection::open(leader).await?, Vec::new());
    for (index, put) in (1..=scenario.clients_count).zip(frames.iter().cycle()) {
        let (heavy, progress) = (trial.heavy.clone(), Rc::clone(&progress));
        clients.push(client(connection.clone(), put.clone(), heavy, progress));
        if index % CLIENTS_PER_CONNECTION == 0 {
            connection = Connection::open(leader).await?;
        }
    }
    tokio::select! {
        result = all(clients) => result?,
        () = progress.done.notified() => {}
        () = sleep(DURATION) => {}
    }
    trial.heavy.abandon(progress.in_flight_count.get());
    let mut connection = Connection::open(leader).await?;
    for key in progress.written.take() {
        let request = RangeRequest {
            key: set.put(key).key,
            ..RangeRequest::default()
        };
        let read = async || connection.ask(Call::Range, &request).await;
        let reply: RangeResponse = wait::until("a read of a put", wait::DEADLINE, read).await?;
        let found = reply.kvs.first().map(|pair| set.check(pair)).transpose()?;
        ensure(found == Some(key), || {
            format!("the acknowledged key {key} is missing")
        })?;
    }
    Ok(())
}

async fn client(
    mut connection: Connection,
    (key, frame): (u64, Bytes),
    heavy: Heavy,
    progress: Rc<Progress>,
) -> Result<()> {
    while progress.left_count.get() > 0 {
        progress.in_flight_count.update(|count| count + 1);
        let result = connection.unary(Call::Put, frame.clone()).await;
        progress.in_flight_count.update(|count| count - 1);
        if heavy.record(result.map(drop).map_err(Error::from))? {
            progress.written.borrow_mut().insert(key);
            progress.left_count.update(|count| count.saturating_sub(1));
        } else {
            sleep(BACKOFF).await;
        }
    }
    progress.done.notify_one();
    Ok(())
}
