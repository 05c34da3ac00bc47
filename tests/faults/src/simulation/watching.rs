//! A client that watches: some keys or all, from now or from before, and goes on
//! behind what it has been told whenever it is broken off.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use prost::Message;
use quoin_proto::etcdserverpb::watch_create_request::FilterType;
use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};
use quoin_proto::mvccpb;
use quoin_proto::raw::WatchResponse as Told;
use quoin_server::service::Loopback;
use tokio::sync::mpsc;

use super::clients::Shared;
use super::hosts::Host;
use super::random::Random;
use super::wire;
use crate::checker::operation::Key;
use crate::checker::watch::{Delivered, Response};

/// What a watch was told, until compaction overtook it or the end.
pub(super) type Watched = Delivered;

/// One client.
pub(super) struct Watcher {
    shared: Arc<Shared>,
    random: Random,
    keys: std::ops::Range<Key>,
    previous: bool,
    delivered: Delivered,
    /// Everything up to this revision was told.
    told: i64,
    /// It is to begin with whatever comes next.
    begins_now: bool,
}

/// Why a watch has to be taken up again.
enum Break {
    /// The member is gone, or says nothing.
    Lost,
    /// What comes next was compacted at this revision.
    Compacted(i64),
    /// There is nothing more to come.
    Over,
}

impl Watcher {
    pub(super) fn new(shared: Arc<Shared>, mut random: Random) -> Self {
        let count = u64::from(shared.keys_count);
        let first = Key::try_from(random.below(count)).unwrap_or(0);
        let keys = match random.chance(600) {
            // Those of leases too.
            true => 0..KEYS_END,
            false => first..first + 1,
        };
        let no_put = random.chance(100);
        let delivered = Delivered {
            keys: keys.start..=keys.end - 1,
            from: 1,
            no_put,
            no_delete: !no_put && random.chance(100),
            responses: Vec::new(),
        };
        Self {
            previous: random.chance(500),
            shared,
            random,
            keys,
            delivered,
            told: 0,
            begins_now: false,
        }
    }

    pub(super) async fn run(mut self) {
        self.begin_at_will();
        loop {
            let why = match self.shared.hosts.pick(&mut self.random) {
                Some(host) => self.follow(host).await,
                None => Break::Lost,
            };
            match why {
                Break::Over => break,
                Break::Compacted(at) => self.begin_again(at),
                Break::Lost if self.random.chance(100) => {
                    // Another one, for other reasons than that.
                    self.begin_again(0);
                    self.begin_at_will();
                }
                Break::Lost => {}
            }
            Shared::pause(&mut self.random, 300).await;
        }
        self.begin_again(0);
        self.shared.watching.fetch_sub(1, Ordering::Relaxed);
    }

    /// From the beginning, from some revision of before, or from about now.
    fn begin_at_will(&mut self) {
        let newest = self.shared.oracle.called();
        let back = self.random.pick(&[0, 5, 50]).unwrap_or(0);
        self.delivered.from = match self.random.chance(300) {
            true => 2,
            false => (newest + 1 - back).max(2),
        };
        self.told = self.delivered.from - 1;
        self.begins_now = self.random.chance(400);
    }

    /// Puts what was told aside and begins at another revision.
    fn begin_again(&mut self, from: i64) {
        let responses = std::mem::take(&mut self.delivered.responses);
        let ended = Delivered {
            responses,
            ..self.delivered.clone()
        };
        self.shared.watched.lock().push(ended);
        self.delivered.from = from.max(2);
        self.told = self.delivered.from - 1;
    }

    async fn follow(&mut self, host: Host) -> Break {
        let filters = [
            (self.delivered.no_put, FilterType::Noput),
            (self.delivered.no_delete, FilterType::Nodelete),
        ];
        let filters = filters.into_iter().filter(|(is_set, _)| *is_set);
        let wish = WatchCreateRequest {
            key: wire::name(self.keys.start).into(),
            range_end: wire::name(self.keys.end).into(),
            start_revision: if self.begins_now { 0 } else { self.told + 1 },
            filters: filters.map(|(_, filter)| filter.into()).collect(),
            prev_kv: self.previous,
            ..WatchCreateRequest::default()
        };
        self.shared
            .record
            .note("watch", &[host.id, wish.start_revision.unsigned_abs()]);
        let (sender, mut told) = mpsc::unbounded_channel();
        let serving = host.runtime.spawn(serve(host.root(), wish, sender));
        let is_retired = Arc::clone(&host.is_retired);
        drop(host);
        let why = self.listen(&mut told, &is_retired).await;
        serving.abort();
        why
    }

    async fn listen(
        &mut self,
        told: &mut mpsc::UnboundedReceiver<Told>,
        is_retired: &AtomicBool,
    ) -> Break {
        let patience = Duration::from_millis(self.random.between(2000, 30_000));
        let until = tokio::time::Instant::now() + patience;
        loop {
            let end = self.shared.watch_to.load(Ordering::Relaxed);
            if end > 0 && self.told >= end {
                return Break::Over;
            }
            let next = tokio::time::timeout(SILENCE_MAX, told.recv());
            let Ok(Some(response)) = next.await else {
                return Break::Lost;
            };
            if is_retired.load(Ordering::Relaxed) {
                return Break::Lost;
            }
            match self.take(response) {
                Some(why) => return why,
                None if tokio::time::Instant::now() > until => return Break::Lost,
                None => {}
            }
        }
    }

    fn take(&mut self, response: Told) -> Option<Break> {
        let revision = response.header.map_or(0, |header| header.revision);
        let (compact_revision, is_fragment) = (response.compact_revision, response.fragment);
        if compact_revision != 0 {
            let (_, asked) = self.shared.oracle.compaction();
            if compact_revision > asked || compact_revision <= self.told + 1 {
                let told = self.told;
                self.shared.record.violated(|| {
                    format!(
                        "a watch that was told up to {told} was ended by a compaction at \
                         {compact_revision}; asked for was {asked} at most"
                    )
                });
            }
            return Some(Break::Compacted(compact_revision));
        }
        if response.canceled {
            let reason = response.cancel_reason;
            self.shared
                .record
                .violated(|| format!("a watch was refused: {reason}"));
            return Some(Break::Lost);
        }
        if response.created {
            if self.begins_now {
                // From the revision that the store had when it was asked.
                (self.begins_now, self.told) = (false, revision);
                self.delivered.from = revision + 1;
            }
            return None;
        }
        let (_, asked) = self.shared.oracle.compaction();
        let mut taken = Vec::new();
        for event in response.events {
            let event = mvccpb::Event::decode(event).ok();
            let Some(mut event) = event.as_ref().and_then(wire::event) else {
                self.shared
                    .record
                    .violated(|| "a watch was told of what nobody put".to_owned());
                return Some(Break::Lost);
            };
            // What was there before is not known any more behind a compaction.
            let is_unknown = event.previous == Some(None) && event.revision - 1 < asked;
            if !self.previous || is_unknown {
                event.previous = None;
            }
            taken.push(event);
        }
        self.shared
            .record
            .note("told", &[taken.len() as u64, revision.unsigned_abs()]);
        let last = taken.last().map_or(revision, |last| last.revision);
        self.told = self.told.max(last - i64::from(is_fragment));
        self.delivered.responses.push(Response {
            revision,
            events: taken,
            is_fragment,
        });
        None
    }
}

/// Serves a stream on its member, and asks now and then how far it is.
pub(super) async fn serve(
    client: Loopback,
    create: WatchCreateRequest,
    told: mpsc::UnboundedSender<Told>,
) {
    let ticks = tokio::time::interval(PROGRESS_EVERY);
    let progress = stream::unfold(ticks, |mut ticks| async move {
        ticks.tick().await;
        Some((
            RequestUnion::ProgressRequest(WatchProgressRequest {}),
            ticks,
        ))
    });
    let requests = stream::iter([RequestUnion::CreateRequest(create)]).chain(progress);
    let requests = requests.map(|request| WatchRequest {
        request_union: Some(request),
    });
    let Ok(mut responses) = client.stream("/etcdserverpb.Watch/Watch", requests).await else {
        return;
    };
    // A client that went away does not want to know.
    while let Ok(Some(response)) = responses.message().await
        && told.send(response).is_ok()
    {}
}

/// Behind the last name of a key.
const KEYS_END: Key = 9999;
/// Silence after which another member is asked.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How often a stream is asked how far it is.
const PROGRESS_EVERY: Duration = Duration::from_millis(700);
