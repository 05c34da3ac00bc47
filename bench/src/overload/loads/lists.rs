//! Loads of large replies: ranges read slowly, not at all or inside a Txn, and lease lists.

use std::net::SocketAddr;

use quoin_proto::etcdserverpb::{
    LeaseLeasesRequest, LeaseStatus, PutRequest, RequestOp, TxnRequest, request_op::Request,
};
use tokio::time::sleep;

use crate::{
    Result,
    connection::Call,
    dataset::{self, Checklist, Dataset, TXN_OPS_MAX, TXNS_IN_FLIGHT, all},
    overload::{
        light,
        loads::reply::{PAIRS, Pace, Reply},
        scenario::LARGE_PER_SMALL,
        trial::Trial,
    },
    workload::keys::Prefix,
};

/// Bytes of a small key's value, and of its whole pair in a reply.
const SMALL_BYTES: (usize, u64) = (100, 132);

/// Seconds that a slow reader takes for its reply.
const SLOW_SECONDS: f64 = 3.0;

/// Seconds over which readers arrive. Readers in lockstep would share cached blocks, which hides
/// what each of them costs.
const ARRIVAL_SECONDS: f64 = 4.0;

/// Stalled readers that read their reply in the end.
const RESUMING_COUNT: usize = 3;

/// Path to `TxnResponse.responses.response_range.kvs`.
const TXN_PAIRS: &[u64] = &[3, 1, 2];

/// Path to `LeaseLeasesResponse.leases`.
const LEASES: &[u64] = &[2];

/// Slow readers list small keys that were written between large values.
pub(super) async fn sparse(trial: &Trial<'_>) -> Result<()> {
    let scenario = trial.scenario;
    let small_count = scenario.items_count / LARGE_PER_SMALL;
    let small = Dataset::new(Prefix::Read, small_count, SMALL_BYTES.0);
    let large = Dataset::new(Prefix::Written, scenario.items_count, scenario.value_bytes);
    let (set, per_txn) = (small.clone(), TXN_OPS_MAX / (LARGE_PER_SMALL + 1));
    let frame = move |index| {
        dataset::txn(
            dataset::batch(index, per_txn, small_count).flat_map(|number| {
                let around = dataset::batch(number, LARGE_PER_SMALL, u64::MAX);
                around
                    .map(|number| large.put(number))
                    .chain([set.put(number)])
            }),
        )
    };
    let (leader, txns_count) = (trial.testbed.leader().await?, small_count.div_ceil(per_txn));
    dataset::send_all(leader, Call::Txn, txns_count, TXNS_IN_FLIGHT, frame).await?;
    let leader = trial.begin().await?;
    let seconds = scenario.pause(SLOW_SECONDS).as_secs_f64();
    let pace = Pace::Slow((small_count * SMALL_BYTES.1) as f64 / seconds);
    let gap = ARRIVAL_SECONDS / scenario.clients_count as f64;
    all((0..scenario.clients_count).map(|index| {
        let (set, heavy) = (small.clone(), trial.heavy.clone());
        async move {
            sleep(scenario.pause(gap * index as f64)).await;
            let reply = Reply::ask(leader, Call::Range, &set.range(), PAIRS, pace).await?;
            heavy.record(reply.expect_all(&set).await).map(drop)
        }
    }))
    .await
}

/// Clients ask for everything and read nothing; then most hang up and a few read on.
pub(super) async fn stalled(trial: &Trial<'_>) -> Result<()> {
    let (set, leader) = filled(trial).await?;
    let mut replies = Vec::new();
    let clients_count = trial.scenario.clients_count;
    for _ in 0..clients_count {
        sleep(trial.scenario.pause(ARRIVAL_SECONDS / clients_count as f64)).await;
        replies.push(Reply::ask(leader, Call::Range, &set.range(), PAIRS, Pace::Fast).await?);
    }
    trial.stall().await;
    trial
        .heavy
        .abandon(replies.len().saturating_sub(RESUMING_COUNT) as u64);
    replies.truncate(RESUMING_COUNT);
    all(replies.into_iter().map(|reply| {
        let (set, heavy) = (set.clone(), trial.heavy.clone());
        async move {
            // A server may end the call of a reader that took nothing; the client asks again.
            if !heavy.record(reply.expect_all(&set).await)? {
                let again =
                    Reply::ask(leader, Call::Range, &set.range(), PAIRS, Pace::Fast).await?;
                heavy.record(again.expect_all(&set).await)?;
            }
            Ok(())
        }
    }))
    .await
}

/// Clients read everything in a read-only Txn, then in one that goes through the log.
pub(super) async fn in_txn(trial: &Trial<'_>) -> Result<()> {
    let (set, leader) = filled(trial).await?;
    let read = Request::RequestRange(set.range());
    let write = Request::RequestPut(PutRequest {
        key: "txn".into(),
        ..PutRequest::default()
    });
    for requests in [vec![read.clone()], vec![read, write]] {
        let success = requests.into_iter().map(|request| RequestOp {
            request: Some(request),
        });
        let txn = TxnRequest {
            success: success.collect(),
            ..TxnRequest::default()
        };
        all((0..trial.scenario.clients_count).map(|_| {
            let (set, heavy, txn) = (set.clone(), trial.heavy.clone(), txn.clone());
            async move {
                let reply = Reply::ask(leader, Call::Txn, &txn, TXN_PAIRS, Pace::Fast).await?;
                heavy.record(reply.expect_all(&set).await).map(drop)
            }
        }))
        .await?;
    }
    Ok(())
}

/// Clients list all leases, twice each.
pub(super) async fn leases(trial: &Trial<'_>) -> Result<()> {
    let count = trial.scenario.items_count;
    dataset::grant_all(trial.testbed.leader().await?, 0..count, || 86_400).await?;
    let leader = trial.begin().await?;
    all((0..trial.scenario.clients_count).map(|_| {
        let heavy = trial.heavy.clone();
        async move {
            heavy.record(list_leases(leader, count).await)?;
            heavy.record(list_leases(leader, count).await).map(drop)
        }
    }))
    .await
}

async fn list_leases(address: SocketAddr, count: u64) -> Result<()> {
    let request = LeaseLeasesRequest {};
    let mut reply = Reply::ask(address, Call::LeaseLeases, &request, LEASES, Pace::Fast).await?;
    let mut expected = Checklist::new(count);
    while let Some(LeaseStatus { id }) = reply.next().await? {
        if id != light::LEASE_ID {
            expected.tick(id.wrapping_sub(dataset::lease_id(0)).cast_unsigned())?;
        }
    }
    expected.finish()
}

/// Writes the scenario's keys and starts measuring; returns them and the leader.
async fn filled(trial: &Trial<'_>) -> Result<(Dataset, SocketAddr)> {
    let scenario = trial.scenario;
    let set = Dataset::new(Prefix::Read, scenario.items_count, scenario.value_bytes);
    set.write(trial.testbed.leader().await?).await?;
    Ok((set, trial.begin().await?))
}
