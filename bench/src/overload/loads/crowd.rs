//! A crowd of watchers on a busy prefix. One more watcher among them checks every event.

use std::time::Duration;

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
    put::Puts,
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
        duration: Some(Duration::from_secs_f64(
            scenario.items_count as f64 / PUTS_PER_SECOND,
        )),
        ..Options::to_the_end(vec![trial.begin().await?], 400, 10, 1)
    };
    let puts = Puts::new(Keys::new(Prefix::History, 1), scenario.value_bytes, false);
    let count = load::run_checked(options, Workload::Put(puts))
        .await?
        .recorder
        .operations_count;
    ensure(crowd.try_join_next().is_none(), || {
        "a stream of the crowd ended".to_owned()
    })?;
    drop(crowd);
    *trial.remark.borrow_mut() = Some(format!("{count} puts"));
    for version in 1..=count.cast_signed() {
        let seen = checker
            .next::<Event>()
            .await?
            .and_then(|it| Some(it.kv?.version));
        ensure(seen == Some(version), || {
            format!("version {seen:?} came in place of {version}")
        })?;
    }
    trial.heavy.record(Ok(())).map(drop)
}
