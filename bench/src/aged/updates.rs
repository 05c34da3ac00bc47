//! Ages a store as Kubernetes does: guarded updates under `prev_kv` watchers, with compactions.

use std::{cell::Cell, ops::Range, os::unix::fs::MetadataExt as _, rc::Rc, time::Duration};

use futures_util::future::try_join_all;
use prost::Message as _;
use quoin_proto::etcdserverpb::{self as pb, compare, request_op, watch_request::RequestUnion};
use quoin_proto::raw::WatchResponse;
use quoin_tests::cluster::refused;

use super::member::Member;
use super::objects::{END, Objects, PREFIX};
use crate::connection::{Call, Connection, Failure, Frames, Stream};
use crate::dataset::{TXN_OPS_MAX, all, batch, txn};
use crate::report::table::Target;
use crate::{Error, Result, error::ensure, progress::note, random::Random, ready, usage};

pub(super) const CLIENTS_COUNT: u64 = 64;
const WATCHERS_COUNT: usize = 3;

/// Writes every object, and returns their revisions.
pub(super) async fn write_all(member: &Member<'_>) -> Result<Rc<[Cell<i64>]>> {
    let (mut connection, objects) = (Connection::open(member.address).await?, &member.objects);
    let mut revisions = Vec::new();
    for index in 0..objects.count.div_ceil(TXN_OPS_MAX) {
        let numbers = batch(index, TXN_OPS_MAX, objects.count);
        let frame = txn(numbers.clone().map(|number| objects.put(number)));
        let reply = pb::TxnResponse::decode(connection.unary(Call::Txn, frame).await?);
        let header = reply.map_err(Failure::from)?.header.unwrap_or_default();
        revisions.extend(numbers.map(|_| Cell::new(header.revision)));
    }
    Ok(revisions.into())
}

/// One member's updates so far.
struct Progress {
    revisions: Rc<[Cell<i64>]>,
    watchers: Vec<Stream>,
    cpu: Duration,
    written_bytes: u64,
    /// `None` if the device does not tell.
    device_bytes: Option<u64>,
}

pub(super) async fn measure(members: &mut [Member<'_>], count: u64, per_turn: u64) -> Result<()> {
    let mut progresses = Vec::new();
    for member in &mut *members {
        progresses.push(Progress::begin(member).await?);
    }
    for round in 0..count.div_ceil(per_turn) {
        let seeds = batch(round, per_turn, count);
        note(&format!("{} of {count} updates", seeds.start));
        for (member, progress) in members.iter_mut().zip(&mut progresses) {
            progress.take_turn(member, seeds.clone()).await?;
        }
    }
    let mut both = members.iter_mut().zip(progresses);
    both.try_for_each(|(member, progress)| progress.record(member, count as f64))
}

impl Progress {
    async fn begin(member: &mut Member<'_>) -> Result<Self> {
        let (name, count) = (member.system.name, member.objects.count);
        note(&format!("{name}: writing {count} keys"));
        let (revisions, mut watchers) = (write_all(member).await?, Vec::new());
        member.rest().await?;
        for _ in 0..WATCHERS_COUNT {
            watchers.push(watch(member).await?);
        }
        Ok(Self {
            revisions,
            watchers,
            cpu: Duration::ZERO,
            written_bytes: 0,
            device_bytes: Some(0),
        })
    }

    async fn take_turn(&mut self, member: &mut Member<'_>, seeds: Range<u64>) -> Result<()> {
        member.warm()?;
        let (before, on_device) = (member.usage()?, device_bytes()?);
        let connection = Connection::open(member.address).await?;
        let revision = ready::revision(member.address).await?;
        let clients = all((0..CLIENTS_COUNT).map(|client| {
            let seeds = (seeds.clone()).filter(move |seed| seed % CLIENTS_COUNT == client);
            let (objects, revisions) = (member.objects.clone(), Rc::clone(&self.revisions));
            update(connection.clone(), objects, revisions, seeds)
        }));
        let count = seeds.end - seeds.start;
        let watchers = self.watchers.iter_mut().map(|it| count_events(it, count));
        tokio::try_join!(clients, try_join_all(watchers))?;
        // As kube-apiserver does, it keeps the last round.
        compact(member, revision).await?;
        member.rest().await?;
        let after = member.usage()?;
        self.cpu += after.cpu - before.cpu;
        self.written_bytes += after.written_bytes - before.written_bytes;
        let added = on_device.zip(device_bytes()?).map(|(a, b)| b - a);
        self.device_bytes = self.device_bytes.zip(added).map(|(sum, added)| sum + added);
        Ok(())
    }

    fn record(self, member: &mut Member<'_>, count: f64) -> Result<()> {
        let micros = self.cpu.as_secs_f64() * 1e6 / count;
        member.record_both("CPU per update, us", [0.2, 1.0], micros);
        let updated_bytes = count * member.objects.pair_bytes();
        member.record(
            "bytes written for each byte of an update",
            Target::AtMost(4.0),
            self.written_bytes as f64 / updated_bytes,
        );
        if let Some(bytes) = self.device_bytes {
            member.record(
                "the same, as the device counts them",
                Target::OfEtcd(1.0),
                bytes as f64 / updated_bytes,
            );
        }
        let sectors: u64 = member
            .files()?
            .iter()
            .filter_map(|it| Some(it.metadata().ok()?.blocks()))
            .sum();
        let ratio = sectors as f64 * 512.0 / member.objects.total_bytes();
        member.record("data directory over live data", Target::OfEtcd(1.0), ratio);
        Ok(())
    }
}

fn device_bytes() -> Result<Option<u64>> {
    let folder = std::env::temp_dir();
    usage::flush(&folder).map(|()| usage::device_written_bytes(&folder))
}

pub(super) async fn compact(member: &Member<'_>, revision: i64) -> Result<()> {
    let request = pb::CompactionRequest {
        revision,
        physical: true,
    };
    let reply = member.cluster.kv(0)?.compact(request).await;
    Ok(reply.map(drop).map_err(refused("compaction"))?)
}

/// No two clients share a key, so every comparison must hold.
async fn update(
    mut connection: Connection,
    objects: Objects,
    revisions: Rc<[Cell<i64>]>,
    seeds: impl Iterator<Item = u64>,
) -> Result<()> {
    for seed in seeds {
        let row = Random::new(seed).below(objects.count / CLIENTS_COUNT);
        let number = row * CLIENTS_COUNT + seed % CLIENTS_COUNT;
        let (put, revision) = (objects.put(number), &revisions[number as usize]);
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                target: compare::CompareTarget::Mod.into(),
                key: put.key.clone(),
                target_union: Some(compare::TargetUnion::ModRevision(revision.get())),
                ..pb::Compare::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(request_op::Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };
        let reply: pb::TxnResponse = connection.ask(Call::Txn, &request).await?;
        ensure(reply.succeeded, || {
            format!("key {number} has a wrong revision")
        })?;
        revision.set(reply.header.unwrap_or_default().revision);
    }
    Ok(())
}

async fn watch(member: &Member<'_>) -> Result<Stream> {
    let mut stream = Connection::open(member.address)
        .await?
        .stream(Call::Watch)
        .await?;
    let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: PREFIX.into(),
        range_end: END.into(),
        prev_kv: true,
        ..pb::WatchCreateRequest::default()
    }));
    stream.send(Frames::single(&pb::WatchRequest { request_union }))?;
    stream.next().await?;
    Ok(stream)
}

async fn count_events(stream: &mut Stream, expected: u64) -> Result<()> {
    let mut count = 0;
    while count < expected {
        let response = stream
            .next()
            .await?
            .and_then(|it| WatchResponse::decode(it).ok());
        let response = response.filter(|it| !it.canceled);
        let ended = || {
            Error::Check(format!(
                "a watcher ended after {count} of {expected} events"
            ))
        };
        count += response.ok_or_else(ended)?.events.len() as u64;
    }
    Ok(())
}
