//! The light client: five small calls, each repeated on its own, beside the load.
//!
//! It has its own thread and connection. The watch probe puts a key of its own and waits for the
//! event. The health probe opens a connection for each `GET /health`, as a kubelet does.

use std::{
    cell::Cell,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use prost::Message;
use quoin_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::{
    Error, Result,
    commands::local,
    connection::{Call, Connection, Failure, Frames, Stream},
    error::ensure,
    overload::outcome::{PROBES, Waits},
    scrape,
};

/// Id of the light client's lease, above those of any load.
pub(super) const LEASE_ID: i64 = 1 << 40;

/// Pause between two calls of one kind.
const INTERVAL: Duration = Duration::from_millis(50);

/// A call that takes longer counts as refused.
const CALL_MAX: Duration = Duration::from_secs(30);

const WRITTEN_KEY: &str = "light/written";
const WATCHED_KEY: &str = "light/watched";

#[derive(Debug, Default)]
struct State {
    waits: Waits,
    /// Since when each probe has been waiting, if it is.
    pending: [Option<Instant>; PROBES.len()],
    is_stopped: bool,
}

#[derive(Clone, Debug, Default)]
struct Shared(Arc<Mutex<State>>);

/// The running light client; it stops when dropped.
#[derive(Debug)]
pub(super) struct Light {
    shared: Shared,
    thread: JoinHandle<()>,
}

impl Light {
    /// Starts the client and waits until it has its lease and its watcher.
    pub(super) async fn spawn(address: SocketAddr) -> Result<Self> {
        let shared = Shared::default();
        let (ready_tx, ready_rx) = oneshot::channel();
        let theirs = shared.clone();
        let client = move || {
            // Without a runtime the sender is dropped, which reports the failure.
            let _ran = local(async move {
                let prepared = prepare(address).await;
                let (ready, prepared) = match prepared {
                    Ok(prepared) => (Ok(()), Some(prepared)),
                    Err(error) => (Err(error), None),
                };
                if let (Ok(()), Some((connection, events))) = (ready_tx.send(ready), prepared) {
                    probe_all(&theirs, address, &connection, events).await;
                }
            });
        };
        let thread = thread::Builder::new()
            .name("light".to_owned())
            .spawn(client);
        let thread = thread.map_err(Error::io("light client"))?;
        let light = Self { shared, thread };
        let ready = ready_rx.await;
        ready.map_err(|_| Error::Check("the light client did not start".to_owned()))??;
        Ok(light)
    }

    /// Starts no more calls and waits for those in flight.
    pub(super) async fn drain(&self) {
        self.shared.lock().is_stopped = true;
        while !self.thread.is_finished() {
            sleep(INTERVAL / 5).await;
        }
    }

    /// What the client has seen; a call in flight counts with its wait so far.
    pub(super) fn waits(&self) -> Waits {
        let state = self.shared.lock();
        let mut waits = state.waits.clone();
        for (worst, since) in waits.worst.iter_mut().zip(state.pending) {
            *worst = since.map_or(*worst, |since| since.elapsed().max(*worst));
        }
        waits
    }
}

impl Drop for Light {
    fn drop(&mut self) {
        self.shared.lock().is_stopped = true;
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Repeats `call`, the probe of number `kind`, which returns the header of its reply.
    async fn repeat(&self, kind: usize, mut call: impl AsyncFnMut() -> Result<Header>) {
        while !self.lock().is_stopped {
            let started = Instant::now();
            self.lock().pending[kind] = Some(started);
            let result = timeout(CALL_MAX, call()).await;
            self.record(kind, started.elapsed(), result.ok());
            sleep(INTERVAL).await;
        }
    }

    fn record(&self, kind: usize, waited: Duration, result: Option<Result<Header>>) {
        let mut state = self.lock();
        state.pending[kind] = None;
        let (waits, name) = (&mut state.waits, PROBES[kind]);
        waits.worst[kind] = waits.worst[kind].max(waited);
        match result {
            Some(Ok(header)) => {
                waits.calls.completed_count += 1;
                waits.term = waits.term.max(header.map_or(0, |header| header.raft_term));
            }
            Some(Err(Error::Check(problem))) => drop(waits.wrong.get_or_insert(problem)),
            Some(Err(error)) => waits.calls.refuse(&format!("{name}: {error}")),
            None => waits.calls.refuse(&format!("{name}: no answer")),
        }
    }
}

type Header = Option<pb::ResponseHeader>;

async fn prepare(address: SocketAddr) -> Result<(Connection, Stream)> {
    let mut connection = Connection::open(address).await?;
    let grant = pb::LeaseGrantRequest {
        id: LEASE_ID,
        ttl: 3600,
    };
    connection
        .unary(Call::LeaseGrant, Frames::single(&grant))
        .await?;
    let create = pb::WatchCreateRequest {
        key: WATCHED_KEY.into(),
        ..pb::WatchCreateRequest::default()
    };
    let mut events = connection.stream(Call::Watch).await?;
    events.send(Frames::single(&pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }))?;
    next::<pb::WatchResponse>(&mut events).await?;
    Ok((connection, events))
}

async fn probe_all(
    shared: &Shared,
    address: SocketAddr,
    connection: &Connection,
    mut events: Stream,
) {
    // The revision of the last acknowledged put of `WRITTEN_KEY`.
    let written = Cell::new(0);
    let write = async || {
        let header = put(connection.clone(), WRITTEN_KEY).await?;
        written.set(revision(&header));
        Ok(header)
    };
    let read = async || get(connection.clone(), written.get()).await;
    let watch = async || watch(shared, connection.clone(), &mut events).await;
    let mut renewals = None;
    let renew = async || renew(connection.clone(), &mut renewals).await;
    tokio::join!(
        shared.repeat(0, write),
        shared.repeat(1, read),
        shared.repeat(2, watch),
        shared.repeat(3, renew),
        shared.repeat(4, async || health(address).await),
    );
}

async fn put(mut connection: Connection, key: &'static str) -> Result<Header> {
    let request = pb::PutRequest {
        key: key.into(),
        value: "light".into(),
        ..pb::PutRequest::default()
    };
    let reply: pb::PutResponse = connection.ask(Call::Put, &request).await?;
    Ok(reply.header)
}

async fn get(mut connection: Connection, written: i64) -> Result<Header> {
    let request = pb::RangeRequest {
        key: WRITTEN_KEY.into(),
        ..pb::RangeRequest::default()
    };
    let reply: pb::RangeResponse = connection.ask(Call::Range, &request).await?;
    let seen = reply.kvs.first().map_or(0, |pair| pair.mod_revision);
    ensure(seen >= written, || {
        format!("read revision {seen} after writing {written}")
    })?;
    Ok(reply.header)
}

async fn watch(shared: &Shared, connection: Connection, events: &mut Stream) -> Result<Header> {
    let header = put(connection, WATCHED_KEY).await?;
    let answered = Instant::now();
    loop {
        let reply: pb::WatchResponse = next(events).await?;
        let mut pairs = reply.events.iter().filter_map(|event| event.kv.as_ref());
        if pairs.any(|pair| pair.mod_revision == revision(&header)) {
            shared.lock().waits.event_delays.push(answered.elapsed());
            return Ok(header);
        }
    }
}

/// Renews the lease. The stream is kept in `idle` only after a success.
async fn renew(mut connection: Connection, idle: &mut Option<Stream>) -> Result<Header> {
    let mut stream = match idle.take() {
        Some(stream) => stream,
        None => connection.stream(Call::LeaseKeepAlive).await?,
    };
    stream.send(Frames::single(&pb::LeaseKeepAliveRequest { id: LEASE_ID }))?;
    let reply: pb::LeaseKeepAliveResponse = next(&mut stream).await?;
    ensure(reply.ttl > 0, || {
        "the light client's lease is gone".to_owned()
    })?;
    *idle = Some(stream);
    Ok(reply.header)
}

async fn health(address: SocketAddr) -> Result<Header> {
    let response = scrape::get(address, "/health").await?;
    if response.contains(r#""health":"true""#) {
        return Ok(None);
    }
    Err(Error::Call(Failure::Refused {
        code: response.split(' ').nth(1).unwrap_or("none").to_owned(),
        message: response.lines().last().unwrap_or_default().to_owned(),
    }))
}

async fn next<M: Message + Default>(stream: &mut Stream) -> Result<M> {
    let message = stream.next().await?;
    let message = message.ok_or_else(|| Failure::Transport("the stream ended".to_owned()))?;
    Ok(M::decode(message).map_err(Failure::from)?)
}

fn revision(header: &Header) -> i64 {
    header.as_ref().map_or(0, |header| header.revision)
}
