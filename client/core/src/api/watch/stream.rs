//! Watch streams: opening one, sharing it, and the task that reads it.
//!
//! Every stream demands a leader, so a member that is cut off from the quorum ends it. The
//! subscriptions own their stream, and it closes with the last of them.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use quoin_proto::etcdserverpb::watch_client::WatchClient;
use quoin_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

use super::history::Witness;
use super::routes::{End, Inbox, Item, REFRESH_INTERVAL, REQUESTS_COUNT_MAX, RETRY_PAUSE, Routes};
use crate::connection::Connection;
use crate::endpoint::Balancer;
use crate::retry::{Core, Repeat, demand_leader, within};
use crate::task::{OwnedTask, lock};
use crate::token::Generation;
use crate::{Error, oversize};

/// A stream cannot tell an idle or a busy member from one that hangs or lags.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The stream that new watchers join. Locked while one is opened, so that watchers which resume
/// together open one stream.
#[derive(Debug, Default)]
pub(crate) struct WatchStreams(tokio::sync::Mutex<Weak<Stream>>);

/// One watcher's place on a stream. Dropping it cancels the watcher at the server.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) stream: Arc<Stream>,
    inbox: Inbox,
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) connection: Connection,
    pub(super) witness: Witness,
    /// The token that it was opened with.
    pub(super) generation: Generation,
    state: Arc<State>,
    _reader: OwnedTask,
}

/// Shared with the reader.
#[derive(Debug)]
struct State {
    routes: Mutex<Routes>,
    /// A user has asked for progress.
    asked: Notify,
    /// The stream has one watcher, whose full queue may stop the reader.
    is_private: bool,
}

impl Subscription {
    /// Creates a watcher on the shared stream, or on a private one.
    pub(super) async fn open(
        core: &Core,
        request: WatchCreateRequest,
        is_private: bool,
    ) -> Result<Self, Error> {
        oversize::check(&request, core.config.send_bytes_max)
            .map_err(|status| Error::from_status("", status))?;
        if is_private {
            return Self::on_new_stream(core, request, true).await;
        }
        let mut slot = core.watch_streams.0.lock().await;
        // At the member that calls go to, so that "from now" is after the client's own writes.
        if let Some(stream) = slot.upgrade()
            && !stream.connection.is_left()
            && let Some(inbox) = stream.attach(&request)
        {
            return Ok(Self { stream, inbox });
        }
        let subscription = Self::on_new_stream(core, request, false).await?;
        *slot = Arc::downgrade(&subscription.stream);
        Ok(subscription)
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Item, End> {
        let item = self.inbox.items.recv().await;
        item.ok_or_else(|| (self.inbox.end.get().cloned()).unwrap_or(End::Broken(Error::Closed)))
    }

    pub(super) fn request_progress(&self) {
        let state = &self.stream.state;
        lock(&state.routes).ask(self.inbox.id, Instant::now());
        state.asked.notify_one();
    }

    /// Keeps new watchers off this stream.
    pub(super) fn retire_stream(&self) {
        lock(&self.stream.state.routes).is_open = false;
    }

    /// Returns once a member has answered the create request. Half of the request timeout is
    /// kept for another member.
    async fn on_new_stream(
        core: &Core,
        request: WatchCreateRequest,
        is_private: bool,
    ) -> Result<Self, Error> {
        let receive_max = core.config.receive_bytes_max;
        let limit = core.config.request_timeout.map(|limit| limit / 2);
        let open = core.answer(
            Repeat::Always,
            None,
            request,
            move |channel, request| async move {
                let (requests, queue) = mpsc::channel(REQUESTS_COUNT_MAX);
                let (mut metadata, extensions, create) = request.into_parts();
                demand_leader(&mut metadata);
                let mut routes = Routes::new(requests);
                let inbox = routes.attach(create);
                let queue = ReceiverStream::new(queue);
                let request = tonic::Request::from_parts(metadata, extensions, queue);
                let mut client = WatchClient::new(channel).max_decoding_message_size(receive_max);
                let response = within(limit, client.watch(request)).await;
                let response = response.map_err(oversize::classify_watch)?;
                Ok(response.map(|responses| (responses, routes, inbox)))
            },
        );
        let answer = open.await?;
        let (responses, routes, inbox) = answer.reply;
        let state = Arc::new(State {
            routes: Mutex::new(routes),
            asked: Notify::new(),
            is_private,
        });
        let guard = FailOnDrop {
            state: state.clone(),
            connection: answer.connection.clone(),
        };
        let stream = Arc::new(Stream {
            connection: answer.connection,
            witness: Witness::default(),
            generation: answer.generation,
            _reader: OwnedTask::spawn(read(responses, guard, core.balancer.clone())),
            state,
        });
        Ok(Self { stream, inbox })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        lock(&self.stream.state.routes).evict(self.inbox.id);
    }
}

impl Stream {
    fn attach(&self, request: &WatchCreateRequest) -> Option<Inbox> {
        let mut routes = lock(&self.state.routes);
        routes.has_room().then(|| routes.attach(request.clone()))
    }
}

/// Makes the watchers resume if the reader is dropped with its runtime, which may not be theirs.
struct FailOnDrop {
    state: Arc<State>,
    connection: Connection,
}

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        let status = Status::unavailable("the reader of the stream has stopped");
        lock(&self.state.routes).fail(&Error::from_status(self.connection.endpoint(), status));
    }
}

async fn read(mut responses: Streaming<WatchResponse>, guard: FailOnDrop, balancer: Arc<Balancer>) {
    let state = &guard.state;
    let mut timer = std::pin::pin!(sleep(REFRESH_INTERVAL));
    let mut probe = std::pin::pin!(sleep(PROBE_INTERVAL));
    let mut left = std::pin::pin!(guard.connection.left());
    let status = loop {
        let pause = tokio::select! {
            message = responses.message() => match message {
                Ok(Some(response)) => {
                    state.deliver(response).await;
                    continue;
                }
                Ok(None) => break Status::unavailable("stream ended"),
                Err(status) => break oversize::classify_watch(status),
            },
            () = &mut left => break Status::unavailable("the client has left this member"),
            () = &mut probe => {
                balancer.suspect();
                probe.set(sleep(PROBE_INTERVAL));
                continue;
            }
            () = state.asked.notified() => {
                RETRY_PAUSE.min(timer.deadline().saturating_duration_since(Instant::now()))
            }
            () = &mut timer => lock(&state.routes).tick(Instant::now()),
        };
        timer.as_mut().reset(Instant::now() + pause);
    };
    lock(&state.routes).fail(&Error::from_status(guard.connection.endpoint(), status));
}

impl State {
    async fn deliver(&self, response: WatchResponse) {
        let overflow = lock(&self.routes).handle(response, Instant::now());
        let Some((id, queue, item)) = overflow else {
            return;
        };
        if self.is_private {
            // A watcher that was dropped needs no response.
            let _ = queue.send(item).await;
            return;
        }
        // The watcher's task may only not have run yet. To wait for longer would slow all
        // watchers down to the pace of this one.
        tokio::task::yield_now().await;
        if queue.try_send(item).is_err() {
            lock(&self.routes).evict(id);
        }
    }
}
