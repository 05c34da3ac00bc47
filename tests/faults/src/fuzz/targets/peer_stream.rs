//! A member that runs, and whatever its peers send it.
//!
//! Raft, log store, transport and snapshots are the real ones, in one thread, on a disk
//! in memory, with time that passes when nothing else is to do.

use std::any::Any;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quoin_raft::storage::MemoryStorage;
use quoin_raft::transport::{Accepted, Connection, Transport};
use quoin_raft::{
    Applied, Blocking, Committed, Config, LeaderHandler, LogStore, Member, Node, Payload,
    Placement, Pump, SnapshotSink, SnapshotSource, StateMachine, StateMachineError, StopReason,
    WalConfig,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use super::peers;
use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[Target {
    name: "peer-stream",
    about: "connections of peers to a member that runs, and answers to what it asks: it \
            neither panics nor stops",
    run,
    seeds,
    shape: Shape::Bytes,
    words: &["QUOINPR\u{1}"],
    bytes_max: 4 << 10,
}];

/// Steps of an input that are no kind of frame.
const CONNECT: u8 = 0xff;
const RAW: u8 = 0xfe;
const PAUSE: u8 = 0xfd;
/// The payload that follows answers something that the member will ask.
const ANSWER: u8 = 0xfc;

const OWN: u64 = 1;
const CLUSTER: u64 = 7;

fn run(input: &[u8]) -> Verdict {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(drive(input))
}

async fn drive(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let switches = parts.byte();
    let (dialler, incoming) = mpsc::unbounded_channel();
    let answers = Answers::default();
    let peers = Arc::new(PeersOf {
        incoming: tokio::sync::Mutex::new(incoming),
        answers: answers.clone(),
    });
    let node = start(peers, switches & 1 == 0).await?;
    let mut connection = None;
    while !parts.is_empty() {
        let (kind, id) = (parts.byte(), parts.byte());
        let payload = parts.part();
        match kind {
            CONNECT => {
                connection = Some(connect(&dialler));
                if switches & 2 == 0 {
                    write(&mut connection, &framed(1, 0, &hello(id))).await;
                }
            }
            RAW => write(&mut connection, payload).await,
            PAUSE => sleep(Duration::from_millis(u64::from(id) * 20)).await,
            ANSWER => answers.0.lock().push((id, payload.to_vec())),
            kind => write(&mut connection, &framed(kind, u64::from(id), payload)).await,
        }
    }
    drop(connection);
    sleep(Duration::from_secs(1)).await;
    if node.status().running {
        let _ = timeout(Duration::from_secs(60), node.shutdown()).await;
        return Ok(());
    }
    match node.stopped().await {
        // A peer may tell that this member was removed, or lead another history.
        StopReason::Removed | StopReason::Forked { .. } => Ok(()),
        reason => Err(format!("the member stopped: {reason}")),
    }
}

async fn start(peers: Arc<PeersOf>, has_others: bool) -> Result<Node, String> {
    let mut wal = WalConfig::new(PathBuf::from("/log"));
    wal.segment_bytes = 64 << 10;
    let member = |id: u64| Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:1")],
        is_learner: false,
    };
    let members = (1..=if has_others { 3 } else { 1 }).map(member).collect();
    let mut config = Config::new(OWN, CLUSTER, members, wal);
    config.placement = Placement::CallersRuntime;
    config.blocking = Blocking::InPlace(Arc::new(|| Duration::ZERO));
    config.cache_bytes_max = 64 << 10;
    let waiting = Arc::new(Notify::new());
    let wake = Arc::clone(&waiting);
    let disk = Arc::new(MemoryStorage::new());
    let opened = LogStore::open_pumped(disk, &config, move || wake.notify_one());
    let (log, pump) = opened.map_err(|error| error.to_string())?;
    tokio::spawn(work(pump, waiting));
    let node = Node::start_on(config, log, Machine::default(), peers, Arc::new(Echo)).await;
    node.map_err(|error| error.to_string())
}

async fn work(pump: Pump, waiting: Arc<Notify>) {
    loop {
        while pump.begin() {
            if !pump.finish() {
                return;
            }
        }
        waiting.notified().await;
    }
}

fn hello(class: u8) -> Vec<u8> {
    let ids = [CLUSTER, 2, OWN].map(u64::to_le_bytes).concat();
    [&b"QUOINPR\x01\x01\0"[..], &[class], &ids].concat()
}

/// A frame, as docs/formats/peer_wire.md has it.
fn framed(kind: u8, id: u64, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_le_bytes().to_vec();
    frame.extend_from_slice(&[kind, 0, 0, 0]);
    frame.extend_from_slice(&id.to_le_bytes());
    frame.extend_from_slice(&crc32fast::hash(payload).to_le_bytes());
    let checksum = crc32fast::hash(&frame);
    frame.extend_from_slice(&checksum.to_le_bytes());
    frame.extend_from_slice(payload);
    frame
}

type Writer = WriteHalf<DuplexStream>;

fn connect(dialler: &mpsc::UnboundedSender<Connection>) -> Writer {
    let (near, far) = duplex(PIPE_BYTES);
    let (reader, writer) = split(near);
    // Nobody accepts any more once the member has stopped.
    let _ = dialler.send(connection(far));
    tokio::spawn(drain(reader));
    writer
}

fn connection(end: DuplexStream) -> Connection {
    let (reader, writer) = split(end);
    Connection {
        reader: Box::new(reader),
        writer: Box::new(writer),
        address: "m2:1".into(),
    }
}

async fn drain(mut reader: ReadHalf<DuplexStream>) {
    let mut buffer = [0; 1024];
    while matches!(reader.read(&mut buffer).await, Ok(1..)) {}
}

async fn write(connection: &mut Option<Writer>, bytes: &[u8]) {
    if let Some(writer) = connection {
        // A member that does not read any more has closed, or will.
        let _ = timeout(Duration::from_secs(5), writer.write_all(bytes)).await;
    }
}

/// Answers that peers will give, the last first.
#[derive(Clone, Default)]
struct Answers(Arc<Mutex<Vec<Answer>>>);

/// Kind and payload.
type Answer = (u8, Vec<u8>);

struct PeersOf {
    incoming: tokio::sync::Mutex<mpsc::UnboundedReceiver<Connection>>,
    answers: Answers,
}

impl Transport for PeersOf {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
        let answers = self.answers.clone();
        // An answer at the member's own URL would make it a clone.
        let is_own = url == format!("http://m{OWN}:1");
        async move {
            if is_own || answers.0.lock().is_empty() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (near, far) = duplex(PIPE_BYTES);
            tokio::spawn(answer(near, answers));
            Ok(connection(far))
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        async {
            match self.incoming.lock().await.recv().await {
                Some(connection) => Ok(connection.into()),
                None => std::future::pending().await,
            }
        }
        .boxed()
    }
}

/// Welcomes a member and answers what it asks with what there is.
async fn answer(mut end: DuplexStream, answers: Answers) -> Option<()> {
    loop {
        let mut header = [0; 24];
        end.read_exact(&mut header).await.ok()?;
        let [l0, l1, l2, l3, kind, ..] = header;
        let mut payload = vec![0; u32::from_le_bytes([l0, l1, l2, l3]) as usize];
        end.read_exact(&mut payload).await.ok()?;
        let id = header.get(8..16)?.try_into().map_or(0, u64::from_le_bytes);
        let reply = match kind {
            1 => framed(2, 0, &[]),
            4 => framed(5, id, &[]),
            _ => {
                let (kind, payload) = answers.0.lock().pop()?;
                framed(kind, id, &payload)
            }
        };
        end.write_all(&reply).await.ok()?;
    }
}

struct Echo;

impl LeaderHandler for Echo {
    fn handle(&self, payload: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        async move { Ok(payload) }.boxed()
    }
}

/// A state that is nothing but its position.
#[derive(Debug, Default)]
struct Machine {
    applied: Applied,
}

impl StateMachine for Machine {
    fn applied(&self) -> Applied {
        self.applied.clone()
    }

    fn apply(
        &mut self,
        entries: &mut dyn Iterator<Item = Committed>,
    ) -> Result<(), StateMachineError> {
        for entry in entries {
            self.applied.log_id = Some(entry.log_id);
            if let Payload::Membership { encoded, .. } = entry.payload {
                self.applied.membership = Some(encoded);
            }
        }
        Ok(())
    }

    fn checkpoint(&mut self) -> BoxFuture<'static, Result<Applied, StateMachineError>> {
        let applied = self.applied.clone();
        async move { Ok(applied) }.boxed()
    }

    fn snapshot(&mut self) -> Result<Box<dyn SnapshotSource>, StateMachineError> {
        Ok(Box::new(Source {
            applied: self.applied.clone(),
            left: Some(Bytes::from_static(b"state")),
        }))
    }

    fn receive(&mut self) -> Result<Box<dyn SnapshotSink>, StateMachineError> {
        Ok(Box::new(Sink))
    }

    fn install(
        &mut self,
        applied: Applied,
        _sink: Box<dyn SnapshotSink>,
    ) -> Result<(), StateMachineError> {
        self.applied = applied;
        Ok(())
    }
}

struct Source {
    applied: Applied,
    left: Option<Bytes>,
}

impl SnapshotSource for Source {
    fn applied(&self) -> Applied {
        self.applied.clone()
    }

    fn again(&self) -> Box<dyn SnapshotSource> {
        Box::new(Self {
            applied: self.applied.clone(),
            left: Some(Bytes::from_static(b"state")),
        })
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, StateMachineError> {
        Ok(self.left.take())
    }
}

struct Sink;

impl SnapshotSink for Sink {
    fn write(&mut self, _chunk: Bytes) -> Result<(), StateMachineError> {
        Ok(())
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        self
    }
}

fn step(input: &mut Vec<u8>, kind: u8, id: u8, payload: &[u8]) {
    input.extend_from_slice(&[kind, id]);
    put_part(input, payload);
}

fn seeds() -> Vec<Vec<u8>> {
    let payloads = peers::payload_seeds();
    let of = |kind: u8| payloads.iter().find(|seed| seed.first() == Some(&kind));
    let of = |kind: u8| of(kind).and_then(|seed| seed.get(1..)).unwrap_or_default();
    let mut all = Vec::new();
    // A leader of term 5 that replicates, and one that sends a snapshot.
    let vote = [&[1][..], &5_u64.to_le_bytes(), &2_u64.to_le_bytes()].concat();
    let first = [
        &vote[..],
        &[0, 0],
        &2_u32.to_le_bytes(),
        &[0; 8],
        &(peers::membership().len() as u32).to_le_bytes(),
        &[2],
        &5_u64.to_le_bytes(),
        &3_u32.to_le_bytes(),
        &[1],
        &peers::membership(),
        b"abc",
    ];
    let mut follows = vec![0];
    step(&mut follows, CONNECT, 1, &[]);
    step(&mut follows, 20, 1, &[&vote[..], &[0, 0]].concat());
    step(&mut follows, 10, 2, &first.concat());
    step(
        &mut follows,
        13,
        3,
        &[&vote[..], &[0, 0, 0, 0, 0, 0]].concat(),
    );
    step(&mut follows, PAUSE, 10, &[]);
    step(&mut follows, 32, 4, &1_u32.to_le_bytes());
    step(&mut follows, 30, 5, b"proposal");
    all.push(follows);
    let mut takes = vec![0];
    step(&mut takes, CONNECT, 3, &[]);
    for kind in [40, 41, 42] {
        step(&mut takes, kind, 1, of(kind));
        step(&mut takes, PAUSE, 1, &[]);
    }
    all.push(takes);
    // Everything once, also to a member that leads alone.
    for switches in [0, 1] {
        let mut every = vec![switches];
        if switches == 1 {
            step(&mut every, PAUSE, 200, &[]);
        }
        step(&mut every, CONNECT, 1, &[]);
        for seed in &payloads {
            let (kind, payload) = seed.split_first().unwrap_or((&0, &[]));
            if !matches!(kind, 1 | 3 | 6 | 7) {
                step(&mut every, *kind, 9, payload);
            }
        }
        all.push(every);
    }
    // Peers that answer: it is elected and replicates.
    let mut elected = vec![0];
    let granted = [
        &[0][..],
        &1_u64.to_le_bytes(),
        &1_u64.to_le_bytes(),
        &[0, 1],
    ]
    .concat();
    for _ in 0..6 {
        step(&mut elected, ANSWER, 11, of(11));
        step(&mut elected, ANSWER, 14, of(11));
        step(&mut elected, ANSWER, 22, &granted);
    }
    step(&mut elected, PAUSE, 250, &[]);
    all.push(elected);
    let mut asks = vec![2];
    step(&mut asks, CONNECT, 0, &[]);
    step(&mut asks, 6, 0, of(6));
    step(&mut asks, RAW, 0, &framed(1, 0, &hello(1)));
    all.push(asks);
    all
}

const PIPE_BYTES: usize = 64 << 10;
