//! Loads of watchers that get the previous values of deleted keys.

use std::net::SocketAddr;

use bytes::Bytes;
use quoin_proto::{
    etcdserverpb::{
        DeleteRangeRequest, WatchCreateRequest, WatchRequest, watch_request::RequestUnion,
    },
    mvccpb::{Event, event::EventType},
};

use crate::{
    Error, Result,
    connection::{Call, Connection, Failure, Frames},
    dataset::{self, Checklist, Dataset, all},
    error::ensure,
    overload::{
        loads::reply::{Pace, Reply},
        trial::Trial,
    },
    ready,
    workload::keys::Prefix,
};

/// Path to `WatchResponse.events`.
pub(super) const EVENTS: &[u64] = &[11];

/// Deletes in flight during set-up.
const DELETES_IN_FLIGHT: u64 = 32;

/// One request deletes all keys while watchers read as fast as they can.
pub(super) async fn mass_delete(trial: &Trial<'_>) -> Result<()> {
    let set = written(trial).await?;
    let leader = trial.begin().await?;
    let mut watchers = watch(trial, leader, &set, 0).await?;
    for watcher in &mut watchers {
        // The first bytes confirm the watcher's creation.
        watcher.receive().await?;
    }
    let mut connection = Connection::open(leader).await?;
    let (key, range_end) = set.keys.prefix.range();
    let frame = Frames::single(&DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    });
    let delete = async {
        // A delete that timed out may still take effect; repeating it does no harm.
        loop {
            let deleted = connection.unary(Call::DeleteRange, frame.clone()).await;
            if let Err(Failure::Transport(problem)) = &deleted {
                return Err(Error::Check(format!("the delete failed: {problem}")));
            }
            if trial.heavy.record(deleted.map(drop).map_err(Error::from))? {
                return Ok(());
            }
            tokio::time::sleep(trial.scenario.pause(1.0)).await;
        }
    };
    tokio::try_join!(delete, read_all(trial, watchers, &set))?;
    let left = set.count(&mut connection).await?;
    ensure(left == 0, || {
        format!("{left} keys are left after the delete")
    })
}

/// Watchers start before one delete per key and read nothing for a while.
pub(super) async fn stalled(trial: &Trial<'_>) -> Result<()> {
    let set = written(trial).await?;
    let (leader, keys) = (trial.testbed.leader().await?, set.keys);
    let first_revision = ready::revision(leader).await? + 1;
    let frame = move |number| {
        Frames::single(&DeleteRangeRequest {
            key: Bytes::copy_from_slice(&keys.name(number)),
            ..DeleteRangeRequest::default()
        })
    };
    let count = keys.keys_count;
    dataset::send_all(leader, Call::DeleteRange, count, DELETES_IN_FLIGHT, frame).await?;
    let leader = trial.begin().await?;
    let watchers = watch(trial, leader, &set, first_revision).await?;
    trial.stall().await;
    read_all(trial, watchers, &set).await
}

async fn written(trial: &Trial<'_>) -> Result<Dataset> {
    let scenario = trial.scenario;
    let set = Dataset::new(Prefix::History, scenario.items_count, scenario.value_bytes);
    set.write(trial.testbed.leader().await?).await?;
    Ok(set)
}

/// Creates the scenario's watchers of `set`, with `prev_kv`.
async fn watch(
    trial: &Trial<'_>,
    address: SocketAddr,
    set: &Dataset,
    start_revision: i64,
) -> Result<Vec<Reply>> {
    let (key, range_end) = set.keys.prefix.range();
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: true,
            ..WatchCreateRequest::default()
        })),
    };
    let mut watchers = Vec::new();
    for _ in 0..trial.scenario.clients_count {
        watchers.push(Reply::ask(address, Call::Watch, &request, EVENTS, Pace::Fast).await?);
    }
    Ok(watchers)
}

async fn read_all(trial: &Trial<'_>, watchers: Vec<Reply>, set: &Dataset) -> Result<()> {
    all(watchers.into_iter().map(|watcher| {
        let (set, heavy) = (set.clone(), trial.heavy.clone());
        async move { heavy.record(expect_deletes(watcher, &set).await).map(drop) }
    }))
    .await
}

/// Reads one delete per key of `set`, each with the right previous value, in revision order.
async fn expect_deletes(mut watcher: Reply, set: &Dataset) -> Result<()> {
    let (mut expected, mut revision) = (Checklist::new(set.keys.keys_count), 0);
    for _ in 0..set.keys.keys_count {
        let event = watcher.next::<Event>().await?;
        let event = event.ok_or_else(|| Failure::Transport("the stream ended".to_owned()))?;
        let is_delete = event.r#type() == EventType::Delete;
        let (pair, previous) = (
            event.kv.unwrap_or_default(),
            event.prev_kv.unwrap_or_default(),
        );
        let is_right = is_delete && pair.key == previous.key && pair.mod_revision >= revision;
        ensure(is_right, || format!("wrong event for key {:?}", pair.key))?;
        revision = pair.mod_revision;
        expected.tick(set.check(&previous)?)?;
    }
    expected.finish()
}
