//! Time from the loss of the leader to the next acknowledged put.
//!
//! After the signal, a new put goes to the other two members in turn every few milliseconds,
//! whether or not earlier ones were answered. So the figure holds no client timeout: a put that a
//! member forwarded to the lost leader may hang for seconds.

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::{PutRequest, PutResponse};
use quoin_tests::{cluster::Cluster, wait};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Error, Result,
    compare::{loaded::address, metric::Metric, sample::Sample, statistics::Spread},
    connection::{Call, Connection},
};

/// Trials in each round.
pub const TRIALS_COUNT: u32 = 3;

/// Time between two puts.
const INTERVAL: Duration = Duration::from_millis(5);

/// Rest before a trial, in which the members exchange several heartbeats.
const REST: Duration = Duration::from_millis(500);

/// Added to the rest with each trial, so that signals fall on different phases of a heartbeat.
const PHASE: Duration = Duration::from_millis(33);

/// Runs the trials and returns their median. The leader is stopped if `is_silent`, else killed.
///
/// # Errors
/// No put is acknowledged in time, or the old leader does not come back.
pub async fn run(cluster: &mut Cluster, is_silent: bool) -> Result<Sample> {
    let mut millis = Vec::new();
    for number in 0..TRIALS_COUNT {
        sleep(REST + PHASE * number).await;
        let leader = cluster.wait_leader().await?;
        let time = trial(cluster, leader, is_silent).await;
        if is_silent {
            cluster.process(leader)?.resume()?;
        } else {
            cluster.kill(leader)?;
            cluster.start_member(leader)?;
        }
        millis.push(time?.as_secs_f64() * 1e3);
        cluster.wait_ready().await?;
    }
    let median = Spread::of(&millis).map(|spread| spread.median);
    Ok(Sample::of(Metric::Failover, median))
}

async fn trial(cluster: &mut Cluster, leader: usize, is_silent: bool) -> Result<Duration> {
    let (mut survivors, mut old_term) = (Vec::new(), 0);
    for position in cluster.running().into_iter().filter(|it| *it != leader) {
        let connection = Connection::open(address(cluster, position)?).await?;
        old_term = put(connection.clone()).await?;
        survivors.push(connection);
    }
    let pid = Pid::from_raw(cluster.process(leader)?.id().cast_signed());
    let pid = pid.ok_or_else(|| Error::Check("the leader has no process id".to_owned()))?;
    let signal = if is_silent {
        Signal::STOP
    } else {
        Signal::KILL
    };
    let started = Instant::now();
    kill_process(pid, signal).map_err(|error| Error::io("signal to the leader")(error.into()))?;
    let (mut puts, mut ticks) = (JoinSet::new(), tokio::time::interval(INTERVAL));
    let mut survivors = survivors.into_iter().cycle();
    while started.elapsed() < wait::DEADLINE {
        tokio::select! {
            _ = ticks.tick() => {
                if let Some(connection) = survivors.next() {
                    puts.spawn_local(put(connection));
                }
            }
            // A signal takes a moment, in which the old leader may still commit a put.
            Some(ended) = puts.join_next() => {
                if matches!(ended, Ok(Ok(term)) if term > old_term) {
                    return Ok(started.elapsed());
                }
            }
        }
    }
    Err(Error::Check(
        "no put was acknowledged after the leader was lost".to_owned(),
    ))
}

/// Puts a key and returns the term of the acknowledgement.
async fn put(mut connection: Connection) -> Result<u64> {
    let request = PutRequest {
        key: "failover".into(),
        ..PutRequest::default()
    };
    let reply: PutResponse = connection.ask(Call::Put, &request).await?;
    Ok(reply.header.map_or(0, |header| header.raft_term))
}
