//! Watches, taken up again behind what they have delivered whenever they break off.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use quoin_proto::{
    etcdserverpb::{
        WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
        watch_client::WatchClient, watch_create_request::FilterType, watch_request::RequestUnion,
    },
    mvccpb::{self, event::EventType},
};
use quoin_tests::cluster;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::StreamExt;
use tonic::Streaming;

use super::{addresses::Addresses, told::Told, wire::Wire};
use crate::{
    Result,
    checker::{
        operation::{Key, Pair},
        watch::{Delivered, Event, Response},
    },
};

/// Silence after which another member is asked: a member that was cut off may
/// never say so.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// How long after the end of a round everything must have been told.
pub const TOLD_MAX: Duration = Duration::from_secs(60);

/// Between two requests for progress.
const ASKS_EVERY: Duration = Duration::from_millis(300);

/// What is asked of a watch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shape {
    /// First and last key, or all.
    pub keys: Option<(Key, Key)>,
    /// No puts.
    pub no_put: bool,
    /// No deletions.
    pub no_delete: bool,
    /// With the pairs before.
    pub has_previous: bool,
    /// Large responses may come in fragments.
    pub has_fragments: bool,
}

impl Shape {
    /// All keys and everything about them.
    pub const WHOLE: Self = Self {
        keys: None,
        no_put: false,
        no_delete: false,
        has_previous: true,
        has_fragments: false,
    };

    /// One for each option, and their mixtures, for `keys_count` keys.
    #[must_use]
    pub fn kinds(keys_count: Key) -> Vec<Self> {
        let plain = Self::default();
        let half = keys_count / 2;
        vec![
            Self {
                has_fragments: true,
                ..Self::WHOLE
            },
            Self {
                no_put: true,
                has_previous: true,
                ..plain
            },
            Self {
                no_delete: true,
                ..plain
            },
            Self {
                keys: Some((0, 0)),
                has_previous: true,
                ..plain
            },
            Self {
                keys: Some((1, half)),
                has_fragments: true,
                ..plain
            },
        ]
    }

    /// A watch like this from `from` on that has delivered nothing.
    #[must_use]
    pub fn begun(&self, from: i64) -> Watched {
        let (first, last) = self.keys.unwrap_or((Key::MIN, Key::MAX));
        Watched {
            delivered: Delivered {
                keys: first..=last,
                from,
                no_put: self.no_put,
                no_delete: self.no_delete,
                responses: Vec::new(),
            },
            mark: from - 1,
            problem: None,
            resumed_count: 0,
        }
    }

    fn request(&self, wire: &Wire, start_revision: i64) -> WatchCreateRequest {
        let (key, range_end) = match self.keys {
            None => wire.range(),
            Some((first, last)) => (
                wire.name(first).into_bytes(),
                [wire.name(last).as_bytes(), b"\0"].concat(),
            ),
        };
        let filters = [
            (self.no_put, FilterType::Noput),
            (self.no_delete, FilterType::Nodelete),
        ];
        let filters = filters.into_iter().filter(|(is_on, _)| *is_on);
        WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision,
            prev_kv: self.has_previous,
            fragment: self.has_fragments,
            progress_notify: true,
            filters: filters.map(|(_, filter)| filter.into()).collect(),
            ..WatchCreateRequest::default()
        }
    }
}

/// What a watch has delivered so far, and why it cannot go on if it cannot.
#[derive(Debug)]
pub struct Watched {
    /// For the judge.
    pub delivered: Delivered,
    /// Everything up to this revision was delivered, by its own account.
    pub mark: i64,
    /// Something that must not happen.
    pub problem: Option<String>,
    /// How often it was taken up again.
    pub resumed_count: usize,
}

/// The end of a round: nothing changes after this revision. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct End(Arc<OnceLock<(i64, Instant)>>);

impl End {
    /// The last revision is known.
    pub fn set(&self, revision: i64) {
        // Once only: a round has one end.
        let _ = self.0.set((revision, Instant::now()));
    }

    /// The last revision, once it is known.
    #[must_use]
    pub fn revision(&self) -> Option<i64> {
        self.0.get().map(|(revision, _)| *revision)
    }

    /// Everything should have been told long ago.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        let end = self.0.get();
        end.is_some_and(|(_, since)| since.elapsed() > TOLD_MAX)
    }

    /// Everything has been told.
    #[must_use]
    pub fn is_reached(&self, told: i64) -> bool {
        self.revision().is_some_and(|last| told >= last)
    }
}

/// Why a watch stopped delivering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// It was enough.
    Enough,
    /// Broken off, or silent for too long.
    Broken,
    /// What comes next is compacted, says the server, up to this revision.
    Compacted(i64),
}

/// Watches until the end has been delivered; tells `told` how far it is, as the
/// watch of this number.
///
/// # Errors
/// A URL is not one.
pub async fn run(
    watch: usize,
    shape: Shape,
    from: i64,
    (addresses, wire, told, end): (Addresses, Wire, Told, End),
) -> Result<Watched> {
    let mut watched = shape.begun(from);
    let mut member = watch;
    loop {
        let enough = |mark| {
            told.set(watch, mark);
            end.is_reached(mark)
        };
        let url = addresses.url(member);
        match follow(&mut watched, &shape, &wire, &url, &enough).await? {
            Stopped::Enough => return Ok(watched),
            Stopped::Compacted(at) => {
                watched.problem = Some(format!("compacted at {at} before it was told"));
            }
            Stopped::Broken if end.is_overdue() => {
                let (mark, last) = (watched.mark, end.revision());
                watched.problem = Some(format!("at {mark} {TOLD_MAX:?} after the end, {last:?}"));
            }
            Stopped::Broken => {}
        }
        if watched.problem.is_some() {
            return Ok(watched);
        }
        watched.resumed_count += 1;
        member += 1;
    }
}

/// Goes on behind what was delivered, until it is enough or the watch breaks off.
///
/// # Errors
/// A URL is not one.
pub async fn follow(
    watched: &mut Watched,
    shape: &Shape,
    wire: &Wire,
    url: &str,
    enough: &impl Fn(i64) -> bool,
) -> Result<Stopped> {
    watched.drop_fragments();
    let mut client = WatchClient::new(cluster::channel(url)?).max_decoding_message_size(usize::MAX);
    let (ask, requests) = mpsc::channel(1);
    let create = shape.request(wire, watched.mark + 1);
    let create = RequestUnion::CreateRequest(create);
    // There is room for one.
    let _ = ask.try_send(create);
    let requests = futures_util::stream::unfold(requests, |mut requests| async {
        let request_union = requests.recv().await;
        request_union
            .is_some()
            .then_some((WatchRequest { request_union }, requests))
    });
    let opening = timeout(SILENCE_MAX, client.watch(requests));
    let Ok(Ok(stream)) = opening.await else {
        // Not in a tight loop while nobody can be reached.
        tokio::time::sleep(Duration::from_millis(20)).await;
        let is_enough = enough(watched.mark);
        return Ok(if is_enough {
            Stopped::Enough
        } else {
            Stopped::Broken
        });
    };
    Ok(read(watched, (shape, wire), stream.into_inner(), &ask, enough).await)
}

async fn read(
    watched: &mut Watched,
    (shape, wire): (&Shape, &Wire),
    mut stream: Streaming<WatchResponse>,
    ask: &mpsc::Sender<RequestUnion>,
    enough: &impl Fn(i64) -> bool,
) -> Stopped {
    let mut heard = tokio::time::Instant::now();
    let mut asks = tokio::time::interval(ASKS_EVERY);
    loop {
        let response = tokio::select! {
            response = stream.next() => response,
            _ = asks.tick() => {
                if heard.elapsed() > SILENCE_MAX {
                    return Stopped::Broken;
                }
                // One that is not sent yet is enough.
                let _ = ask.try_send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                continue;
            }
        };
        let Some(Ok(response)) = response else {
            return Stopped::Broken;
        };
        // A member that was cut off goes on saying how far it is.
        if !response.events.is_empty() {
            heard = tokio::time::Instant::now();
        }
        if response.canceled {
            return match response.compact_revision {
                0 => Stopped::Broken,
                at => Stopped::Compacted(at),
            };
        }
        watched.note(wire, shape, response);
        if watched.problem.is_some() {
            return Stopped::Broken;
        }
        if enough(watched.mark) {
            return Stopped::Enough;
        }
    }
}

impl Watched {
    /// Fragments whose rest never came are delivered again.
    fn drop_fragments(&mut self) {
        let responses = &mut self.delivered.responses;
        while responses
            .last()
            .is_some_and(|response| response.is_fragment)
        {
            responses.pop();
        }
    }

    fn note(&mut self, wire: &Wire, shape: &Shape, response: WatchResponse) {
        if response.created {
            return;
        }
        let events = response.events.iter();
        let events: Option<Vec<Event>> = events.map(|one| event(wire, shape, one)).collect();
        let Some(events) = events else {
            self.problem = Some(format!(
                "an event that nobody can have caused: {response:?}"
            ));
            return;
        };
        let revision = response.header.map_or(0, |header| header.revision);
        if !response.fragment {
            let last = events.last().map_or(revision, |event| event.revision);
            self.mark = self.mark.max(last);
        }
        self.delivered.responses.push(Response {
            revision,
            events,
            is_fragment: response.fragment,
        });
    }
}

/// An event as judges take it; `None` if nobody can have caused it.
#[must_use]
pub(crate) fn event(wire: &Wire, shape: &Shape, event: &mvccpb::Event) -> Option<Event> {
    let stored = event.kv.as_ref()?;
    let is_deletion = event.r#type == EventType::Delete as i32;
    let pair: Option<Pair> = if is_deletion {
        None
    } else {
        Some(wire.pair(stored)?)
    };
    let previous = match &event.prev_kv {
        Some(previous) => Some(wire.pair(previous)?),
        None => None,
    };
    Some(Event {
        revision: stored.mod_revision,
        key: wire.key(&stored.key)?,
        pair,
        previous: shape.has_previous.then_some(previous),
    })
}
