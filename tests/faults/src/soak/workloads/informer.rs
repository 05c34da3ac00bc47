//! Caches as Kubernetes keeps them: a list in pages at one revision, then a watch from
//! there on; a new list where the watch's past is compacted.

use std::{collections::BTreeMap, time::Duration};

use quoin_proto::etcdserverpb::RangeRequest;
use rand::RngExt;
use tokio::time::timeout;

use super::{
    super::{
        client::{Caller, Ended, kv},
        late::wrongly,
        recorder::Asked,
        watcher::{End, Shape, Stopped, TOLD_MAX, Watched, follow},
    },
    kubernetes::OBJECTS_COUNT,
};
use crate::{
    Error, Result,
    checker::operation::{Answer, Key, Pair},
};

/// Objects on a page.
const PAGE: i64 = 7;

/// Longest that one watch lasts before the list is taken anew.
const LASTS: std::ops::Range<Duration> = Duration::from_secs(1)..Duration::from_secs(8);

/// What a cache was at the end, and the watches that it was made of.
#[derive(Debug, Default)]
pub struct Informed {
    /// The watches.
    pub watched: Vec<Watched>,
    /// The objects.
    pub cache: BTreeMap<Key, Pair>,
    /// How often the list was taken.
    pub lists_count: usize,
}

/// Keeps a cache until the end of the round.
///
/// # Errors
/// A URL is not one.
pub async fn run(mut caller: Caller, end: End) -> Result<Informed> {
    let mut informed = Informed::default();
    let shape = Shape::default();
    let mut member = caller.client as usize;
    loop {
        let Some(listed) = list(&mut caller).await else {
            // Nobody waits for what does not come.
            if end.revision() == Some(i64::MIN) {
                return Ok(informed);
            }
            if end.is_overdue() {
                return Err(late(&informed));
            }
            caller.pause().await;
            continue;
        };
        informed.lists_count += 1;
        informed.cache = present(&listed);
        let mut watched = shape.begun(listed.revision + 1);
        let lasts = caller.random.random_range(LASTS);
        let stopped = timeout(lasts, async {
            loop {
                let enough = |mark| end.is_reached(mark);
                let url = caller.shared.addresses.url(member);
                let wire = &caller.shared.wire;
                match follow(&mut watched, &shape, wire, &url, &enough).await? {
                    Stopped::Broken => member += 1,
                    stopped => return Ok(stopped),
                }
            }
        });
        let stopped = stopped.await;
        if let Ok(Ok(Stopped::Compacted(at))) = &stopped {
            watched.problem = wrongly(*at, watched.mark + 1, caller.shared.told.by_all());
        }
        informed.apply(&watched);
        informed.watched.push(watched);
        match stopped {
            Ok(Ok(Stopped::Enough)) => return Ok(informed),
            Ok(Err(error)) => return Err(error),
            _ if end.is_overdue() => return Err(late(&informed)),
            _ => member += 1,
        }
    }
}

impl Informed {
    fn apply(&mut self, watched: &Watched) {
        let responses = watched.delivered.responses.iter();
        for event in responses.flat_map(|response| &response.events) {
            match event.pair {
                Some(pair) => self.cache.insert(event.key, pair),
                None => self.cache.remove(&event.key),
            };
        }
    }
}

/// The end of the round was not told in time.
fn late(informed: &Informed) -> Error {
    let mark = informed.watched.last().map(|watched| watched.mark);
    Error::Timeout {
        what: "a cache to be told the end of the round".to_owned(),
        waited: TOLD_MAX,
        seen: format!("its last watch at {mark:?}"),
    }
}

fn present(listed: &Answer) -> BTreeMap<Key, Pair> {
    let read = listed.read.iter();
    read.filter_map(|(key, pair)| Some((*key, (*pair)?)))
        .collect()
}

/// All objects at one revision, page by page; part of the history like any read.
async fn list(caller: &mut Caller) -> Option<Answer> {
    let (mut key, range_end) = caller.shared.wire.range();
    let called = caller.now();
    let mut revision = 0;
    let mut read: BTreeMap<Key, Option<Pair>> = (0..OBJECTS_COUNT).map(|key| (key, None)).collect();
    loop {
        let request = RangeRequest {
            key: key.clone().into(),
            range_end: range_end.clone().into(),
            limit: PAGE,
            revision,
            ..RangeRequest::default()
        };
        let page = caller
            .call("list", async move |channel| {
                kv(channel).range(request).await
            })
            .await;
        let page = page.reply.ok()?;
        if revision == 0 {
            revision = page.header.as_ref()?.revision;
        }
        for stored in &page.kvs {
            let wire = &caller.shared.wire;
            let known = wire.key(&stored.key)?;
            // One more than there are objects is the last write of a round.
            read.insert(known, Some(wire.pair(stored)?));
        }
        match page.kvs.last() {
            Some(last) if page.more => key = [&last.key[..], b"\0"].concat(),
            _ => break,
        }
    }
    let answer = Answer {
        revision,
        succeeded: true,
        read,
        is_serializable: false,
    };
    caller.note(called, Asked::default(), Ended::Answered(answer))
}
