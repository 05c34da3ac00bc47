//! A crowd of watchers on a busy prefix. One more watcher among them checks every event.

use std::collections::HashSet;

use quoin_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, watch_request::RequestUnion};
use quoin_proto::mvccpb::Event;
use tokio::task::JoinSet;

use super::{
    reply::{Pace, Reply},
    watchers::EVENTS,
};
use crate::connection::{Call, Connection, Frames};
use crate::load::{self, Options};
use crate::workload::{
    Workload,
    keys::{Keys, Prefix},
};
use crate::{Result, error::ensure, overload::trial::Trial};

const PUTS_PER_SECOND: f64 = 2000.0;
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
    let options = Options {
        rate: Some(PUTS_PER_SECOND),
        ..Options::to_the_end(vec![trial.begin().await?], 400, 10, 1)
    };
    let count = scenario.items_count;
    let puts = Workload::fill(Keys::new(Prefix::History, count), scenario.value_bytes);
    let elapsed = load::run_checked(options, puts).await?.elapsed;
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
