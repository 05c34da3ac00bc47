//! Clients that write while a trace is taken: what they send a seed decides, what was
//! acknowledged they mark in the trace.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quoin_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    kv_client::KvClient, request_op::Request, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use quoin_tests::{
    cluster::{self, Cluster},
    interpose::Recorder,
    wait,
};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::truth::Truth;
use crate::{Error, Result, simulation::random::Random};

/// Clients that write and one that watches.
#[derive(Debug)]
pub(super) struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    channels: Vec<Channel>,
    recorder: Recorder,
    truth: Mutex<Truth>,
    /// Newest revision that was acknowledged.
    acknowledged: AtomicI64,
    acknowledged_count: AtomicUsize,
    writers_stop: AtomicBool,
    watch_stops: AtomicBool,
    /// The trace could not be marked: the run is of no use.
    is_broken: AtomicBool,
}

impl Load {
    /// Starts clients of all members.
    ///
    /// # Errors
    /// There is no trace to mark.
    pub(super) fn start(cluster: &Cluster, random: &mut Random) -> Result<Self> {
        let recorder = cluster
            .recorder()
            .map(|recorder| Recorder::open(recorder.path()));
        let recorder = recorder.ok_or_else(|| Error::malformed("cluster", "is not recorded"))??;
        let urls = cluster.urls();
        let channels = urls.iter().map(|url| cluster::channel(url));
        let shared = Arc::new(Shared {
            channels: channels.collect::<Result<_>>()?,
            recorder,
            truth: Mutex::default(),
            acknowledged: AtomicI64::new(0),
            acknowledged_count: AtomicUsize::new(0),
            writers_stop: AtomicBool::new(false),
            watch_stops: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
        });
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS_COUNT {
            tasks.spawn(write(Arc::clone(&shared), writer, random.fork()));
        }
        tasks.spawn(watch(Arc::clone(&shared)));
        Ok(Self { shared, tasks })
    }

    /// Newest revision that the watch has told of.
    pub(super) fn watched(&self) -> i64 {
        self.shared.truth.lock().revision()
    }

    /// Waits for `count` more acknowledged writes.
    ///
    /// # Errors
    /// They do not come in time.
    pub(super) async fn wait_acknowledged(&self, count: usize) -> Result<()> {
        let now = || self.shared.acknowledged_count.load(Ordering::Acquire);
        let goal = now() + count;
        let what = format!("{goal} acknowledged writes");
        wait::until(&what, wait::DEADLINE, async || {
            let now = now();
            if now >= goal { Ok(()) } else { Err(now) }
        })
        .await
    }

    /// Ends the clients once the watch has told of everything acknowledged.
    ///
    /// # Errors
    /// It does not in time, or the trace has holes.
    pub(super) async fn stop(mut self) -> Result<Truth> {
        self.shared.writers_stop.store(true, Ordering::Release);
        for _ in 0..WRITERS_COUNT {
            let _ended = self.tasks.join_next().await;
        }
        let goal = self.shared.acknowledged.load(Ordering::Acquire);
        wait::until("the watch to tell of all", wait::DEADLINE, async || {
            let now = self.watched();
            if now >= goal { Ok(()) } else { Err(now) }
        })
        .await?;
        self.shared.watch_stops.store(true, Ordering::Release);
        self.tasks.shutdown().await;
        if self.shared.is_broken.load(Ordering::Acquire) {
            return Err(Error::malformed("trace", "a mark could not be set"));
        }
        Ok(std::mem::take(&mut *self.shared.truth.lock()))
    }
}

async fn write(shared: Arc<Shared>, writer: usize, mut random: Random) {
    let mut member = writer;
    while !shared.writers_stop.load(Ordering::Acquire) {
        let Some(channel) = shared.channels.get(member % shared.channels.len()) else {
            return;
        };
        let call = send(KvClient::new(channel.clone()), &mut random);
        if let Ok(Some(revision)) = timeout(CALL_DEADLINE, call).await {
            shared.acknowledged.fetch_max(revision, Ordering::AcqRel);
            let marked = shared.recorder.mark(revision.cast_unsigned(), 0);
            shared.is_broken.fetch_or(marked.is_err(), Ordering::AcqRel);
            shared.acknowledged_count.fetch_add(1, Ordering::AcqRel);
        } else {
            member += 1;
            // Not in a tight loop while nobody can be reached.
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Sends one change; returns the revision that acknowledges it.
async fn send(mut client: KvClient<Channel>, random: &mut Random) -> Option<i64> {
    let header = match random.below(100) {
        0..15 => {
            let count = random.between(2, 5);
            // Each key once, as the protocol demands.
            let first = random.below(KEYS_COUNT);
            let operations = (0..count).map(|next| {
                let key = key((first + next) % KEYS_COUNT);
                let request = match random.chance(250) {
                    true => Request::RequestDeleteRange(delete(key, Vec::new())),
                    false => Request::RequestPut(put(key, random)),
                };
                RequestOp {
                    request: Some(request),
                }
            });
            let request = TxnRequest {
                success: operations.collect(),
                ..TxnRequest::default()
            };
            client.txn(request).await.ok()?.into_inner().header
        }
        15..27 => {
            let first = random.below(KEYS_COUNT);
            let end = match random.chance(200) {
                true => key(first + 3),
                false => Vec::new(),
            };
            let request = delete(key(first), end);
            client.delete_range(request).await.ok()?.into_inner().header
        }
        _ => {
            let request = put(key(random.below(KEYS_COUNT)), random);
            client.put(request).await.ok()?.into_inner().header
        }
    };
    Some(header?.revision)
}

fn key(number: u64) -> Vec<u8> {
    format!("key/{number:03}").into_bytes()
}

fn put(key: Vec<u8>, random: &mut Random) -> PutRequest {
    let length = match random.below(100) {
        0..5 => random.between(10_000, 40_000),
        5..25 => random.between(500, 4_000),
        _ => random.between(1, 200),
    };
    // Nothing that an engine can compress.
    let value = (0..length).map(|_| random.number() as u8);
    PutRequest {
        key: key.into(),
        value: value.collect::<Vec<_>>().into(),
        ..PutRequest::default()
    }
}

fn delete(key: Vec<u8>, range_end: Vec<u8>) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..DeleteRangeRequest::default()
    }
}

/// Tells every change, from the first one on, over all interruptions.
async fn watch(shared: Arc<Shared>) {
    for member in (0..shared.channels.len()).cycle() {
        if shared.watch_stops.load(Ordering::Acquire) {
            return;
        }
        if let Some(channel) = shared.channels.get(member) {
            let _broken = watch_member(&shared, channel.clone()).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn watch_member(shared: &Shared, channel: Channel) -> Option<()> {
    let create = WatchCreateRequest {
        key: b"key/".to_vec().into(),
        range_end: b"key0".to_vec().into(),
        start_revision: shared.truth.lock().revision() + 1,
        ..WatchCreateRequest::default()
    };
    let (requests, receiver) = mpsc::channel(1);
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    requests.send(create).await.ok()?;
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let opened = timeout(CALL_DEADLINE, client.watch(ReceiverStream::new(receiver))).await;
    let mut replies = opened.ok()?.ok()?.into_inner();
    while let Ok(Some(reply)) = replies.message().await {
        if reply.canceled {
            return None;
        }
        let mut truth = shared.truth.lock();
        reply.events.into_iter().for_each(|event| truth.note(event));
    }
    None
}

/// Concurrent writers: enough for entries of more than one request.
const WRITERS_COUNT: usize = 4;
/// Keys of the load.
const KEYS_COUNT: u64 = 40;
/// How long a call may take before its caller goes elsewhere.
const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// Between two calls that nobody answers.
const PAUSE: Duration = Duration::from_millis(20);
