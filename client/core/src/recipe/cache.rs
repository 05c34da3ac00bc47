//! A local copy of the keys below a prefix: list, then watch.
//!
//! Invariant: the copy always equals the store at one revision of one history. A list is
//! read in pages at a fixed revision and replaces the copy in one step; the events of a revision
//! are applied in one step. When compaction overtakes the watch, the cache lists again, which
//! also drops the keys whose deletion it has missed. It does so after a restore too, and only then
//! can its revision go back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use tonic::Code;

use quoin_proto::etcdserverpb::WatchResponse;

use crate::api::range;
use crate::task::OwnedTask;
use crate::{Client, Error, EventType, Get, KeyValue, ServerErrorKind, Watch, Watcher};

/// The keys below a prefix, kept current in the background. Reads are local and may lag behind
/// the cluster; after [`PrefixCache::sync`] they do not. All pairs are held in memory.
///
/// Clones share the copy, and the watch ends with the last of them.
///
/// ```no_run
/// # use quoin_client_core as quoin_client;
/// # async fn example(client: quoin_client::Client) -> Result<(), quoin_client::Error> {
/// let mut cache = quoin_client::recipe::PrefixCache::new(&client, "backends/").await?;
/// loop {
///     let (revision, backends) = cache.list()?;
///     println!("{} backends at revision {revision}", backends.len());
///     cache.changed().await?;
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct PrefixCache {
    source: Arc<Source>,
    state: watch::Receiver<State>,
    /// The value of [`State::changes_count`] that [`PrefixCache::changed`] has reported.
    seen_count: u64,
    _task: Arc<OwnedTask>,
}

#[derive(Debug)]
struct Source {
    client: Client,
    prefix: Bytes,
    /// Asks the task to request progress.
    progress: Notify,
    /// Asks the task to list again.
    outdated: Notify,
}

#[derive(Default)]
struct State {
    pairs: BTreeMap<Bytes, KeyValue>,
    revision: i64,
    /// How often `pairs` has changed.
    changes_count: u64,
    loads_count: u64,
    /// Of the current watcher.
    serial: Arc<AtomicU64>,
    /// The newest connection whose member is known to continue the copy's history.
    checked_serial: u64,
    progress: Progress,
    /// Why the cache has stopped.
    error: Option<Error>,
}

/// What has become of the requests for progress on one connection. etcd's grpc-proxy answers none.
#[derive(Clone, Copy, Default)]
struct Progress {
    serial: u64,
    is_answered: bool,
    /// Those of concurrent callers count once.
    requests_count: u32,
    counted_at: Option<Instant>,
}

impl PrefixCache {
    /// Lists the keys that start with `prefix` and starts watching them.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn new(client: &Client, prefix: impl AsRef<[u8]>) -> Result<Self, Error> {
        let source = Arc::new(Source {
            client: client.clone(),
            prefix: range::copy(prefix),
            progress: Notify::new(),
            outdated: Notify::new(),
        });
        let (state_tx, state) = watch::channel(State::default());
        let watcher = source.load(&state_tx).await?;
        let seen_count = state.borrow().changes_count;
        Ok(Self {
            _task: Arc::new(OwnedTask::spawn(source.clone().run(watcher, state_tx))),
            source,
            state,
            seen_count,
        })
    }

    /// The pair of `key`, which includes the prefix.
    ///
    /// # Errors
    /// The cache has stopped, for example because its user lost the permission. An outage does
    /// not stop it: see [`PrefixCache::is_connected`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        let state = self.state.borrow();
        state.check()?;
        Ok(state.pairs.get(key.as_ref()).cloned())
    }

    /// A revision, and all pairs as of that revision in key order.
    ///
    /// # Errors
    /// As for [`PrefixCache::get`].
    pub fn list(&self) -> Result<(i64, Vec<KeyValue>), Error> {
        let state = self.state.borrow();
        state.check()?;
        Ok((state.revision, state.pairs.values().cloned().collect()))
    }

    /// Whether a member feeds the cache right now. If not, it serves what it last knew.
    pub fn is_connected(&self) -> bool {
        self.state.borrow().serial.load(Ordering::Relaxed) != 0
    }

    /// Waits until the pairs have changed since this method last returned, or since the cache
    /// was made. Cancel safe.
    ///
    /// # Errors
    /// As for [`PrefixCache::get`].
    pub async fn changed(&mut self) -> Result<(), Error> {
        let seen_count = self.seen_count;
        let is_news = |state: &State| state.changes_count != seen_count || state.error.is_some();
        let state = self.state.wait_for(is_news).await;
        let state = state.map_err(|_| Error::Closed)?;
        self.seen_count = state.changes_count;
        state.check()
    }

    /// Waits until the cache has every write that was acknowledged before this call. Behind etcd's
    /// grpc-proxy, which hides both progress and restores, that takes a new list.
    ///
    /// # Errors
    /// As for [`PrefixCache::wait_for`] and [`Client::get`].
    pub async fn sync(&self) -> Result<(), Error> {
        let (known, loads_count) = {
            let state = self.state.borrow();
            (state.revision, state.loads_count)
        };
        let revision = self.source.revision().await?;
        // Behind a proxy the connection outlives a restore, and so may the watch stream.
        if revision < known {
            self.source.outdated.notify_one();
        }
        let is_current = |it: &State| {
            it.loads_count > loads_count || it.progress().is_answered && revision >= known
        };
        let is_fed = |it: &State| is_current(it) && it.serial.load(Ordering::Relaxed) != 0;
        self.reach(revision, is_fed).await
    }

    /// Waits until the cache has reached `revision`, such as that of a write's reply.
    ///
    /// # Errors
    /// [`Error::Timeout`] after the request timeout; otherwise as for [`PrefixCache::get`].
    pub async fn wait_for(&self, revision: i64) -> Result<(), Error> {
        self.reach(revision, |_| true).await
    }

    async fn reach(&self, revision: i64, also: impl Fn(&State) -> bool) -> Result<(), Error> {
        let mut state = self.state.clone();
        // The caller may have its revision from a restored cluster that the watch has yet to meet.
        let serial = self.source.client.core.balancer.served_serial();
        let is_done = |state: &State| {
            state.revision >= revision && state.checked_serial >= serial && also(state)
                || state.error.is_some()
        };
        // Writes outside the prefix cause no event, so the revision moves only on request.
        let ask = async {
            let mut listed_after = None;
            loop {
                self.source.progress.notify_one();
                tokio::time::sleep(PROGRESS_PAUSE).await;
                let (progress, loads_count) = {
                    let state = self.state.borrow();
                    (state.progress(), state.loads_count)
                };
                let is_mute = !progress.is_answered && progress.requests_count >= PROGRESS_REQUESTS;
                if is_mute && listed_after.replace(loads_count) != Some(loads_count) {
                    self.source.outdated.notify_one();
                    tokio::time::sleep(RELOAD_PAUSE).await;
                }
            }
        };
        let limit = self.source.client.timeout;
        let limit = limit.unwrap_or(Duration::MAX);
        tokio::select! {
            biased;
            state = state.wait_for(is_done) => state.map_err(|_| Error::Closed)?.check(),
            _ = tokio::time::timeout(limit, ask) => Err(Error::Timeout { limit, source: None }),
        }
    }
}

impl Source {
    async fn run(self: Arc<Self>, watcher: Watcher, state: watch::Sender<State>) {
        let mut error = self.follow(watcher, &state).await;
        while is_overtaken(&error)
            || error.is_outage()
            || error.is_of_standby()
            || is_overload(&error)
            || self.client.core.excuse_refusal(&error)
        {
            tracing::debug!(%error, "cache lists again");
            if !is_overtaken(&error) {
                tokio::time::sleep(RELOAD_PAUSE).await;
            }
            error = match self.load(&state).await {
                Ok(watcher) => self.follow(watcher, &state).await,
                Err(error) => error,
            };
        }
        state.send_modify(|state| state.error = Some(error));
    }

    /// Applies events until the watch ends.
    async fn follow(&self, mut watcher: Watcher, state: &watch::Sender<State>) -> Error {
        loop {
            tokio::select! {
                response = watcher.next() => match response.unwrap_or(Err(Error::Closed)) {
                    Ok(response) => state.send_modify(|state| state.apply(response)),
                    Err(error) => return error,
                },
                // If the watch has ended, the next response says why.
                () = self.progress.notified() => {
                    state.send_modify(State::note_request);
                    let _ = watcher.request_progress();
                }
                () = self.outdated.notified() => {
                    return Error::HistoryChanged { revision: state.borrow().revision };
                }
            }
        }
    }

    /// Replaces the copy with a new list, and watches from there.
    async fn load(&self, state: &watch::Sender<State>) -> Result<Watcher, Error> {
        for _ in 1..LISTS_COUNT_MAX {
            match self.load_once(state).await {
                Err(error) if is_overtaken(&error) || matches!(error, Error::Connection { .. }) => {
                }
                loaded => return loaded,
            }
        }
        self.load_once(state).await
    }

    /// Fails unless list and watch are of one connection, and so of one history.
    async fn load_once(&self, state: &watch::Sender<State>) -> Result<Watcher, Error> {
        self.revision().await?;
        let read = self.client.before_read();
        let (revision, pairs) = self.list().await?;
        // Not from the next revision: a server answers no progress request on a stream where a
        // watcher starts in the future. `State::apply` skips the events that the list has.
        let watch = Watch::prefix(self.prefix.clone()).start_revision(revision);
        let watcher = read.watch(watch.fragment()).await?;
        state.send_modify(|state| {
            state.changes_count += u64::from(state.pairs != pairs);
            (state.revision, state.pairs) = (revision, pairs);
            state.serial = watcher.serial.clone();
            state.checked_serial = read.serial;
            state.loads_count += 1;
        });
        Ok(watcher)
    }

    /// The cluster's revision, by a linearizable read.
    async fn revision(&self) -> Result<i64, Error> {
        let (key, _) = range::prefix(self.prefix.clone());
        let reply = self.client.get(Get::key(key).count_only()).await?;
        Ok(reply.header.map_or(0, |header| header.revision))
    }

    async fn list(&self) -> Result<(i64, BTreeMap<Bytes, KeyValue>), Error> {
        let (mut start, end) = range::prefix(self.prefix.clone());
        let (mut revision, mut pairs) = (0, BTreeMap::new());
        let mut limit = PAGE_COUNT_MAX;
        loop {
            let get = Get::range(start.clone(), end.clone()).revision(revision);
            let page = match self.client.get(get.limit(limit)).await {
                Err(error) if limit > 1 && is_too_large(&error) => {
                    limit /= 2;
                    continue;
                }
                page => page?,
            };
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }
            let last = page.kvs.last().filter(|_| page.more);
            let next = last.map(|pair| [&pair.key[..], b"\0"].concat());
            pairs.extend(page.kvs.iter().map(detached));
            match next {
                Some(next) => start = next.into(),
                None => return Ok((revision, pairs)),
            }
        }
    }
}

impl State {
    /// Of the connection that feeds the cache now.
    fn progress(&self) -> Progress {
        match self.serial.load(Ordering::Relaxed) {
            serial if serial != 0 && serial == self.progress.serial => self.progress,
            serial => Progress {
                serial,
                ..Progress::default()
            },
        }
    }

    fn note_request(&mut self) {
        self.progress = self.progress();
        let progress = &mut self.progress;
        self.checked_serial = self.checked_serial.max(progress.serial);
        if progress
            .counted_at
            .is_none_or(|at| at.elapsed() >= PROGRESS_PAUSE / 2)
        {
            progress.counted_at = Some(Instant::now());
            progress.requests_count = progress.requests_count.saturating_add(1);
        }
    }

    fn apply(&mut self, response: WatchResponse) {
        let known = self.revision;
        if response.events.is_empty() {
            self.progress = Progress {
                is_answered: true,
                ..self.progress()
            };
            self.revision = known.max(response.header.map_or(0, |header| header.revision));
        }
        for event in &response.events {
            let Some(pair) = event.kv.as_ref().filter(|pair| pair.mod_revision > known) else {
                continue;
            };
            match event.r#type() {
                EventType::Put => self.pairs.extend([detached(pair)]),
                EventType::Delete => drop(self.pairs.remove(&pair.key)),
            }
            self.revision = pair.mod_revision;
            self.changes_count += 1;
        }
    }

    fn check(&self) -> Result<(), Error> {
        self.error.clone().map_or(Ok(()), Err)
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State")
            .field("pairs_count", &self.pairs.len())
            .field("revision", &self.revision)
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}

/// A map entry with its own bytes. A decoded pair would keep its whole response in memory.
fn detached(pair: &KeyValue) -> (Bytes, KeyValue) {
    let pair = KeyValue {
        key: range::copy(&pair.key),
        value: range::copy(&pair.value),
        ..*pair
    };
    (pair.key.clone(), pair)
}

/// Whether a compaction or a restore has taken the revision away.
fn is_overtaken(error: &Error) -> bool {
    matches!(
        error,
        Error::Compacted { .. } | Error::HistoryChanged { .. }
    ) || matches!(
        error.server_kind(),
        Some(ServerErrorKind::Compacted | ServerErrorKind::FutureRevision)
    )
}

fn is_overload(error: &Error) -> bool {
    error.server_kind() == Some(ServerErrorKind::TooManyRequests)
}

/// How tonic reports a reply above [`crate::Config::receive_bytes_max`].
fn is_too_large(error: &Error) -> bool {
    matches!(error, Error::Server(error)
        if error.code == Code::OutOfRange && error.kind == ServerErrorKind::Other)
}

/// Pairs in one page of a list; halved while a page is too large to receive.
const PAGE_COUNT_MAX: i64 = 1000;
/// Lists in a row that a compaction or a change of member may spoil before a load fails.
const LISTS_COUNT_MAX: usize = 5;
/// Pause before a list that follows an outage or overload.
const RELOAD_PAUSE: Duration = Duration::from_millis(500);
/// Between progress requests while a caller waits for a revision.
const PROGRESS_PAUSE: Duration = Duration::from_millis(50);
/// Requests without any answer after which a list takes their place.
const PROGRESS_REQUESTS: u32 = 20;
