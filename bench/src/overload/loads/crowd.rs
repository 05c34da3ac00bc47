//! A crowd of watchers on a busy prefix. One more watcher among them checks every event.

use std::{collections::HashSet, net::SocketAddr, time::Duration};

use quoin_proto::etcdserverpb::{
    PutRequest, WatchCreateRequest, WatchRequest, watch_request::RequestUnion,
};
use quoin_proto::mvccpb::Event;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::{
    reply::{Pace, Reply},
    watchers::EVENTS,
};
use crate::connection::{Call, Connection, Frames};
use crate::{Result, error::ensure, overload::trial::Trial};
use crate::{dataset::all, workload::keys::Prefix};

const PUTS_PER_SECOND: f64 = 2000.0;
const WRITERS_COUNT: u64 = 400;
const WATCHERS_PER_STREAM: u64 = 10;
const STREAMS_PER_CONNECTION: u64 = 10;

pub(super) async fn run(trial: &Trial<'_>) -> Result<()> {
    let (scenario, leader) = (trial.scenario, trial.testbed.leader().await?);
    let (key, range_end) = Prefix::History.range();
    let create = WatchCreateRequest {
        key,
        range_end,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let (mut connection, mut crowd) = (Connection::open(leader).await?, JoinSet::new());
    for number in 1..=scenario.clients_count.div_ceil(WATCHERS_PER_STREAM) {
        let mut stream = connection.stream(Call::Watch).await?;
        for _ in 0..WATCHERS_PER_STREAM {
            stream.send(Frames::single(&request))?;
            stream.next().await?;
        }
        crowd.spawn_local(async move { while let Ok(Some(_)) = stream.chunk().await {} });
        if number % STREAMS_PER_CONNECTION == 0 {
            connection = Connection::open(leader).await?;
        }
    }
    drop(connection);
    let mut checker = Reply::ask(leader, Call::Watch, &request, EVENTS, Pace::Fast).await?;
    checker.receive().await?;
    let count = scenario.items_count;
    let elapsed = put_steadily(trial.begin().await?, count, scenario.value_bytes).await?;
    ensure(crowd.try_join_next().is_none(), || {
        "a stream of the crowd ended".to_owned()
    })?;
    drop(crowd);
    *trial.remark.borrow_mut() = Some(format!("the puts took {elapsed:.1?}"));
    let (mut keys, mut revision) = (HashSet::new(), 0);
    for _ in 0..count {
        let pair = checker
            .next::<Event>()
            .await?
            .and_then(|it| it.kv)
            .unwrap_or_default();
        let is_new = pair.mod_revision > revision && keys.insert(pair.key.to_vec());
        ensure(is_new, || {
            format!("a wrong event came after revision {revision}")
        })?;
        revision = pair.mod_revision;
    }
    trial.heavy.record(Ok(())).map(drop)
}

/// Puts `count` different keys, and returns how long that took.
async fn put_steadily(leader: SocketAddr, count: u64, value_bytes: usize) -> Result<Duration> {
    let (connection, began) = (Connection::open(leader).await?, Instant::now());
    all((0..WRITERS_COUNT).map(|first| {
        let mut connection = connection.clone();
        async move {
            for number in (first..count).step_by(WRITERS_COUNT as usize) {
                sleep_until(began + Duration::from_secs_f64(number as f64 / PUTS_PER_SECOND)).await;
                let put = PutRequest {
                    key: Prefix::History.name(number).to_vec().into(),
                    value: vec![b'v'; value_bytes].into(),
                    ..PutRequest::default()
                };
                connection.unary(Call::Put, Frames::single(&put)).await?;
            }
            Ok(())
        }
    }))
    .await?;
    Ok(began.elapsed())
}
