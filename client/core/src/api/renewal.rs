//! Lease renewals over a stream that the keepers of one client share.
//!
//! The shared stream has no retries of its own. If it fails or is late, a keeper sends its
//! renewal as a call on a new stream, with the usual failover and login, and offers that stream
//! to the others. No keeper waits for another one's dial, so a long lease cannot make a short
//! one expire.
//!
//! A server refuses a renewal by ending the stream. A keeper whose last renewal failed therefore
//! stays off the shared stream until one succeeds.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use quoin_proto::etcdserverpb::lease_client::LeaseClient;
use quoin_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};

use crate::Error;
use crate::connection::Connection;
use crate::retry::{Core, Repeat, within};
use crate::task::{OwnedTask, lock};

/// When the request was sent, and its reply. The time to live began anew no earlier.
pub(super) type Renewal = (Instant, LeaseKeepAliveResponse);

/// The stream that renewals go to. The keepers own it, so it closes with the last of them.
#[derive(Debug, Default)]
pub(crate) struct RenewalStreams(Mutex<Weak<Stream>>);

/// Renews one lease.
#[derive(Debug)]
pub(super) struct Renewer {
    core: Arc<Core>,
    id: i64,
    /// Keeps the shared stream open between renewals.
    stream: Option<Arc<Stream>>,
    has_failed: bool,
}

#[derive(Debug)]
struct Stream {
    connection: Connection,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    waiters: Arc<Waiters>,
    /// One permit per entry of `waiters`.
    room: Arc<Semaphore>,
    _reader: OwnedTask,
}

/// Unanswered renewals by lease, oldest first; `None` once the stream has ended.
type Waiters = Mutex<Option<HashMap<i64, VecDeque<Waiter>>>>;

/// Stays until the reply comes, even if its keeper is dropped.
type Waiter = (
    oneshot::Sender<LeaseKeepAliveResponse>,
    OwnedSemaphorePermit,
);

/// Renews a lease once, on a stream of its own.
pub(super) async fn renew_alone(
    core: &Core,
    id: i64,
    timeout: Option<Duration>,
) -> Result<Renewal, Error> {
    alive(id, Stream::open(core, id, timeout, None).await?.1)
}

impl Renewer {
    pub(super) fn new(core: Arc<Core>, id: i64) -> Self {
        Self {
            core,
            id,
            stream: None,
            has_failed: false,
        }
    }

    /// Renews the lease within the request timeout. A member may take up to `limit` to answer.
    pub(super) async fn renew(&mut self, limit: Option<Duration>) -> Result<Renewal, Error> {
        let request_timeout = self.core.config.request_timeout;
        let mut left = request_timeout;
        let shared = usable(&lock(&self.core.renewal_streams.0));
        if let Some(stream) = shared.filter(|_| !self.has_failed) {
            let half = request_timeout.map(|limit| limit / 2);
            let wait = limit.into_iter().chain(half).min().unwrap_or(Duration::MAX);
            let renewal = self
                .core
                .balancer
                .attend_at(&stream.connection, stream.renew(self.id));
            match timeout(wait, renewal).await.map(Option::flatten) {
                Ok(Some(renewal)) => {
                    self.stream = Some(stream);
                    return alive(self.id, renewal);
                }
                Ok(None) => {}
                Err(_) => {
                    self.core.balancer.failed(&stream.connection);
                    lock(&stream.waiters).take();
                    left = request_timeout.map(|limit| limit.saturating_sub(wait));
                }
            }
        }
        self.has_failed = true;
        let (own, renewal) = Stream::open(&self.core, self.id, left, limit).await?;
        self.has_failed = false;
        let mut slot = lock(&self.core.renewal_streams.0);
        let stream = usable(&slot).unwrap_or_else(|| Arc::new(own));
        *slot = Arc::downgrade(&stream);
        self.stream = Some(stream);
        alive(self.id, renewal)
    }
}

impl Stream {
    /// Opens a stream with a renewal of `id` within `timeout`, and `limit` for each member.
    async fn open(
        core: &Core,
        id: i64,
        timeout: Option<Duration>,
        limit: Option<Duration>,
    ) -> Result<(Self, Renewal), Error> {
        let receive_max = core.config.receive_bytes_max;
        let request = LeaseKeepAliveRequest { id };
        let call = core.answer(Repeat::Always, timeout, request, move |channel, request| {
            let sent_at = Instant::now();
            within(limit, async move {
                let (requests, queue) = mpsc::channel(REQUESTS_COUNT_MAX);
                let request = request.map(|first| {
                    // A new queue has room.
                    let _ = requests.try_send(first);
                    ReceiverStream::new(queue)
                });
                let mut client = LeaseClient::new(channel).max_decoding_message_size(receive_max);
                let mut replies = client.lease_keep_alive(request).await?.into_inner();
                let reply = replies.message().await?;
                let reply = reply.ok_or_else(|| Status::unavailable("stream ended"))?;
                Ok(Response::new((requests, replies, (sent_at, reply))))
            })
        });
        let answer = call.await?;
        let (requests, replies, renewal) = answer.reply;
        let waiters = Arc::new(Mutex::new(Some(HashMap::new())));
        let stream = Self {
            connection: answer.connection,
            requests,
            _reader: OwnedTask::spawn(read(replies, CloseOnDrop(waiters.clone()))),
            waiters,
            room: Arc::new(Semaphore::new(REQUESTS_COUNT_MAX)),
        };
        Ok((stream, renewal))
    }

    /// `None` if the stream ends before it answers.
    async fn renew(&self, id: i64) -> Option<Renewal> {
        let room = self.room.clone().acquire_owned().await.ok()?;
        let permit = self.requests.reserve().await.ok()?;
        let (reply_tx, reply) = oneshot::channel();
        let sent_at = Instant::now();
        {
            let mut waiters = lock(&self.waiters);
            waiters
                .as_mut()?
                .entry(id)
                .or_default()
                .push_back((reply_tx, room));
            permit.send(LeaseKeepAliveRequest { id });
        }
        Some((sent_at, reply.await.ok()?))
    }
}

/// Marks the stream as ended when its reader returns or is dropped with its runtime.
struct CloseOnDrop(Arc<Waiters>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        lock(&self.0).take();
    }
}

/// Hands each reply to the oldest waiter for its lease.
async fn read(mut replies: Streaming<LeaseKeepAliveResponse>, guard: CloseOnDrop) {
    while let Ok(Some(reply)) = replies.message().await {
        let mut waiters = lock(&guard.0);
        let Some(waiters) = waiters.as_mut() else {
            return;
        };
        let mut queue = waiters.remove(&reply.id).unwrap_or_default();
        if let Some((waiter, _room)) = queue.pop_front() {
            // A keeper that was dropped needs no reply.
            let _ = waiter.send(reply);
        }
        if !queue.is_empty() {
            waiters.insert(reply.id, queue);
        }
    }
}

/// The stream in `slot`, if it is open and at the member that calls go to.
fn usable(slot: &Weak<Stream>) -> Option<Arc<Stream>> {
    let stream = slot.upgrade()?;
    let is_open = lock(&stream.waiters).is_some();
    (is_open && !stream.connection.is_left()).then_some(stream)
}

fn alive(id: i64, renewal: Renewal) -> Result<Renewal, Error> {
    match renewal.1.ttl {
        ..=0 => Err(Error::LeaseExpired { id }),
        _ => Ok(renewal),
    }
}

/// Unanswered renewals of one stream. Further keepers wait for room, and open a new stream when
/// that takes as long as a late reply.
const REQUESTS_COUNT_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::task::unconstrained;

    use super::*;
    use crate::tests::fake::{Cluster, Member};

    #[tokio::test]
    async fn abandoned_renewals_do_not_pile_up_at_a_member_that_never_answers() {
        let member = Member::start(&Cluster::new()).await;
        let client = crate::Client::new(crate::Config::new([member.endpoint()])).unwrap();
        let (requests, mut queue) = mpsc::channel(1);
        let stream = Stream {
            connection: client.core.balancer.connection().await.unwrap(),
            requests,
            waiters: Arc::new(Mutex::new(Some(HashMap::new()))),
            room: Arc::new(Semaphore::new(3)),
            _reader: OwnedTask::spawn(async {}),
        };
        let mut sent_count = 0;
        for _ in 0..10 {
            assert!(unconstrained(stream.renew(7)).now_or_never().is_none());
            sent_count += usize::from(queue.try_recv().is_ok());
        }
        assert_eq!(sent_count, 3);
        lock(&stream.waiters).take();
        assert!(stream.renew(7).await.is_none());
    }
}
