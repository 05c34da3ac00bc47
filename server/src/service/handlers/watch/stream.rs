//! One watch call: requests in, responses out, no task of its own.
//!
//! The transport polls for responses while the client's window has room; this
//! stream uses the same polls to read requests and to notice its end. Nearly
//! every wake-up is for new events, so everything else is looked at only after
//! its own waker has fired ([`InputSignal`]): delivering an event costs neither
//! a look at the request side nor a timer.
//!
//! A client that closes its side still gets events; one that does not read is
//! not polled, and its watchers fall behind within bounds.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use quoin_base::key_range::KeyRange;
use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use quoin_state::agreement::Quarantine;
use quoin_state::watch::{Refusal, StreamError, WatchStream};
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Code, Status};

use super::response::Output;
use super::service::MakeHeader;
use super::{request, response};
use crate::service::status;

/// The permissions of a stream's caller.
pub(super) trait Permit: Send {
    /// Checks the caller's credential and permission for a new watcher.
    fn create(&mut self, range: &KeyRange) -> Result<(), Status>;

    /// Checks that the caller may still read the range of a running watcher.
    fn deliver(&mut self, range: &KeyRange) -> Result<(), Status>;

    /// Ready once for each change of the auth state.
    fn poll_changed(&mut self, context: &mut Context<'_>) -> Poll<()>;
}

/// What ends a stream from the server's side.
pub(super) struct Ends {
    /// The member is shutting down.
    pub(super) closed: CancellationToken,
    /// The leader was lost; None for a client that does not mind.
    pub(super) leader_lost: Option<CancellationToken>,
    /// The state of this member turned out to be wrong.
    pub(super) quarantine: Quarantine,
    /// The cluster is seeded anew, or deposed by its standby.
    pub(super) moved: BoxFuture<'static, Status>,
}

/// The responses of one call, driven by its requests `R`.
pub(super) struct ResponseStream<R> {
    watch: WatchStream,
    header: MakeHeader,
    permit: Box<dyn Permit>,
    /// None after the client has closed its side.
    requests: Option<R>,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    leader_lost: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    quarantined: Pin<Box<dyn Future<Output = Status> + Send>>,
    /// Runs while a watcher wants signs of life.
    ticks: Option<Interval>,
    tick_interval: Duration,
    signal: Arc<InputSignal>,
    /// Requests were left unread because the queue was full.
    is_input_held_back: bool,
    /// The auth state changed, and idle watchers were not checked since.
    is_recheck_due: bool,
    /// Runs from an unreadable record to the end of the stream.
    failing: Option<Pin<Box<Sleep>>>,
}

/// Remembers that one of the inputs has something, and wakes the stream's task.
#[derive(Debug)]
struct InputSignal {
    is_raised: AtomicBool,
    task: AtomicWaker,
}

async fn quarantined(quarantine: Quarantine, moved: BoxFuture<'static, Status>) -> Status {
    tokio::select! {
        biased;
        () = quarantine.active() => status::quarantined(quarantine.divergence()),
        status = moved => status,
    }
}

/// Requests read in one poll, before responses get their turn.
const REQUESTS_PER_POLL: usize = 128;
/// etcd's Go client resumes a failed stream at once, and meets the same damage again.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);

impl<R> ResponseStream<R>
where
    R: Stream<Item = Result<WatchRequest, Status>> + Unpin,
{
    pub(super) fn new(
        requests: R,
        watch: WatchStream,
        header: MakeHeader,
        permit: Box<dyn Permit>,
        ends: Ends,
        tick_interval: Duration,
    ) -> Self {
        let signal = InputSignal {
            is_raised: AtomicBool::new(true),
            task: AtomicWaker::new(),
        };
        Self {
            watch,
            header,
            permit,
            requests: Some(requests),
            closed: Box::pin(ends.closed.cancelled_owned()),
            leader_lost: ends
                .leader_lost
                .map(|lost| Box::pin(lost.cancelled_owned())),
            quarantined: Box::pin(quarantined(ends.quarantine, ends.moved)),
            ticks: None,
            tick_interval,
            signal: Arc::new(signal),
            is_input_held_back: false,
            is_recheck_due: false,
            failing: None,
        }
    }

    /// The next output, with at most `chunk_bytes_max` of events; an error ends the call.
    pub(super) fn poll_output(
        &mut self,
        context: &mut Context<'_>,
        chunk_bytes_max: usize,
    ) -> Poll<Result<Output, Status>> {
        if let Some(pause) = &mut self.failing {
            ready!(pause.as_mut().poll(context));
            return Poll::Ready(Err(status::internal(&StreamError::Unreadable)));
        }
        self.signal.task.register(context.waker());
        if (self.signal.is_raised.swap(false, Ordering::AcqRel) || self.may_read_again())
            && let Poll::Ready(status) = self.poll_inputs()
        {
            return Poll::Ready(Err(status));
        }
        let mut permit = |range: &KeyRange| {
            let permitted = self.permit.deliver(range);
            permitted.map_err(|denied| response::denial(&denied))
        };
        let (watch, waker) = (&mut self.watch, context.waker());
        let Poll::Ready(next) = watch.poll_permitted(waker, chunk_bytes_max, &mut permit) else {
            if self.is_recheck_due && watch.is_idle() && !watch.is_hub_busy(waker) {
                self.is_recheck_due = false;
                // A cancellation that this queues wakes the task.
                watch.revoke_unless(&mut permit);
            }
            if self.may_read_again() {
                self.signal.wake_by_ref();
            }
            return Poll::Pending;
        };
        Poll::Ready(match next {
            Ok(response) => Ok(response::output(response, &self.header)),
            Err(StreamError::Unreadable) => {
                self.failing = Some(Box::pin(sleep(UNREADABLE_PAUSE)));
                return self.poll_output(context, chunk_bytes_max);
            }
            Err(error) => Err(status::watch_interrupted(&error)),
        })
    }

    /// Whether requests were held back, and have room now.
    fn may_read_again(&self) -> bool {
        self.is_input_held_back && self.watch.has_room()
    }

    /// Looks at every input; ready with the status that ends the stream.
    fn poll_inputs(&mut self) -> Poll<Status> {
        let waker = Waker::from(Arc::clone(&self.signal));
        let mut context = Context::from_waker(&waker);
        if self.closed.as_mut().poll(&mut context).is_ready() {
            return Poll::Ready(status::stopped());
        }
        if let Some(lost) = &mut self.leader_lost
            && lost.as_mut().poll(&mut context).is_ready()
        {
            return Poll::Ready(status::no_leader());
        }
        if let Poll::Ready(status) = self.quarantined.as_mut().poll(&mut context) {
            return Poll::Ready(status);
        }
        self.is_input_held_back = false;
        if self.watch.is_hub_busy(&waker) {
            return Poll::Pending;
        }
        if let Poll::Ready(status) = self.poll_requests(&mut context) {
            return Poll::Ready(status);
        }
        self.poll_ticks(&mut context);
        while self.permit.poll_changed(&mut context).is_ready() {
            self.is_recheck_due = true;
        }
        Poll::Pending
    }

    fn poll_requests(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        for _ in 0..REQUESTS_PER_POLL {
            let Some(requests) = &mut self.requests else {
                return Poll::Pending;
            };
            if !self.watch.has_room() {
                self.is_input_held_back = true;
                return Poll::Pending;
            }
            match ready!(Pin::new(requests).poll_next(context)) {
                Some(Ok(request)) => self.handle_request(request),
                Some(Err(error)) => return Poll::Ready(request_error(error)),
                None => self.requests = None,
            }
        }
        // There may be more: come back after some responses.
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_ticks(&mut self, context: &mut Context<'_>) {
        if !self.watch.wants_ticks() {
            self.ticks = None;
            return;
        }
        let period = self.tick_interval;
        let ticks = self.ticks.get_or_insert_with(|| {
            let mut ticks = interval_at(Instant::now() + period, period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        });
        while ticks.poll_tick(context).is_ready() {
            self.watch.tick();
        }
    }

    fn handle_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(&request),
            Some(RequestUnion::CancelRequest(request)) => self.watch.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.watch.request_progress(),
            None => {}
        }
    }

    fn create(&mut self, request: &WatchCreateRequest) {
        let wish = request::create(request);
        match self.permit.create(&wish.range) {
            Ok(()) => self.watch.create(wish),
            Err(denied) => self
                .watch
                .refuse(Refusal::Denied(response::denial(&denied))),
        }
    }
}

impl<R> fmt::Debug for ResponseStream<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseStream")
            .field("watch", &self.watch)
            .finish_non_exhaustive()
    }
}

impl Wake for InputSignal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_raised.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// The status for a request side that failed: the client went away, or sent
/// what cannot be read.
fn request_error(error: Status) -> Status {
    if error.code() == Code::Cancelled {
        return status::watch_canceled();
    }
    error
}
