//! Which watcher each response of a stream belongs to. No I/O; the time is an argument.
//!
//! A progress request concerns the whole stream, and the server answers it only if every watcher
//! has caught up. The stream sends one at intervals, so that an idle watcher resumes from a
//! recent revision and not from one that was compacted long ago. Users see only the answers that
//! they asked for.
//!
//! Invariant: a watcher that replays history is never credited with an answer to a request from
//! before its creation, which etcd may send after the confirmation. It would skip events.
//!
//! The queue of requests keeps room for the cancellation of every watcher. When the rest is full,
//! new watchers go to a new stream, and progress requests wait for a later tick.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::Instant;

use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_proto::etcdserverpb::{
    ResponseHeader, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};

use super::QUEUE_COUNT_MAX;
use crate::Error;

/// What a stream hands to a watcher.
#[derive(Debug)]
pub(super) enum Item {
    Response(WatchResponse),
    /// Everything up to this header's revision has been handed over.
    Synced(ResponseHeader),
}

/// Why a stream hands a watcher nothing more.
#[derive(Clone, Debug)]
pub(super) enum End {
    /// The stream has ended.
    Broken(Error),
    /// The watcher must go on in a private stream.
    Evicted,
}

/// A watcher's end of its route.
#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) id: i64,
    pub(super) items: mpsc::Receiver<Item>,
    /// Set before `items` closes.
    pub(super) end: Arc<OnceLock<End>>,
}

/// The watchers of one stream.
#[derive(Debug)]
pub(super) struct Routes {
    /// Has at least one free slot per route.
    requests: mpsc::Sender<WatchRequest>,
    routes: HashMap<i64, Route>,
    /// Ids whose create request is unanswered, oldest first; no more than `requests` holds.
    pending: VecDeque<i64>,
    /// Counts from 0 as a server does, because etcd's proxy ignores the id of a request.
    next_id: i64,
    /// Whether new watchers may join.
    pub(super) is_open: bool,
    /// The highest revision in any response.
    revision: i64,
    /// Progress requests without an answer. The server drops a request without a word, so this
    /// is an upper limit of the answers to come; [`Quiet`] brings it back to 0.
    unanswered_count: usize,
    /// When the last progress request was sent, if no answer has come since.
    waiting_since: Option<Instant>,
    quiet: Quiet,
}

/// Detects that no progress answer is under way: an answer, then silence, then a single request
/// with a prompt answer. Age alone proves nothing, since an answer can sit behind many events.
#[derive(Clone, Copy, Debug)]
enum Quiet {
    No,
    /// The last message in either direction was a progress answer, at this time.
    Since(Instant),
    /// After [`QUIET_MIN`] of that, one progress request was sent at this time.
    Probed(Instant),
}

#[derive(Debug)]
struct Route {
    items: mpsc::Sender<Item>,
    end: Arc<OnceLock<End>>,
    start_revision: i64,
    /// The store's revision at the confirmation; `None` before it.
    created_at: Option<i64>,
    /// Progress answers to come that may belong to requests from before the creation.
    earlier_count: usize,
    ask: Option<Ask>,
}

/// A user's request for progress.
#[derive(Clone, Copy, Debug)]
struct Ask {
    /// When the user last asked.
    at: Instant,
    /// Answers to skip, because their requests were under way already.
    stale_count: usize,
}

impl Routes {
    pub(super) fn new(requests: mpsc::Sender<WatchRequest>) -> Self {
        Self {
            requests,
            routes: HashMap::new(),
            pending: VecDeque::new(),
            next_id: 0,
            is_open: true,
            revision: 0,
            unanswered_count: 0,
            waiting_since: None,
            quiet: Quiet::No,
        }
    }

    /// Whether one more watcher may join.
    pub(super) fn has_room(&self) -> bool {
        self.is_open && self.free_count() >= 2 && self.pending.len() < self.requests.max_capacity()
    }

    /// Adds a watcher and sends its create request. Needs [`Routes::has_room`].
    pub(super) fn attach(&mut self, mut request: WatchCreateRequest) -> Inbox {
        let id = self.next_id;
        self.next_id += 1;
        let (items_tx, items) = mpsc::channel(QUEUE_COUNT_MAX);
        let end = Arc::new(OnceLock::new());
        let route = Route {
            items: items_tx,
            end: end.clone(),
            start_revision: request.start_revision,
            created_at: None,
            earlier_count: self.unanswered_count,
            ask: None,
        };
        self.routes.insert(id, route);
        self.pending.push_back(id);
        request.watch_id = id;
        self.send(RequestUnion::CreateRequest(request));
        Inbox { id, items, end }
    }

    /// Removes a watcher and cancels it at the server.
    pub(super) fn evict(&mut self, watch_id: i64) {
        if let Some(route) = self.routes.remove(&watch_id) {
            let _ = route.end.set(End::Evicted);
            self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
        }
    }

    /// The stream has ended with `error`.
    pub(super) fn fail(&mut self, error: &Error) {
        self.is_open = false;
        for (_, route) in self.routes.drain() {
            let _ = route.end.set(End::Broken(error.clone()));
        }
    }

    /// Asks for progress on behalf of a watcher's user.
    pub(super) fn ask(&mut self, id: i64, now: Instant) {
        let is_first = !self.is_asked(now);
        let stale_count = self.unanswered_count.min(IN_FLIGHT_COUNT_MAX);
        if let Some(route) = self.routes.get_mut(&id) {
            // Asking again and again must not put the answer off for ever.
            let at = now;
            route.ask.get_or_insert(Ask { at, stale_count }).at = now;
        }
        if is_first {
            self.request_progress(now);
        }
    }

    /// Routes a response. Returns it with its watcher's queue if that is full.
    pub(super) fn handle(
        &mut self,
        response: WatchResponse,
        now: Instant,
    ) -> Option<(i64, mpsc::Sender<Item>, Item)> {
        let (id, revision) = (response.watch_id, response.header.map_or(0, |h| h.revision));
        self.revision = self.revision.max(revision);
        let quiet = std::mem::replace(&mut self.quiet, Quiet::No);
        if response.created && response.canceled {
            self.handle_refusal(&response);
            return None;
        }
        if id == WHOLE_STREAM && !response.canceled {
            let is_last = matches!(quiet, Quiet::Probed(at) if now < at + QUIET_MIN);
            self.handle_progress(&response, is_last, now);
            return None;
        }
        if response.created
            && let Some(position) = self.pending.iter().position(|pending| *pending == id)
        {
            self.pending.remove(position);
        }
        let route = self.routes.get_mut(&id)?;
        if response.created {
            route.created_at = Some(revision);
        }
        match route.items.try_send(Item::Response(response)) {
            Err(TrySendError::Full(item)) => Some((id, route.items.clone(), item)),
            Ok(()) | Err(TrySendError::Closed(_)) => None,
        }
    }

    /// Sends a progress request if one is due. Returns the time until the next call.
    pub(super) fn tick(&mut self, now: Instant) -> Duration {
        let is_asked = self.is_asked(now);
        let pause = if is_asked {
            RETRY_PAUSE
        } else {
            REFRESH_INTERVAL
        };
        match self.waiting_since {
            Some(since) if now < since + RETRY_PAUSE => return RETRY_PAUSE,
            // A watcher that starts in the future keeps the server from answering. One that
            // starts at the next revision does so only until the next write.
            Some(_) if self.routes.len() > 1 => {
                let start_max = self.revision + i64::from(!is_asked);
                let future = self.routes.iter().filter(|(_, route)| {
                    route.created_at.is_some() && route.start_revision > start_max
                });
                let future: Vec<_> = future.map(|(id, _)| *id).collect();
                future.into_iter().for_each(|id| self.evict(id));
            }
            _ => {}
        }
        self.request_progress(now);
        pause
    }

    /// Whether a user has asked lately. An older request waits for the stream's own ones.
    fn is_asked(&self, now: Instant) -> bool {
        let mut asks = self.routes.values().filter_map(|route| route.ask);
        asks.any(|ask| now < ask.at + REFRESH_INTERVAL)
    }

    /// Free slots in the queue of requests, without those kept for cancellations.
    fn free_count(&self) -> usize {
        self.requests.capacity().saturating_sub(self.routes.len())
    }

    /// A refusal has no id: it answers the oldest create request. The stream takes no more
    /// watchers, because its token may have expired, and a proxy's ids are now off by one.
    fn handle_refusal(&mut self, refusal: &WatchResponse) {
        self.is_open = false;
        let is_of_token = super::resume::cancellation(refusal.clone()).is_of_token();
        for (position, id) in std::mem::take(&mut self.pending).into_iter().enumerate() {
            if let Some(route) = self.routes.get(&id)
                && (position == 0 || is_of_token)
            {
                // The queue of an unconfirmed watcher is empty.
                let _ = route.items.try_send(Item::Response(refusal.clone()));
            }
            self.evict(id);
        }
    }

    /// `is_last`: no other answer is under way.
    fn handle_progress(&mut self, answer: &WatchResponse, is_last: bool, now: Instant) {
        let revision = answer.header.map_or(0, |header| header.revision);
        self.unanswered_count = match is_last {
            true => 0,
            false => self.unanswered_count.saturating_sub(1),
        };
        self.waiting_since = None;
        self.quiet = Quiet::Since(now);
        let mut is_wanted_again = false;
        for route in self.routes.values_mut() {
            is_wanted_again |= route.handle_progress(answer, revision);
            route.earlier_count = route.earlier_count.min(self.unanswered_count);
        }
        if is_wanted_again {
            self.request_progress(now);
        }
    }

    fn request_progress(&mut self, now: Instant) {
        if self.free_count() == 0 {
            return;
        }
        self.quiet = match self.quiet {
            Quiet::Since(at) if now >= at + QUIET_MIN => Quiet::Probed(now),
            _ => Quiet::No,
        };
        self.unanswered_count += 1;
        self.waiting_since = Some(now);
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    fn send(&self, request: RequestUnion) {
        let request_union = Some(request);
        // Callers have made sure of room. If the stream has ended, its reader tells every watcher.
        let _ = self.requests.try_send(WatchRequest { request_union });
    }
}

impl Route {
    /// Returns whether the user waits for a later answer.
    fn handle_progress(&mut self, answer: &WatchResponse, revision: i64) -> bool {
        let may_be_earlier = self.earlier_count > 0;
        self.earlier_count = self.earlier_count.saturating_sub(1);
        let Some(created_at) = self.created_at else {
            return false;
        };
        // An earlier request is answered with a revision up to `created_at`.
        if may_be_earlier && self.start_revision != 0 && revision <= created_at {
            return self.ask.is_some();
        }
        match &mut self.ask {
            Some(ask) if ask.stale_count > 0 => {
                ask.stale_count -= 1;
                return true;
            }
            Some(_) => {
                let sent = self.items.try_send(Item::Response(answer.clone()));
                self.ask.take_if(|_| sent.is_ok());
            }
            // Must not take the room of events.
            None if self.items.capacity() == QUEUE_COUNT_MAX => {
                let _ = self
                    .items
                    .try_send(Item::Synced(answer.header.unwrap_or_default()));
            }
            None => {}
        }
        false
    }
}

/// The id in the answer to a progress request.
pub(super) const WHOLE_STREAM: i64 = -1;
/// Between the stream's own progress requests. Compaction keeps minutes of history.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Before a user's progress request is repeated; etcd syncs watchers every 100 ms.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Requests that wait for the transport, plus the watchers of the stream.
pub(super) const REQUESTS_COUNT_MAX: usize = 32 * 1024;
/// Far above a round trip: a server that has sent nothing for this long has nothing queued.
const QUIET_MIN: Duration = Duration::from_secs(1);
/// The stream's own progress request, and one for users.
const IN_FLIGHT_COUNT_MAX: usize = 2;

#[cfg(test)]
mod tests {
    use quoin_proto::etcdserverpb::ResponseHeader;

    use super::*;

    fn response(watch_id: i64, revision: i64) -> WatchResponse {
        let header = ResponseHeader {
            revision,
            ..ResponseHeader::default()
        };
        WatchResponse {
            header: Some(header),
            watch_id,
            ..WatchResponse::default()
        }
    }

    /// A watcher that the server has confirmed at revision 10.
    fn confirmed(routes: &mut Routes, start_revision: i64) -> Inbox {
        let mut inbox = routes.attach(crate::Watch::key("k").start_revision(start_revision).0);
        let created = WatchResponse {
            created: true,
            ..response(inbox.id, 10)
        };
        routes.handle(created, Instant::now());
        inbox.items.try_recv().unwrap();
        inbox
    }

    fn routes() -> Routes {
        Routes::new(mpsc::channel(REQUESTS_COUNT_MAX).0)
    }

    #[test]
    fn progress_from_before_a_watcher_does_not_skip_its_history() {
        let (mut routes, now) = (routes(), Instant::now());
        let mut idle = confirmed(&mut routes, 0);
        routes.tick(now);
        let mut replaying = confirmed(&mut routes, 2);
        routes.handle(response(WHOLE_STREAM, 10), now);
        assert!(matches!(idle.items.try_recv(), Ok(Item::Synced(it)) if it.revision == 10));
        assert!(replaying.items.is_empty());
        routes.tick(now + REFRESH_INTERVAL);
        routes.handle(response(WHOLE_STREAM, 10), now);
        assert!(matches!(replaying.items.try_recv(), Ok(Item::Synced(it)) if it.revision == 10));
    }

    #[test]
    fn a_user_gets_the_answer_to_a_request_made_after_asking() {
        let (mut routes, now) = (routes(), Instant::now());
        let mut asking = confirmed(&mut routes, 0);
        routes.tick(now);
        routes.ask(asking.id, now);
        for revision in [10, 11] {
            routes.handle(response(WHOLE_STREAM, revision), now);
        }
        let item = asking.items.try_recv().unwrap();
        assert!(matches!(item, Item::Response(answer) if answer == response(WHOLE_STREAM, 11)));
    }

    #[test]
    fn a_watcher_in_the_future_is_evicted_once_it_blocks_progress() {
        let (mut routes, now) = (routes(), Instant::now());
        let [asking, next, far] = [0, 11, 99].map(|start| confirmed(&mut routes, start));
        let evicted = || [&asking, &next, &far].map(|inbox| inbox.end.get().is_some());
        routes.tick(now);
        assert_eq!(evicted(), [false; 3]);
        let later = now + REFRESH_INTERVAL;
        routes.tick(later);
        assert_eq!(evicted(), [false, false, true]);
        routes.ask(asking.id, later);
        routes.tick(later + RETRY_PAUSE);
        assert_eq!(evicted(), [false, true, true]);
    }

    #[test]
    fn a_user_is_answered_however_long_the_server_takes() {
        let (mut routes, now) = (routes(), Instant::now());
        let mut asking = confirmed(&mut routes, 2);
        routes.ask(asking.id, now);
        let later = now + 2 * REFRESH_INTERVAL;
        assert_eq!(routes.tick(later), REFRESH_INTERVAL);
        routes.handle(response(WHOLE_STREAM, 10), later);
        assert!(matches!(asking.items.try_recv(), Ok(Item::Response(_))));
    }

    #[test]
    fn dropped_progress_requests_are_forgotten_on_a_quiet_stream_only() {
        for is_busy in [false, true] {
            let (mut routes, start) = (routes(), Instant::now());
            let first = confirmed(&mut routes, 0);
            for round in 0..100 {
                let now = start + round * REFRESH_INTERVAL;
                routes.tick(now);
                if is_busy {
                    routes.handle(response(first.id, 10), now);
                }
                if round >= 98 {
                    routes.handle(response(WHOLE_STREAM, 10), now);
                }
            }
            let mut replaying = confirmed(&mut routes, 2);
            let now = start + 100 * REFRESH_INTERVAL;
            routes.ask(replaying.id, now);
            routes.handle(response(WHOLE_STREAM, 10), now);
            assert_eq!(replaying.items.try_recv().is_ok(), !is_busy);
        }
    }

    #[test]
    fn a_stream_that_sends_nothing_fills_up_but_loses_no_cancellation() {
        let (requests, mut queue) = mpsc::channel(8);
        let (mut routes, now) = (Routes::new(requests), Instant::now());
        let attach = |_| routes.has_room().then(|| confirmed(&mut routes, 0).id);
        let ids: Vec<_> = (0..100).filter_map(attach).collect();
        assert_eq!(ids, [0, 1, 2, 3]);
        routes.tick(now);
        ids.into_iter().for_each(|id| routes.evict(id));
        assert!(!routes.has_room());
        let sent = std::iter::from_fn(|| queue.try_recv().ok()?.request_union);
        let cancels = sent.filter(|sent| matches!(sent, RequestUnion::CancelRequest(_)));
        assert_eq!(cancels.count(), 4);
        assert!(routes.has_room());
    }
}
